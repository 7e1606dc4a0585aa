package published_test

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/postgres/scheduled"
	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// newManyTopicsEnv returns a database with "plain" and further topics, and all names.
// Its store scans for the topics that have messages.
func newManyTopicsEnv(t *testing.T, n int) (e *pgtest.Env, names []string) {
	t.Helper()
	e = newEnv(t)

	topics := make([]txn.DeclaredTopic, n)
	for i := range topics {
		topics[i] = txn.DeclaredTopic{Name: fmt.Sprint("t", i), Selector: "hash"}
		names = append(names, topics[i].Name)
	}
	if err := e.Store.Declare(t.Context(), topics); err != nil {
		t.Fatal(err)
	}

	names = append(names, "plain")
	sendMany(e, "plain", 1)
	raiseAll(e, names)

	return e, names
}

func raiseAll(e *pgtest.Env, topics []string) {
	e.T.Helper()
	await.True(e.T, pgtest.Patience, "the floors stop moving", func() bool {
		changed, err := e.Store.RaiseFloors(e.T.Context(), topics)
		if err != nil {
			e.T.Fatal(err)
		}
		return !changed && e.Store.Floors().ScansTopics
	})
}

func poll(e *pgtest.Env, s *pgtest.Store, topics ...string) txn.Poll {
	e.T.Helper()
	found, err := s.WaitingTopics(e.T.Context(), topics)
	if err != nil {
		e.T.Fatal(err)
	}
	return found
}

// scansOfCalls returns the number of index scans and rows from table scans of each
// frequent call, among idle topics and one with a message.
func scansOfCalls(t *testing.T, topics int) map[string]int {
	t.Helper()
	e, names := newManyTopicsEnv(t, topics)
	ctx := t.Context()
	s := e.Store
	releaser := scheduled.New(s.DB)
	publish(e, `'plain', 'k', 'x'`)

	const scans = `SELECT sum(idx_scan + seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = 'txsvc'`
	counts := make(map[string]int)
	for name, call := range map[string]func() error{
		"poll":      func() error { return errorOf(s.WaitingTopics(ctx, names)) },
		"floors":    func() error { return errorOf(s.RaiseFloors(ctx, names)) },
		"idle":      func() error { return errorOf(s.Idle(ctx)) },
		"groups":    func() error { return errorOf(s.Groups(ctx)) },
		"gauges":    func() error { return errorOf(s.Pending(ctx)) },
		"adopt":     func() error { return errorOf(s.AdoptPublished(ctx)) },
		"clock":     func() error { return upkeep.NewClock(s.DB, time.Now(), slog.Default()).Check(ctx) },
		"scheduled": func() error { _, _, err := releaser.ReleaseDue(ctx, names); return err },
	} {
		before := e.Statistic(scans)
		if err := call(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		counts[name] = e.Statistic(scans) - before
	}

	return counts
}

func TestIdleTopicsCostNothing(t *testing.T) {
	t.Parallel()
	const slack = 10 // the floors' rare checks

	few := scansOfCalls(t, 50)
	for name, got := range scansOfCalls(t, 500) {
		if got > few[name]+slack {
			t.Errorf("%s: got %d scans among 500 topics, want about the %d among 50", name, got, few[name])
		}
	}
}

func TestPollLooksUpEachBusyTopicOnce(t *testing.T) {
	t.Parallel()
	const busy = 40
	e, names := newManyTopicsEnv(t, 50)
	e.Exec(`SELECT txsvc.publish(topic, 'k', 'x') FROM unnest($1::text[]) AS topic`, names[:busy])

	const lookups = `SELECT idx_scan FROM pg_stat_user_tables WHERE relname = 'published'`
	before := e.Statistic(lookups)
	if got := poll(e, e.Store, names...).Topics; len(got) != busy {
		t.Errorf("got %d topics, want %d", len(got), busy)
	}

	// The last lookup finds no further topic.
	if got := e.Statistic(lookups) - before; got > busy+1 {
		t.Errorf("got %d lookups, want at most %d", got, busy+1)
	}
}

// TestScanFindsEachTopic: a poll finds old messages, whose topics have floors of
// their own, and new ones. It leaves out the topics of other services.
func TestScanFindsEachTopic(t *testing.T) {
	t.Parallel()
	e, names := newManyTopicsEnv(t, 50)

	publish(e, `'t7', 'k', 'old'`)
	publish(e, `'t8', 'k', 'old'`)
	sendMany(e, "plain", 2000) // the floors do not rise for a few messages

	last := pgtest.Value[int64](e, `SELECT max(seq) FROM txsvc.published`)
	await.True(t, pgtest.Patience, "the common floor passes the old messages", func() bool {
		raiseAll(e, names)
		return e.Store.Floors().Common >= last
	})

	for _, topic := range []string{"t0", "t7", "t9", "lines"} {
		publish(e, `'`+topic+`', 'k', 'new'`)
	}

	want := []string{"t0", "t7", "t8", "t9"}
	for range 2 {
		if got := poll(e, e.Store, names...).Topics; !slices.Equal(got, want) {
			t.Errorf("got the topics %v, want %v", got, want)
		}
		raiseAll(e, names)
	}

	if got, want := bodies(take(e, "t7")), []string{"old", "new"}; !slices.Equal(got, want) {
		t.Errorf("got the messages %q, want %q", got, want)
	}
}

// TestOneReplicaLeads: of two replicas with the same topics, exactly one follows the
// other. A replica with other topics follows nobody.
func TestOneReplicaLeads(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	replicas := []*pgtest.Store{e.Store, e.NewReplicaStore()}
	other := e.NewReplicaStore()

	replicas[0].ShareTopics([]string{"plain", "lines"})
	replicas[1].ShareTopics([]string{"lines", "plain"})
	other.ShareTopics([]string{"plain"})

	leaders := 0
	for i, sender := range replicas {
		publish(e, `'plain', 'k', 'x'`)
		taken, err := takeFrom(e, sender, "plain", 1, toFirstQueue)
		if err != nil {
			t.Fatal(err)
		}

		e.Exec(`UPDATE txsvc.sending SET until = now() + interval '1 hour'`) // stays fresh on a slow machine
		if diff := cmp.Diff(txn.Poll{IsSending: true}, poll(e, other, "plain")); diff != "" {
			t.Errorf("the poll of the other service (-want +got):\n%s", diff)
		}
		if poll(e, replicas[1-i], "plain").HasLeader {
			leaders++
		}

		e.Exec(`UPDATE txsvc.sending SET until = now() - interval '2 s'`)
		if poll(e, replicas[1-i], "plain").HasLeader {
			t.Error("got a leader whose batch stands still, want none")
		}
		finish(e, sender, "plain", taken)
	}

	if leaders != 1 {
		t.Errorf("got %d leaders, want 1", leaders)
	}
}

// TestDeclaredTopicsFollowChanges: each call shows the present state, also among many
// topics.
func TestDeclaredTopicsFollowChanges(t *testing.T) {
	t.Parallel()
	e, names := newManyTopicsEnv(t, 50)

	orderedAmong := func(want int) (ordered int) {
		t.Helper()
		topics, err := e.Store.DeclaredTopics(t.Context(), names)
		if err != nil || len(topics) != want {
			t.Fatalf("got %d topics, %v, want %d", len(topics), err, want)
		}
		return len(slices.DeleteFunc(slices.Clone(topics), func(d txn.DeclaredTopic) bool { return !d.Ordered }))
	}

	orderedAmong(51)

	e.Exec(`UPDATE txsvc.topics SET ordered = true WHERE name = 't3'`)
	if got := orderedAmong(51); got != 1 {
		t.Errorf("got %d ordered topics, want 1", got)
	}

	e.Exec(`DELETE FROM txsvc.sending WHERE topic = 't1'`)
	orderedAmong(50)
}

func TestDeclaredTopicsReadFewPages(t *testing.T) {
	t.Parallel()
	const topics = 200

	for name, tc := range map[string]struct{ deadLeases, maxPages int }{
		"compact table": {deadLeases: 0, maxPages: topics / 4},
		"bloated table": {deadLeases: 4000, maxPages: 4 * topics},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e, names := newManyTopicsEnv(t, topics)

			// Two of these batch leases fill a page. The topic t7 loses its batch lease.
			e.Exec(`ALTER TABLE txsvc.sending SET (autovacuum_enabled = off)`)
			e.Exec(`INSERT INTO txsvc.sending (topic, batch, sender)
				SELECT 'plain', -i, repeat('x', 1800) FROM generate_series(1, $1::int) AS i`, tc.deadLeases)
			e.Exec(`DELETE FROM txsvc.sending WHERE batch < 0 OR topic = 't7'`)

			const pages = `SELECT heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read
				FROM pg_statio_user_tables WHERE relname = 'sending'`
			before := e.Statistic(pages)
			got, err := e.Store.DeclaredTopics(t.Context(), names)
			if err != nil || len(got) != len(names)-1 {
				t.Fatalf("got %d topics, %v, want %d", len(got), err, len(names)-1)
			}

			if read := e.Statistic(pages) - before; read > tc.maxPages {
				t.Errorf("got %d reads of pages, want at most %d", read, tc.maxPages)
			}
		})
	}
}

// TestPollsPassNoNewDeadRows: beside a snapshot, a poll for due rows reads only the
// entries since the last poll, however far behind the floors are.
func TestPollsPassNoNewDeadRows(t *testing.T) {
	t.Parallel()
	e := newSnapshotEnv(t)
	raiseRows(e)

	const deliver = `UPDATE txsvc.transactions SET delivery = 'delivered', delivered_at = now(), lease_until = NULL, body = 'x'
		WHERE delivery = 'pending'`
	e.Exec(insertRows, "later", "k#", deadRows, time.Duration(0))
	e.Exec(deliver)

	const entries = `SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = 'txsvc'`
	await.True(t, pgtest.Patience, "a poll reads no dead row", func() bool {
		before := e.Statistic(entries)
		groups, err := e.Store.Groups(t.Context())
		return err == nil && len(groups) == 0 && e.Statistic(entries)-before < 10
	})

	// A row that is due before the last poll's time, as after a late COMMIT.
	e.Exec(insertRows, "late", "k", 1, time.Second)
	await.True(t, pgtest.Patience, "a poll finds the late row", func() bool {
		raise(e)
		groups, err := e.Store.Groups(t.Context())
		return err == nil && len(groups) == 1
	})
}
