package published_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// TestTopicsShareRoundTrips: a hundred topics need as many round trips as one.
// Each message keeps its topic and its route, also if sequence numbers repeat in other
// topics, as after a logical replication.
func TestTopicsShareRoundTrips(t *testing.T) {
	t.Parallel()
	proxy := pgtest.NewProxy(t)
	e := newEnv(t, pgtest.WithURL(func(url string) string { return proxy.Through(url) + "&pool_max_conns=1" }))

	var topics []string
	for i := range 100 {
		topics = append(topics, fmt.Sprint("t", i))
		if err := e.Store.Declare(t.Context(), []txn.DeclaredTopic{{Name: topics[i], Selector: "hash"}}); err != nil {
			t.Fatal(err)
		}
	}
	e.Exec(`INSERT INTO txsvc.published (topic, seq, uniq_key, reserved, ordered, shard_key, body, created_at)
		SELECT t, n + i % 3, t || '-' || n, false, false, (n % 2)::text, 'x', now()
		FROM unnest($1::text[]) WITH ORDINALITY AS u (t, i), generate_series(2, 6) AS n`, topics)

	var trips int
	for range 2 { // the first round prepares the statements
		before := proxy.Requests()
		taken, err := e.Store.TakePublished(t.Context(), topics, 2, toFirstQueue)
		if err != nil || len(taken.ByTopic) != 100 || len(taken.More) != 100 {
			t.Fatalf("got %d topics, of which %d have more (%v), want 100 and 100",
				len(taken.ByTopic), len(taken.More), err)
		}
		err = e.Store.FinishPublished(t.Context(), topics, slices.Concat(taken.ByTopic...), time.Now(), nil)
		if err != nil {
			t.Fatal(err)
		}
		trips = proxy.Requests() - before
	}

	archived := e.Count(`txsvc.transactions
		WHERE id LIKE topic || '-%' AND queue_id::text = shard_key AND delivery = 'delivered'`)
	if left := e.Count(`txsvc.published WHERE uniq_key LIKE '%-6'`); trips != 3 || archived != 400 || left != 100 {
		t.Errorf("got %d round trips, %d right rows and %d messages left, want 3, 400 and 100", trips, archived, left)
	}
}

// TestAllColumnsCount: a batch stays within its size whichever column is large,
// and its messages are whole.
func TestAllColumnsCount(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	const size = 1 << 20
	for column, value := range map[string]string{
		"keys":         `ARRAY[%s]`,
		"properties":   `jsonb_build_object('p', %s)`,
		"selector_arg": `to_jsonb(%s)`,
		"parent":       `%s`,
		"traceparent":  `%s`,
	} {
		e.Exec(`DELETE FROM txsvc.published; SELECT txsvc.publish('plain', 'k', 'x') FROM generate_series(1, 10)`)
		if column == "parent" { // its index takes no large values
			e.Exec(`DROP INDEX txsvc.published_parent`)
		}
		e.Exec(`UPDATE txsvc.published SET ` + column + ` = ` +
			fmt.Sprintf(value, fmt.Sprintf(`repeat('v', %d)`, size)))

		taken := take(e, "plain")
		for _, p := range taken {
			m := p.Message
			got := strings.Count(fmt.Sprint(m.Keys, m.Properties, m.Parent, m.Traceparent, string(p.SelectorArg)), "v")
			if got != size || string(m.Body) != "x" {
				t.Errorf("%s: got %d bytes of it and the body %q, want %d and x", column, got, m.Body, size)
			}
		}
		if want := txn.PublishedBytes/size - 1; len(taken) != want {
			t.Errorf("%s: got %d messages, want %d", column, len(taken), want)
		}
		finish(e, e.Store, "plain", nil)
	}
}

// TestLargeMessageLeavesRoom: in a batch of several topics, large messages take
// only their topic's part.
func TestLargeMessageLeavesRoom(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	e.Exec(`SELECT txsvc.publish('lines', 'k', repeat('x', 3000000)) FROM generate_series(1, 3)`)
	publish(e, `'plain', 'k', repeat('x', 3000000)`)

	got, err := e.Store.TakePublished(t.Context(), []string{"plain", "lines"}, 10, toFirstQueue)
	hasBoth := len(got.ByTopic) == 2 && got.Bytes == 6_000_000
	if err != nil || !hasBoth || !slices.Equal(got.More, []string{"lines"}) {
		t.Errorf("got %d topics with %d bytes, and more in %v (%v), want 2, 6000000 and lines",
			len(got.ByTopic), got.Bytes, got.More, err)
	}
}

// TestLargeSelectorArgs: a large selector_arg counts with its whole size and
// arrives whole, also if PostgreSQL has compressed it.
func TestLargeSelectorArgs(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	lengths := []int{10, 300, 10, 30_000, 10}
	for _, topic := range []string{"lines", "plain"} {
		e.Exec(`SELECT txsvc.publish($1, 'k', 'x', selector_arg => to_jsonb(repeat('v', n))) FROM unnest($2::int[]) AS n`,
			topic, lengths)
	}

	taken, err := e.Store.TakePublished(t.Context(), []string{"lines", "plain"}, 10, toFirstQueue)
	var got []int
	for _, p := range slices.Concat(taken.ByTopic...) {
		got = append(got, strings.Count(string(p.SelectorArg), "v"))
	}

	const wantBytes = 2 * (30_330 + 5*len(`""x`))
	if want := slices.Repeat(lengths, 2); err != nil || !slices.Equal(got, want) || taken.Bytes != wantBytes {
		t.Errorf("got the lengths %v and %d bytes, %v, want %v and %d", got, taken.Bytes, err, want, wantBytes)
	}
}

// sendMany publishes messages to the topic, and sends all that it has.
func sendMany(e *pgtest.Env, topic string, messages int) {
	e.T.Helper()
	e.Exec(`SELECT count(txsvc.publish($1, 'many', 'x')) FROM generate_series(1, $2::int)`, topic, messages)
	taken, err := takeFrom(e, e.Store, topic, 2*messages, toFirstQueue)
	if err != nil {
		e.T.Fatal(err)
	}
	finish(e, e.Store, topic, taken)
}

// raise lets the floors rise as far as they can.
func raise(e *pgtest.Env) {
	e.T.Helper()
	await.True(e.T, pgtest.Patience, "the floors stop moving", func() bool {
		changed, err := e.Store.RaiseFloors(e.T.Context(), []string{"lines", "plain"})
		if err != nil {
			e.T.Fatal(err)
		}
		return !changed
	})
}

// TestOldSnapshot: while a report keeps sent messages in the table, neither
// polls nor batches pass them.
func TestOldSnapshot(t *testing.T) {
	t.Parallel()
	const sent = 5000
	e := newEnv(t)

	e.Lock(`SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT pg_current_xact_id()`)
	sendMany(e, "plain", sent)
	raise(e)

	entries := func() int {
		return e.Statistic(`SELECT pg_stat_get_tuples_returned('txsvc.published_pkey'::regclass)`)
	}

	before := entries()
	if got, err := e.Store.WaitingTopics(t.Context(), []string{"lines", "plain"}); err != nil || len(got.Topics) > 0 {
		t.Fatalf("got the topics %v, %v, want none", got, err)
	}
	sendMany(e, "plain", 1)
	got := entries() - before
	left := e.Count(`txsvc.published`)
	if got > 10 || left > 0 {
		t.Errorf("got %d index entries read and %d messages left after %d were sent, want at most 10 and none",
			got, left, sent)
	}
}

// TestNothingFallsBelowTheFloor: a message is found that appears at a sequence number
// which later messages have long passed.
func TestNothingFallsBelowTheFloor(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(*testing.T, *pgtest.Env) (appear func() error){
		"a late COMMIT": func(_ *testing.T, e *pgtest.Env) func() error { return takeSeq(e) },
		"a late COMMIT that began before an earlier one ended": func(_ *testing.T, e *pgtest.Env) func() error {
			endEarlier := e.Lock(`SELECT nextval('txsvc.seq')`)
			return func() error {
				commit := takeSeq(e)
				endEarlier()
				skipSeqs(e)
				raise(e)
				return commit()
			}
		},
		"a redelivery": func(t *testing.T, e *pgtest.Env) func() error {
			id := publish(e, `'lines', 'k', 'low'`)
			parked := take(e, "lines")[0]
			parked.Route = txn.Route{}
			finish(e, e.Store, "lines", nil, txn.Moved{Publication: parked, Parked: true})
			return func() error { _, err := e.Store.Redeliver(t.Context(), id, "ops"); return err }
		},
		"a new sequence": func(_ *testing.T, e *pgtest.Env) func() error {
			return func() error {
				e.Exec(`ALTER SEQUENCE txsvc.seq RESTART`)
				publish(e, `'lines', 'k', 'low'`)
				return nil
			}
		},
		"a new sequence that has overtaken the old one": func(_ *testing.T, e *pgtest.Env) func() error {
			return func() error {
				e.Exec(`ALTER SEQUENCE txsvc.seq RESTART`)
				publish(e, `'lines', 'k', 'low'`)
				skipSeqs(e)
				raise(e)
				return nil
			}
		},
		"a late COMMIT on a new sequence": func(_ *testing.T, e *pgtest.Env) func() error {
			return func() error {
				e.Exec(`ALTER SEQUENCE txsvc.seq RESTART`)
				commit := takeSeq(e)
				skipSeqs(e)
				raise(e)
				return commit()
			}
		},
		"a sequence that was set back": func(_ *testing.T, e *pgtest.Env) func() error {
			return func() error {
				e.Exec(`SELECT setval('txsvc.seq', 1)`)
				publish(e, `'lines', 'k', 'low'`)
				raise(e)
				return nil
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEnv(t)
			appear := begin(t, e)

			for range 2 {
				sendMany(e, "lines", 300)
				raise(e)
			}

			if err := appear(); err != nil {
				t.Fatal(err)
			}
			wantLowMessage(e, "lines")
		})
	}
}

// takeSeq begins a transaction that takes a sequence number, and writes no row yet.
// commit publishes the message "low" at that sequence number.
func takeSeq(e *pgtest.Env) (commit func() error) {
	e.T.Helper()
	ctx := e.T.Context()

	long, err := e.Side.Begin(ctx)
	if err != nil {
		e.T.Fatal(err)
	}

	var seq int64
	if err := long.QueryRow(ctx, `SELECT nextval('txsvc.seq')`).Scan(&seq); err != nil {
		e.T.Fatal(err)
	}

	return func() error {
		_, _ = long.Exec(ctx, `INSERT INTO txsvc.published (topic, seq, uniq_key, reserved, ordered, shard_key, body, created_at)
			VALUES ('lines', $1, 'late', false, true, 'k', 'low', now())`, seq) // COMMIT fails after an error
		return long.Commit(ctx)
	}
}

// skipSeqs uses up sequence numbers, like the traffic of other topics.
func skipSeqs(e *pgtest.Env) {
	e.T.Helper()
	e.Exec(`SELECT count(nextval('txsvc.seq')) FROM generate_series(1, 2000)`)
}

// wantLowMessage checks that a poll and a batch find the message "low", and no other
// message of the topic. The message stays in place.
func wantLowMessage(e *pgtest.Env, topic string) {
	e.T.Helper()

	poll, err := e.Store.WaitingTopics(e.T.Context(), []string{topic})
	topics := poll.Topics
	if got := bodies(take(e, topic)); err != nil || len(topics) != 1 || !slices.Equal(got, []string{"low"}) {
		e.T.Errorf("got the topics %v (%v) and the messages %q, want %s and low", topics, err, got, topic)
	}
	finish(e, e.Store, topic, nil)
}

// TestKeysBesideABacklog: a key is found without reading the published messages
// of other keys, even if the index on keys looks costly.
func TestKeysBesideABacklog(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	e.Exec(`ANALYZE`)
	e.Exec(`SELECT txsvc.publish('lines', 'other', 'x') FROM generate_series(1, 5000)`)
	e.Exec(insertRows, "new", "k", 1, time.Duration(0))
	e.Exec(`UPDATE pg_class SET reltuples = 2, relpages = pg_relation_size(oid) / 8192 WHERE relname = 'published_keys'`)

	const entries = `SELECT pg_stat_get_tuples_returned('txsvc.published_pkey'::regclass)`
	before := e.Statistic(entries)

	e.Find("new-1")
	if !isHead(e, "k", "new-1") || len(claimKey(e, "k")) != 1 {
		t.Error("got a row that waits, want it to be the head of its key")
	}
	if got := e.Statistic(entries) - before; got > 10 {
		t.Errorf("got %d published messages read, want at most 10", got)
	}
}
