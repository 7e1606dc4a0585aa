package published_test

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// insertRows adds $3 pending rows with the ids $1-1, $1-2 and so on to the key of
// the key $2. Their leases ended $4 ago. An empty key stands for unordered rows.
const insertRows = `INSERT INTO txsvc.transactions (id, kind, state, delivery, topic, broker, shard_key, tag, queue_id,
		selector, reason, uniq_key, commit_log_offset, queue_offset, created_at, decided_at, lease_until, outbox, ordered, seq)
	SELECT $1 || '-' || n, 'k', 'committed', 'pending', 'lines', 'broker-a', replace($2, '#', n::text), '', 0, '', '', '', -1, -1,
		now(), now(), clock_timestamp() - $4::interval, true, $2 <> '', CASE WHEN $2 <> '' THEN nextval('txsvc.seq') END
	FROM generate_series(1, $3) AS n`

const deadRows = 2000

var brokerA = []string{"broker-a"}

// newSnapshotEnv returns a database in which a snapshot keeps the dead rows of the
// key "k", and those of each other sort. The store has not noticed that yet.
func newSnapshotEnv(t *testing.T) *pgtest.Env {
	t.Helper()
	e := newEnv(t)
	e.Lock(`SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT`)

	e.Exec(insertRows, "sent", "k", deadRows, time.Hour)
	e.Exec(insertRows, "unordered", "", deadRows, time.Hour)
	e.Exec(`INSERT INTO txsvc.prepared (id, kind, expires_at, due_at)
		SELECT id, 'external', now(), lease_until FROM txsvc.transactions`)
	e.Exec(`UPDATE txsvc.transactions SET delivery = 'scheduled', deliver_at = lease_until WHERE ordered`)
	e.Exec(`UPDATE txsvc.transactions SET delivery = 'delivered', delivered_at = now(), lease_until = NULL, body = 'x'`)
	e.Exec(`SELECT txsvc.publish('lines', 'k', 'x') FROM generate_series(1, $1)`, deadRows)
	e.Exec(`DELETE FROM txsvc.published; DELETE FROM txsvc.prepared`)
	e.Statistic(`SELECT 0`) // the server counts the dead rows

	return e
}

// raiseRows lets the floors in txsvc.transactions rise.
func raiseRows(e *pgtest.Env) {
	e.T.Helper()
	await.True(e.T, pgtest.Patience, "the rows have floors", func() bool {
		raise(e)
		return e.Store.Floors().Rows.Revision != ""
	})
	raise(e)
}

// runAtOnce runs a subtest for each case, whatever -parallel allows. The cases
// mostly wait in raiseRows, because the store needs seconds to notice a snapshot.
func runAtOnce[C any](t *testing.T, cases map[string]C, run func(*testing.T, C)) {
	var subtests sync.WaitGroup
	for name, c := range cases {
		subtests.Go(func() { t.Run(name, func(t *testing.T) { run(t, c) }) })
	}
	subtests.Wait()
}

func claimKey(e *pgtest.Env, key string) (ids []string) {
	e.T.Helper()
	claims, err := e.Store.ClaimKeys(e.T.Context(), "lines", []string{key}, brokerA, 10)
	if err != nil {
		e.T.Fatal(err)
	}

	for _, c := range claims {
		ids = append(ids, c.Lease.ID)
	}
	return ids
}

func isHead(e *pgtest.Env, key, id string) bool {
	return e.Store.AwaitHead(e.T.Context(), &txn.Transaction{ID: id, Topic: "lines", ShardKey: key})
}

func errorOf[V any](_ V, err error) error { return err }

// TestSearchesSkipDeadRows also covers the searches that run too rarely for
// TestFrequentStatements.
func TestSearchesSkipDeadRows(t *testing.T) {
	t.Parallel()
	e := newSnapshotEnv(t)
	for range 100 {
		sendMany(e, "plain", 1)
	}
	if _, err := e.Store.ClaimPrepared(t.Context(), "external", 10); err != nil { // from now on, the kind gets a floor
		t.Fatal(err)
	}
	raiseRows(e)
	e.Exec(insertRows, "new", "k", 1, time.Duration(0))

	ctx := t.Context()
	s := e.Store
	for name, search := range map[string]func() error{
		"idle":     func() error { return errorOf(s.Idle(ctx)) },
		"groups":   func() error { return errorOf(s.Groups(ctx)) },
		"heads":    func() error { return errorOf(s.KeyHeads(ctx, "lines", "", brokerA, 10)) },
		"lines":    func() error { return errorOf(s.ClaimKeys(ctx, "lines", []string{"k"}, brokerA, 10)) },
		"outbox":   func() error { return errorOf(s.ClaimOutbox(ctx, "broker-a", "lines", 10)) },
		"prepared": func() error { return errorOf(s.ClaimPrepared(ctx, "external", 10)) },
		"gauges":   func() error { return errorOf(s.Pending(ctx)) },
		"brokers":  func() error { return errorOf(s.Waiting(ctx)) },
		"blockers": func() error { return errorOf(s.Find(ctx, "new-1")) },
		"floors":   func() error { return errorOf(s.RaiseFloors(ctx, []string{"lines", "plain"})) },
		"ahead":    func() error { isHead(e, "k", "new-1"); return nil },
		"batch":    func() error { sendMany(e, "plain", 1); return nil },
	} {
		checkFewEntries(e, name, search)
	}
}

// TestStuckRowHoldsOneFloor: the searches for half messages begin behind their dead
// rows, although an older row of the outbox waits for its broker.
func TestStuckRowHoldsOneFloor(t *testing.T) {
	t.Parallel()
	e := newSnapshotEnv(t)
	e.Exec(insertRows, "stuck", "", 1, 30*time.Minute)
	e.Exec(insertRows, "stuck-line", "stuck", 1, 30*time.Minute)

	asHalf := strings.Replace(insertRows, "true, $2", "false, $2", 1)
	e.Exec(asHalf, "half", "", deadRows, time.Minute)
	e.Exec(asHalf, "half-line", "k", deadRows, time.Minute)
	e.Exec(`DELETE FROM txsvc.transactions WHERE NOT outbox`)
	raiseRows(e)

	ctx := t.Context()
	for name, search := range map[string]func() error{
		"due":    func() error { return errorOf(e.Store.ClaimDue(ctx, brokerA, 10)) },
		"groups": func() error { return errorOf(e.Store.Groups(ctx)) },
		"floors": func() error { return errorOf(e.Store.RaiseFloors(ctx, []string{"lines"})) },
	} {
		checkFewEntries(e, name, search)
	}
}

// checkFewEntries fails the test if the search reads more than a few index entries.
func checkFewEntries(e *pgtest.Env, name string, search func() error) {
	e.T.Helper()
	const entries = `SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = 'txsvc'`

	before := e.Statistic(entries)
	err := search()
	if got := e.Statistic(entries) - before; got > 30 || err != nil {
		e.T.Errorf("%s: got %d index entries read, %v, want at most 30", name, got, err)
	}
}

// TestBatchesSkipDeadVersions: with an unchanged key, the primary key of
// txsvc.sending would check all old versions for each new page.
func TestBatchesSkipDeadVersions(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	e.Lock(`SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT`)

	pagesOf := func(batches int) int {
		const pages = `SELECT pg_stat_get_blocks_fetched('txsvc.sending'::regclass)`
		before := e.Statistic(pages)
		for range batches {
			publish(e, `'plain', 'k', 'x'`)
			taken, err := takeFrom(e, e.Store, "plain", 1, func(all []txn.Publication) {
				toFirstQueue(all)
				all[0].Route.Reason = strings.Repeat("x", 1500) // few versions fit into a page
			})
			if err != nil {
				t.Fatal(err)
			}
			finish(e, e.Store, "plain", taken)
		}
		return e.Statistic(pages) - before
	}

	first := pagesOf(50)
	pagesOf(500)
	if last := pagesOf(50); last > first*3/2 {
		t.Errorf("got %d pages read for the last batches, and %d for the first, want about the same", last, first)
	}
}

// TestFloorsKeepTheOrder: a row stays ahead of the later messages of its key,
// however it gets to a sequence number that the floors could have passed.
func TestFloorsKeepTheOrder(t *testing.T) {
	t.Parallel()

	const reopen = `UPDATE txsvc.transactions SET id = 'low-1', delivery = 'pending', lease_until = clock_timestamp(),
		delivered_at = NULL WHERE id = 'sent-7'`
	commitLate := func(e *pgtest.Env, sql string, args ...any) {
		raiseRows(e)
		err := pgx.BeginFunc(e.T.Context(), e.Side, func(tx pgx.Tx) error {
			_, err := tx.Exec(e.T.Context(), sql, args...)
			raise(e)
			raise(e)
			return err
		})
		if err != nil {
			e.T.Fatal(err)
		}
	}

	cases := map[string]func(*pgtest.Env){
		"a stuck key": func(e *pgtest.Env) {
			e.Exec(insertRows, "low", "k", 1, time.Hour)
			raiseRows(e)
		},
		"a backlog of many keys": func(e *pgtest.Env) {
			raiseRows(e)
			e.Exec(insertRows, "other", "a#", 20_000, time.Duration(0))
			e.Exec(insertRows, "low", "k", 1, time.Duration(0))
			await.True(e.T, pgtest.Patience, "the search gives up", func() bool {
				raise(e)
				return !e.Store.Floors().Rows.HasFewKeys
			})
		},
		"a repair": func(e *pgtest.Env) {
			raiseRows(e)
			e.Exec(reopen)
		},
		"a late COMMIT":             func(e *pgtest.Env) { commitLate(e, insertRows, "low", "k", 1, time.Duration(0)) },
		"a late COMMIT of a repair": func(e *pgtest.Env) { commitLate(e, reopen) },
		"the batch of a process that has long been dead": func(e *pgtest.Env) {
			publish(e, `'lines', 'k', 'x'`)
			take(e, "lines")
			e.Exec(`UPDATE txsvc.sending SET until = now() - interval '1 minute'; UPDATE txsvc.published SET id = 'low-1'`)
			raiseRows(e)
			if _, err := e.Store.AdoptPublished(e.T.Context()); err != nil {
				e.T.Fatal(err)
			}
			raiseRows(e)
		},
	}

	runAtOnce(t, cases, func(t *testing.T, addLowRow func(*pgtest.Env)) {
		e := newSnapshotEnv(t)
		addLowRow(e)
		wantLowRowAhead(e)
	})
}

// wantLowRowAhead checks that later messages of the key "k" wait for the row
// "low-1", and that the key is claimed in this order.
func wantLowRowAhead(e *pgtest.Env) {
	e.T.Helper()

	publish(e, `'lines', 'k', 'x'`)
	if taken := take(e, "lines"); len(taken) != 1 || !taken[0].Behind {
		e.T.Errorf("got the published messages %+v, want one that is behind the row", taken)
	}
	e.Exec(`DELETE FROM txsvc.published WHERE topic = 'lines'`)

	e.Exec(insertRows, "new", "k", 1, time.Duration(0))
	if isHead(e, "k", "new-1") {
		e.T.Error("got the new row as the head, want it to wait")
	}

	heads, err := e.Store.KeyHeads(e.T.Context(), "lines", "b", brokerA, 10)
	if err != nil || len(heads) != 1 || !heads[0].Due {
		e.T.Errorf("got the heads %v, %v, want one that is due", heads, err)
	}
	if got, want := claimKey(e, "k"), []string{"low-1", "new-1"}; !slices.Equal(got, want) {
		e.T.Errorf("got the claims %v, want %v", got, want)
	}
}

// TestFloorsHideNoRow: polls find old rows, and those that get an old time.
func TestFloorsHideNoRow(t *testing.T) {
	t.Parallel()
	e := newSnapshotEnv(t)
	e.Exec(insertRows, "old", "stuck", 1, time.Hour)
	raiseRows(e)

	if _, err := e.Side.Exec(t.Context(), `UPDATE txsvc.transactions
		SET delivery = 'pending', delivered_at = NULL, lease_until = now() - interval '1 day' WHERE id = 'unordered-1'`); err != nil {
		t.Fatal(err)
	}
	raiseRows(e)

	anyOrder := cmpopts.SortSlices(func(a, b txn.Group) bool { return a.Broker < b.Broker })
	want := []txn.Group{{Broker: "broker-a", Topic: "lines"}, {Topic: "lines"}}
	if got, err := e.Store.Groups(t.Context()); err != nil || !cmp.Equal(got, want, anyOrder) {
		t.Errorf("got the groups %v, %v, want %v", got, err, want)
	}
	if got, err := e.Store.KeyHeads(t.Context(), "lines", "", brokerA, 10); err != nil || len(got) != 1 {
		t.Errorf("got the heads %v, %v, want one", got, err)
	}
	if got, err := e.Store.ClaimOutbox(t.Context(), "broker-a", "lines", 10); err != nil || len(got) != 1 {
		t.Errorf("got %d claims, %v, want 1", len(got), err)
	}
	if got, err := e.Store.Pending(t.Context()); err != nil || got.Count != 2 {
		t.Errorf("got %d pending messages, %v, want 2", got.Count, err)
	}
}
