package localtx_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// counters numbers the transactions of each key. The lock on the counter's row
// makes them wait for each other.
const counters = `CREATE TABLE counters (key text PRIMARY KEY, n int NOT NULL)`

const count = `INSERT INTO counters VALUES (@shard_key, 1) ON CONFLICT (key) DO UPDATE SET n = counters.n + 1 RETURNING n`

// ordered returns an attempt of an ordered kind.
func ordered(kind, id, key string) *txn.Attempt {
	a := pgtest.Attempt(kind, id, `{}`)
	a.Kind.Ordered = true
	a.Request.ShardKey = key
	a.Message.ShardKey = key
	return a
}

// counting returns an environment with two kinds that count their transactions
// by shard key: "counted" in SQL, and "steps" as a handler.
func counting(t testing.TB, opts ...pgtest.Option) *pgtest.Env {
	t.Helper()
	steps := pgtest.Handler(func(ctx context.Context, tx pgx.Tx, in task.Input) (any, error) {
		var n int
		err := tx.QueryRow(ctx, strings.ReplaceAll(count, "@shard_key", "$1"), in.ShardKey).Scan(&n)
		return map[string]int{"n": n}, err
	})
	return pgtest.New(t, append([]pgtest.Option{
		pgtest.WithTables(counters),
		pgtest.WithProgram("counted", pgtest.SQL(t, count)),
		pgtest.WithProgram("steps", steps),
	}, opts...)...)
}

// The sequence numbers of a key are in the order of the COMMITs, which the counters show.
func TestKeysAreInTheOrderOfCommits(t *testing.T) {
	t.Parallel()

	e := counting(t)

	var wg sync.WaitGroup
	for i := range 300 {
		wg.Go(func() {
			a := ordered([]string{"counted", "steps"}[i%2], fmt.Sprint("tx-", i), fmt.Sprint("key-", i%3))
			a.Kind.Topic = "topic"
			a.Kind.Timeout = time.Minute // 100 transactions wait for each key, longer than usual on a busy machine
			if i%4 > 1 {
				a = pgtest.Outbox(a)
			}
			if o := e.Store.Run(context.Background(), a); o.Kind != txn.OutcomeCommitted {
				t.Errorf("got %s: %v", pgtest.OutcomeNames[o.Kind], o.Err)
			}
		})
	}
	wg.Wait()

	inverted := e.Count(`(SELECT (result->>'n')::int - lag((result->>'n')::int) OVER (PARTITION BY shard_key ORDER BY seq) AS step
		FROM txsvc.transactions) AS steps WHERE step <> 1`)
	if inverted > 0 {
		t.Errorf("%d of 300 transactions are out of order in their key", inverted)
	}
}

// At the higher isolation levels, transactions of one key wait for the key lock
// before they take a snapshot. So they see the changes of earlier ones, and
// none has a serialization failure.
func TestKeyLocksAtHigherIsolation(t *testing.T) {
	t.Parallel()
	for _, level := range []pgx.TxIsoLevel{pgx.RepeatableRead, pgx.Serializable} {
		t.Run(string(level), func(t *testing.T) {
			t.Parallel()

			runs := atomic.Int64{}
			e := counting(t, pgtest.WithProgram("isolated",
				pgtest.Isolated(pgtest.Handler(func(ctx context.Context, tx pgx.Tx, in task.Input) (any, error) {
					runs.Add(1)
					if strings.HasSuffix(in.ID, "7") {
						return nil, &txn.Rejection{Message: "no"}
					}
					var n int
					err := tx.QueryRow(ctx, strings.ReplaceAll(count, "@shard_key", "$1"), in.ShardKey).Scan(&n)
					return map[string]int{"n": n}, err
				}), level)))
			e.OpenConnections(16)

			var wg sync.WaitGroup
			for i := range 60 {
				wg.Go(func() {
					a := ordered("isolated", fmt.Sprint("tx-", i), "a")
					a.Kind.Timeout = time.Minute // the last one waits for all others
					o := e.Store.Run(context.Background(), a)

					want := txn.OutcomeCommitted
					if i%10 == 7 {
						want = txn.OutcomeRejected
					}
					if o.Kind != want {
						t.Errorf("tx-%d: got %s, want %s: %v",
							i, pgtest.OutcomeNames[o.Kind], pgtest.OutcomeNames[want], o.Err)
					}
				})
			}
			wg.Wait()

			if got := runs.Load(); got != 60 {
				t.Errorf("60 transactions were run %d times", got)
			}
			if n := e.Count(`(SELECT (result->>'n')::int - lag((result->>'n')::int) OVER (ORDER BY seq) AS step
				FROM txsvc.transactions WHERE state = 'committed') AS steps WHERE step <> 1`); n > 0 {
				t.Errorf("%d are out of order in their key", n)
			}
			if n := e.Count(`pg_locks WHERE locktype = 'advisory'
				AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`); n > 0 {
				t.Errorf("%d locks are left", n)
			}
		})
	}
}

// The second transaction of a key sees the changes of the first, even if the
// database's default isolation level has one snapshot per transaction.
func TestKeyLocksAtTheDefaultIsolation(t *testing.T) {
	t.Parallel()
	for _, level := range []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead} {
		t.Run(string(level), func(t *testing.T) {
			t.Parallel()

			e := newBatching(t, pgtest.WithTables(tables+`; CREATE TABLE log (key text, before int); DO $$ BEGIN
					EXECUTE format('ALTER DATABASE %I SET default_transaction_isolation TO ''`+string(level)+
				`''', current_database()); END $$`),
				pgtest.WithProgram("logs", pgtest.SQL(t,
					`INSERT INTO log SELECT @shard_key, count(*) FROM log WHERE key = @shard_key RETURNING before`)))

			second := ordered("logs", "second", "k")
			first, err := e.Side.Begin(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer first.Rollback(context.WithoutCancel(t.Context())) //nolint:errcheck // it has ended, unless the test fails
			if _, err := first.Exec(t.Context(), `SELECT txsvc.lock_key(txsvc.key_lock($1, 'k'))`, second.Kind.Topic); err != nil {
				t.Fatal(err)
			}
			if _, err := first.Exec(t.Context(), `INSERT INTO log VALUES ('k', 0)`); err != nil {
				t.Fatal(err)
			}

			done := e.RunInBackground(second)
			e.AwaitWaiters(1)
			if err := first.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}

			o := pgtest.Wait(t, "the second", done)
			pgtest.WantKind(t, o, txn.OutcomeCommitted)
			if got, want := string(o.Transaction.Result), `{"before":1}`; got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

// Only the first pending row of a key is its head. This process's delivered
// marks count even before they are written to the table.
func TestHeadOfAKey(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"counted", "steps"} {
		t.Run(kind, func(t *testing.T) {
			e := counting(t)
			o := e.Commit(ordered(kind, "a1", "a"), ordered(kind, "a2", "a"), ordered(kind, "b1", "b"))
			if got := []bool{o[0].Head, o[1].Head, o[2].Head}; !slices.Equal(got, []bool{true, false, true}) {
				t.Errorf("heads: got %v, want the first of each key", got)
			}

			e.Store.MarkDelivered("a1", time.Now(), true) // stays in memory: this test does not write delivered marks
			if e.Store.AwaitHead(t.Context(), o[1].Transaction) != true {
				t.Error("the second waits, although the first is marked")
			}
			if o := e.Commit(ordered(kind, "a3", "a")); o[0].Head {
				t.Error("the third is the head, although the second is pending")
			}

			e.Store.MarkDelivered("a2", time.Now(), true)
			e.Store.MarkDelivered("a3", time.Now(), true)
			if o := e.Commit(ordered(kind, "a4", "a")); !o[0].Head {
				t.Error("the fourth is not the head, although all before it are marked")
			}
		})
	}
}

// The search for earlier rows of a key is planned once per session. A plan for
// empty tables does not read the backlog of other keys.
func TestHeadIsFoundWithOnePlan(t *testing.T) {
	t.Parallel()

	const backlog, requests = 20_000, 10
	e := counting(t)
	commit := func(name string) {
		for i := range requests {
			e.Commit(ordered("counted", fmt.Sprint(name, i), fmt.Sprint(name, i)))
		}
	}

	e.Exec(`ALTER TABLE txsvc.transactions SET (autovacuum_enabled = off); ALTER TABLE txsvc.published SET (autovacuum_enabled = off);
		ANALYZE txsvc.transactions, txsvc.published`)
	commit("early-")

	e.Exec(`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker, queue_id, selector, reason, uniq_key,
			commit_log_offset, queue_offset, created_at, decided_at, lease_until, ordered, seq)
		SELECT 'old-' || n, kind, state, delivery, 'old-' || n, topic, tag, broker, queue_id, selector, reason, n, 1, 1, created_at, decided_at, lease_until, true, -n
		FROM txsvc.transactions, generate_series(1, $1::int) AS n WHERE id = 'early-0'`, backlog)
	e.Exec(`INSERT INTO txsvc.published (topic, seq, uniq_key, reserved, ordered, shard_key, body, created_at)
		SELECT topic, -seq, id, false, true, shard_key, '', created_at FROM txsvc.transactions WHERE seq < 0`)

	ahead, _ := e.Store.Ahead("topic-counted", "late-0")
	sessions := func() (planned, read int) {
		for _, conn := range append(e.Pool.AcquireAllIdle(t.Context()), e.Side.AcquireAllIdle(t.Context())...) {
			var n int
			err := conn.QueryRow(t.Context(),
				`SELECT coalesce(sum(custom_plans), 0) FROM pg_prepared_statements WHERE statement = $1`,
				ahead).Scan(&n)
			conn.Release()
			if err != nil {
				t.Fatal(err)
			}
			planned += n
		}
		return planned, e.Statistic(`SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = 'txsvc')
			+ (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = 'txsvc')`)
	}

	_, before := sessions()
	commit("late-")
	if planned, after := sessions(); planned != 0 || after-before > backlog/10 {
		t.Errorf("got %d plans for single requests and %d rows read, want no such plan and few rows",
			planned, after-before)
	}
}

func TestAwaitHead(t *testing.T) {
	t.Parallel()

	e := counting(t)
	first := ordered("counted", "a1", "a")
	second := ordered("counted", "a2", "a")
	o := e.Commit(first, second)

	await := func() <-chan bool {
		done := make(chan bool, 1)
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), pgtest.Patience)
			defer cancel()
			done <- e.Store.AwaitHead(ctx, o[1].Transaction)
		}()
		return done
	}

	// Another process delivers the first message, which shows in the table.
	done := await()
	e.Exec(`UPDATE txsvc.transactions SET delivery = 'delivered', delivered_at = now(), lease_until = NULL WHERE id = $1`, "a1")
	if !pgtest.Wait(t, "AwaitHead", done) {
		t.Error("it did not become the head")
	}

	// If nobody holds a lease on the earlier row, AwaitHead returns false
	// instead of waiting.
	e.Exec(`UPDATE txsvc.transactions SET delivery = 'pending', delivered_at = NULL, lease_until = now() WHERE id = $1`, "a1")
	if pgtest.Wait(t, "end of the wait", await()) {
		t.Error("it became the head before the one before it")
	}
}

// A hanging local transaction keeps the others of its key waiting, and their
// answer says so. Other keys are not affected.
func TestStuckKey(t *testing.T) {
	t.Parallel()

	e := counting(t, pgtest.WithTables(counters+`; `+pgtest.Gate),
		pgtest.WithProgram("gated", pgtest.Each(`SELECT FROM gate FOR UPDATE`)))
	release := e.Lock(`SELECT FROM gate FOR UPDATE`)
	e.OpenConnections(2) // a new connection may take longer than the timeout of the second attempt

	stuck := ordered("gated", "stuck", "a")
	stuck.Kind.Topic = "topic-counted"
	done := e.RunInBackground(stuck)
	e.AwaitWaiters(1)

	behind := ordered("counted", "behind", "a")
	behind.Kind.Timeout = 200 * time.Millisecond
	pgtest.WantFailed(t, e.Store.Run(t.Context(), behind), txn.CodeOverloaded,
		"an earlier transaction of this topic and shard key")
	e.Commit(ordered("counted", "other", "b"))

	release()
	pgtest.WantKind(t, pgtest.Wait(t, "stuck transaction", done), txn.OutcomeCommitted)

	behind.Kind.Timeout = pgtest.Patience
	if o := e.Commit(behind); o[0].Head {
		t.Error("the head is not the one that was stuck")
	}
}

// A row that replaces a fence also gets its sequence number.
func TestOrderedRowReplacesAFence(t *testing.T) {
	t.Parallel()

	e := counting(t)
	fenced := ordered("counted", "a1", "a")
	e.Decide(fenced)

	o := e.Commit(ordered("counted", "a1", "a"), pgtest.Outbox(ordered("counted", "a2", "a")))
	if !o[0].Head || e.Count(`txsvc.transactions WHERE ordered AND seq IS NOT NULL`) != 2 {
		t.Errorf("head %t, want the row to have a sequence number", o[0].Head)
	}
	if e.Count(`txsvc.transactions WHERE outbox`) != 1 {
		t.Error("want one row without a half message")
	}
}

// A published message is ordered together with the rows of its key.
func TestHeadBesidePublishedMessages(t *testing.T) {
	t.Parallel()

	e := counting(t)
	publish := func(key string, seq int64) {
		e.Exec(`INSERT INTO txsvc.published (topic, seq, uniq_key, reserved, ordered, shard_key, body, created_at)
			VALUES ('topic-counted', $2, $1, false, true, $1, '', now())`, key, seq)
	}
	publish("earlier", pgtest.Value[int64](e, `SELECT nextval('txsvc.seq')`))
	publish("later", 1<<40)

	for key, want := range map[string]bool{"earlier": false, "later": true} {
		if got := e.Commit(ordered("counted", key, key))[0].Head; got != want {
			t.Errorf("with a published message that is %s: got head %t, want %t", key, got, want)
		}
	}
}

// The query reads only the front of a key. A pending row behind that front
// still comes before the new row.
func TestHeadOfAKeyWithManyRows(t *testing.T) {
	t.Parallel()

	e := counting(t)
	for i := range 9 {
		id := fmt.Sprint("a", i)
		e.Commit(ordered("counted", id, "a"))

		if i < 8 {
			e.Store.MarkDelivered(id, time.Now(), true) // stays in memory
		}
	}

	if e.Commit(ordered("counted", "last", "a"))[0].Head {
		t.Error("got the head of the key, although the ninth row is pending")
	}
}

// A message that a kind's SQL publishes comes before the kind's own message of that
// key, whether the statement is the last one or not.
func TestOwnMessageFollowsPublishedOnes(t *testing.T) {
	t.Parallel()

	const publish = `SELECT txsvc.publish('lines', @shard_key, 'x')`
	e := newPublishing(t,
		pgtest.WithProgram("last", pgtest.SQL(t, publish)),
		pgtest.WithProgram("first", pgtest.SQL(t, publish+`; SELECT 1`)))

	for _, kind := range []string{"last", "first"} {
		a := ordered(kind, kind, kind)
		a.Kind.Topic = "lines"
		e.Commit(a)

		if !pgtest.Value[bool](e, `SELECT p.seq < t.seq
			FROM txsvc.transactions t JOIN txsvc.published p USING (topic, shard_key) WHERE t.id = $1`, kind) {
			t.Errorf("%s: the kind's own message comes first, want the published one", kind)
		}
	}
}
