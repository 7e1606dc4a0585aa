package losses_test

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/postgres/losses"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// sentRows inserts rows from a query with the columns id, kind, delivery, body,
// and the seconds from the year 2020 to their creation and delivery.
func sentRows(e *pgtest.Env, query string) {
	e.T.Helper()
	e.Exec(`INSERT INTO txsvc.transactions (id, kind, delivery, body, created_at, decided_at, delivered_at, lease_until,
			state, shard_key, topic, tag, broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset)
		SELECT id, kind, delivery, body::bytea, zero + created * interval '1 s', zero + created * interval '1 s',
			zero + delivered * interval '1 s', CASE delivery WHEN 'pending' THEN now() + interval '1 hour' END,
			'committed', 'k', 't', '', 'broker-a', 0, '', '', id, 0, 0
		FROM (` + query + `) AS r (id, kind, delivery, body, created, delivered),
			(VALUES (timestamptz '2020-01-01 00:00Z')) AS z (zero)`)
}

func second(n int) time.Time { return time.Date(2020, 1, 1, 0, 0, n, 0, time.UTC) }

// allSent returns the rows of a span, and the number of its pages.
func allSent(t *testing.T, r *losses.Repairs, since, until int) (all []txn.Sent, pages int) {
	t.Helper()

	q := txn.SentQuery{Reconciliation: txn.Reconciliation{Since: second(since), Until: second(until)}}
	for ; q.Since.Before(q.Until); pages++ {
		rows, next, err := r.SentPage(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, rows...)
		q.Since = next
	}
	return all, pages
}

// A span has the rows that were delivered in it, whenever they were created.
// Only some of them can be sent again.
func TestSentAndResent(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	r := losses.New(e.Store.DB, txn.Bodies{ResultKinds: []string{"result"}}, slog.New(slog.DiscardHandler))
	sentRows(e, `VALUES
		('before', 'k', 'delivered', 'x', 98, 99),
		('just', 'k', 'delivered', 'x', 91, 100),
		('late', 'k', 'delivered', 'x', -9000, 101),
		('tracked', 'k', 'tracked', 'x', 102, NULL),
		('dropped', 'k', 'delivered', NULL, 103, 103),
		('result', 'result', 'delivered', NULL, 104, 104),
		('claimed since', 'k', 'delivered', 'x', 105, 105),
		('pending', 'k', 'pending', 'x', 106, NULL),
		('after', 'k', 'delivered', 'x', 107, 200)`)

	rows, _ := allSent(t, r, 100, 200)
	var ids []string
	for _, row := range rows {
		ids = append(ids, row.ID)
	}
	if want := []string{"just", "late", "tracked", "dropped", "result", "claimed since"}; !slices.Equal(ids, want) {
		t.Fatalf("got %q, want %q", ids, want)
	}

	e.Exec(`UPDATE txsvc.transactions SET lease_epoch = lease_epoch + 1 WHERE id = 'claimed since'`)
	for _, want := range []int64{4, 0} {
		if n, err := r.Resend(t.Context(), rows, "repair", "lost"); n != want || err != nil {
			t.Errorf("got %d rows (%v), want %d", n, err, want)
		}
	}

	claims, err := e.Store.ClaimOutbox(t.Context(), "broker-a", "t", 10)
	ids = nil
	for _, c := range claims {
		ids = append(ids, c.Message.TxID)
		if c.Attempts != 1 || c.Message.UniqKey != c.Message.TxID {
			t.Errorf("got %+v, want a first claim with the old UNIQ_KEY", c)
		}
	}
	if want := []string{"late", "just", "tracked", "result"}; !slices.Equal(ids, want) {
		t.Errorf("got the claims %q (%v), want %q", ids, err, want)
	}
}

// Pages have each row once, also where a backlog was delivered in a burst.
func TestSentPages(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	const n = 60_000
	sentRows(e, `SELECT n::text, 'k', 'delivered', 'x', 0, 5 + n / 7000 FROM generate_series(1, 60000) AS n`)

	rows, pages := allSent(t, e.Store.Repairs, 0, 100)
	seen := make(map[string]bool)
	for _, row := range rows {
		seen[row.ID] = true
	}
	if len(rows) != n || len(seen) != n || pages < 2 {
		t.Errorf("got %d rows, %d of them different, in %d pages; want %d in several", len(rows), len(seen), pages, n)
	}
}

// A connection asks for a comparison only if the broker may have lost messages.
func TestRecordIncarnation(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)

	for _, step := range []struct {
		name, before, incarnation string
		leftOther                 time.Duration // ago
		want                      bool
	}{
		{name: "the first incarnation", incarnation: "a"},
		{name: "a second replica", incarnation: "a"},
		{name: "a restart", incarnation: "b", want: true},
		{name: "a second replica after the restart", incarnation: "b", leftOther: time.Minute},
		{
			name:        "a replica that has used the old master since",
			before:      `noticed_at = noticed_at - interval '2 s'`,
			incarnation: "b",
			leftOther:   time.Second,
			want:        true,
		},
		{name: "no replica has run", before: `seen_at = now() - interval '1 hour'`, incarnation: "b", want: true},
		{name: "a broker that does not say when it started", want: true},
		{name: "the same again", want: true},
	} {
		if step.before != "" {
			e.Exec(`UPDATE txsvc.brokers SET ` + step.before)
		}
		var left time.Time
		if step.leftOther > 0 {
			left = time.Now().Add(-step.leftOther)
		}

		if _, err := e.Store.RecordIncarnation(t.Context(), "broker-a", step.incarnation, time.Minute, left); err != nil {
			t.Fatal(err)
		}

		known, err := e.Store.TouchIncarnation(t.Context(), "broker-a", step.incarnation, time.Now())
		if err != nil || known.Comparing != step.want {
			t.Errorf("%s: got %+v (%v), want comparing %t", step.name, known, err, step.want)
		}

		loss := txn.Loss{Broker: "broker-a", NoticedAt: known.NoticedAt}
		if err := e.Store.EndComparison(t.Context(), loss); err != nil {
			t.Fatal(err)
		}
	}
}

// After the database's clock was set back, a comparison must not begin in the future.
func TestRunsAfterClockWasSetBack(t *testing.T) {
	t.Parallel()
	const wasAhead = `UPDATE txsvc.brokers
		SET comparing = false, seen_at = now() + interval '200 s', known_since = now() + interval '190 s'`
	e := pgtest.New(t)
	connect := func(incarnation string) txn.KnownBroker {
		_, err := e.Store.RecordIncarnation(t.Context(), "broker-a", incarnation, time.Minute, time.Time{})
		if err == nil {
			_, err = e.Store.TouchIncarnation(t.Context(), "broker-a", incarnation, time.Now())
		}
		known, again := e.Store.TouchIncarnation(t.Context(), "broker-a", incarnation, time.Now())
		if err != nil || again != nil {
			t.Fatal(err, again)
		}
		return known
	}

	connect("a")
	// The incarnation continues, or has ended before a replica looked at the clock
	// again.
	for _, incarnation := range []string{"a", "b"} {
		e.Exec(wasAhead)
		if incarnation == "a" {
			if err := e.Store.Clock.Check(t.Context()); err != nil {
				t.Fatal(err)
			}
		}

		known := connect(incarnation)
		if known.SeenAt.After(time.Now()) || known.KnownSince.After(known.SeenAt) || known.Comparing != (incarnation == "b") {
			t.Errorf("incarnation %s: got %+v, want times in the past", incarnation, known)
		}
	}
}

// Resent rows are claimed in the order of their first delivery, except where the
// order of an ordered key says otherwise.
func TestClaimResent(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	sentRows(e, `SELECT id, 'k', 'delivered', 'x', n, n
		FROM unnest('{z, a2, y, a1, b1, b2, x}'::text[]) WITH ORDINALITY AS t (id, n)`)
	e.Exec(`UPDATE txsvc.transactions
		SET ordered = true, shard_key = left(id, 1), seq = right(id, 1)::int
		WHERE length(id) = 2`)

	rows, _ := allSent(t, e.Store.Repairs, 0, 100)
	if _, err := e.Store.Resend(t.Context(), rows, "repair", "lost"); err != nil {
		t.Fatal(err)
	}
	e.Exec(`UPDATE txsvc.transactions SET lease_until = now() + interval '1 hour' WHERE id = 'b1'`)

	ids, err := e.Store.ResentIDs(t.Context(), "broker-a", second(0))
	if err != nil {
		t.Fatal(err)
	}
	claims, err := e.Store.ClaimResent(t.Context(), "broker-a", ids)

	var got []string
	for _, c := range claims {
		got = append(got, c.Message.TxID)
	}
	if want := []string{"z", "y", "a1", "a2", "x"}; !slices.Equal(got, want) {
		t.Errorf("got the claims %q (%v), want %q", got, err, want)
	}
}

// A repair sends all lost messages, and those of an ordered key in order, although
// another statement changes some of their rows at the same moment.
func TestRepairBesideUpdate(t *testing.T) {
	t.Parallel()

	const noteReason = `UPDATE txsvc.transactions SET last_error = 'waiting' WHERE id IN ('1', '2', '3')`
	want := []string{"1", "2", "3", "4"}

	// The other rows make PostgreSQL use the index on id.
	lose := func(t *testing.T) (e *pgtest.Env, resend func() error) {
		t.Helper()

		e = pgtest.NewWithJoinFault(t)
		sentRows(e, `SELECT n::text, 'k', 'delivered', 'x', n, n FROM generate_series(1, 10000) AS n`)
		e.Exec(`UPDATE txsvc.transactions SET ordered = true, seq = id::int WHERE id = ANY ($1)`, want)
		e.Exec(`ANALYZE txsvc.transactions`)

		lost, _ := allSent(t, e.Store.Repairs, 1, len(want)+1)
		return e, func() error {
			_, err := e.Store.Resend(t.Context(), lost, "repair", "lost")
			return err
		}
	}

	t.Run("resend", func(t *testing.T) {
		t.Parallel()

		e, resend := lose(t)
		e.Interleave(noteReason, resend)

		got, err := e.Store.ResentIDs(t.Context(), "broker-a", second(0))
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("got the pending rows %q (%v), want %q", got, err, want)
		}
	})

	t.Run("claim", func(t *testing.T) {
		t.Parallel()

		e, resend := lose(t)
		if err := resend(); err != nil {
			t.Fatal(err)
		}

		var got []string
		e.Interleave(noteReason, func() error {
			claims, err := e.Store.ClaimResent(t.Context(), "broker-a", want)
			for _, c := range claims {
				got = append(got, c.Message.TxID)
			}
			return err
		})

		if !slices.Equal(got, want) {
			t.Errorf("got the claims %q, want %q", got, want)
		}
	})
}

// The reads that a repair repeats do not grow with the finished losses.
func TestRepairReadsFewLosses(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	r := losses.New(e.Store.DB, txn.Bodies{}, slog.New(slog.DiscardHandler))

	// The number of missing messages is also the age of a loss in hours.
	e.Exec(`INSERT INTO txsvc.losses (missing, broker, state, cuts, noticed_at,
			first_at, last_at, without_body, empty_store, groups, rewound)
		SELECT n, broker, state, cuts::jsonb, now() - n * interval '1 hour', now(), now(), 0, false, '[]', '[{}]'
		FROM (VALUES
			(1, 'b', 'repairing', '[]'),
			(2, 'a', 'repaired', '[]'),
			(3, 'a', 'repaired', '[]'),
			(4, 'a', 'repaired', '[{}]'),
			(5, 'a', 'handled', '[]'),
			(6, 'a', 'groups_ahead', '[]'),
			(900, 'a', 'waiting', '[]')) AS l (n, broker, state, cuts)`)

	type summary struct{ age, rewound int }
	summarize := func(found []txn.Loss, err error) (list []summary) {
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range found {
			list = append(list, summary{int(l.Missing), len(l.Rewound)})
		}
		return list
	}

	got := summarize(r.OpenLosses(t.Context()))
	if want := []summary{{1, 0}, {4, 1}, {6, 0}, {900, 0}}; !slices.Equal(got, want) {
		t.Errorf("open losses: got %+v, want %+v", got, want)
	}

	got = summarize(r.LossesOf(t.Context(), "a", time.Now().Add(-150*time.Minute)))
	if want := []summary{{2, 1}, {4, 1}}; !slices.Equal(got, want) {
		t.Errorf("losses of one broker: got %+v, want %+v", got, want)
	}
}
