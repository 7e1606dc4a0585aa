package localtx_test

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// A sequence also counts the runs that are rolled back.
const (
	runsTable = `CREATE SEQUENCE runs;
		CREATE TABLE numbers (n bigint);
		CREATE TABLE watched (n bigint);
		CREATE FUNCTION count_run() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM nextval(''runs''); RETURN NULL; END';
		CREATE TRIGGER count_run BEFORE INSERT ON watched FOR EACH STATEMENT EXECUTE FUNCTION count_run()`
	countRun  = `SELECT nextval('runs')`
	insertRun = `INSERT INTO numbers VALUES (nextval('runs')) RETURNING n`
	readRuns  = `SELECT last_value FROM runs`
)

func unchecked(a *txn.Attempt) *txn.Attempt {
	a.MayRepeat = true
	return a
}

// The check of an id adds no round trip, and keeps a repeated request from running its SQL.
func TestRepeatRunsNothing(t *testing.T) {
	t.Parallel()

	serializable := pgtest.Isolated(pgtest.Statements(countRun), pgx.Serializable)
	for name, tt := range map[string]struct {
		program    task.Program
		ordered    bool
		roundTrips int
	}{
		"pipeline":             {pgtest.SQL(t, countRun), false, 1},
		"insert":               {pgtest.SQL(t, insertRun), false, 1},
		"insert without rows":  {pgtest.SQL(t, `INSERT INTO numbers VALUES (nextval('runs'))`), false, 1},
		"unread WITH":          {pgtest.SQL(t, `WITH w AS (INSERT INTO numbers VALUES (nextval('runs'))) SELECT 1`), false, 1},
		"statement trigger":    {pgtest.SQL(t, `INSERT INTO watched VALUES (1) RETURNING n`), false, 1},
		"two statements":       {pgtest.SQL(t, countRun+`; SELECT 1`), false, 1},
		"ordered":              {pgtest.SQL(t, countRun), true, 1},
		"serializable":         {serializable, false, 1},
		"ordered serializable": {serializable, true, 4},
		"steps":                {pgtest.Each(countRun), false, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := pgtest.NewProxy(t)
			e := pgtest.New(t, pgtest.WithURL(p.Through), pgtest.WithTables(runsTable),
				pgtest.WithProgram("count", tt.program))
			run := func(id string) txn.Outcome {
				a := unchecked(pgtest.Attempt("count", id, `{}`))
				a.Kind.Ordered = tt.ordered
				return e.Store.Run(t.Context(), a)
			}
			// An id that txsvc.publish may have made has a check of its own to prepare.
			for _, id := range []string{"prepares", strings.Repeat("CD", 16)} {
				pgtest.WantKind(t, run(id), txn.OutcomeCommitted)
			}

			ids := []string{`it's $2 \`, strings.Repeat("ab", 16), strings.Repeat("AB", 16)}
			for _, id := range ids {
				before := p.Requests()
				pgtest.WantKind(t, run(id), txn.OutcomeCommitted)
				if got := p.Requests() - before; got != tt.roundTrips {
					t.Errorf("%s: got %d round trips, want %d", id, got, tt.roundTrips)
				}
			}

			for _, id := range ids {
				pgtest.WantKind(t, run(id), txn.OutcomeTaken)
			}
			if got := pgtest.Value[int](e, readRuns); got != 5 {
				t.Errorf("got %d runs, want 5", got)
			}
		})
	}
}

// A repeat needs none of the locks of its kind. If it waited for one, it would keep a
// connection, and hold up the other requests of its batch.
func TestRepeatWaitsForNoLock(t *testing.T) {
	t.Parallel()

	const blocksAnother = `SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))`
	for name, tt := range map[string]struct {
		ordered bool
		lock    string
	}{
		"table": {false, `LOCK TABLE numbers`},
		"key":   {true, `SELECT txsvc.lock_key(txsvc.key_lock(topic, shard_key)) FROM txsvc.transactions`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			// Preparing a statement needs its locks too, so one session runs both requests.
			e := pgtest.New(t, pgtest.WithURL(oneSession), pgtest.WithTables(runsTable),
				pgtest.WithProgram("count", pgtest.SQL(t, insertRun)))
			attempt := func() *txn.Attempt {
				a := unchecked(pgtest.Attempt("count", "old", `{}`))
				a.Kind.Ordered = tt.ordered
				return a
			}
			e.Commit(attempt())

			holder, err := pgx.ConnectConfig(t.Context(), e.Pool.Config().ConnConfig)
			if err != nil {
				t.Fatal(err)
			}
			defer holder.Close(t.Context())
			if _, err := holder.Exec(t.Context(), `BEGIN; `+tt.lock); err != nil {
				t.Fatal(err)
			}

			answered := make(chan txn.Outcome, 1)
			go func() { answered <- e.Store.Run(t.Context(), attempt()) }()

			// After a timeout, the repeat would still find its row, so the outcome alone proves nothing.
			await.True(t, time.Minute, "the repeat's answer", func() bool {
				var waits bool
				if err := holder.QueryRow(t.Context(), blocksAnother).Scan(&waits); err != nil || waits {
					t.Fatalf("got a waiting repeat (%t) or the error %v, want neither", waits, err)
				}
				return len(answered) > 0
			})
			pgtest.WantKind(t, <-answered, txn.OutcomeTaken)
		})
	}
}

func TestRepeatsInABatch(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, unhurried(), pgtest.WithTables(runsTable), pgtest.WithProgram("count", pgtest.SQL(t, countRun)))
	attempt := func(id string) *txn.Attempt { return unchecked(pgtest.Attempt("count", id, `{}`)) }
	e.Commit(attempt("old-1"), attempt("old-2"))

	outcomes := together(t, e, attempt("new-1"), attempt("old-1"), attempt("new-2"), attempt("old-2"))

	for i, want := range []txn.OutcomeKind{txn.OutcomeCommitted, txn.OutcomeTaken, txn.OutcomeCommitted, txn.OutcomeTaken} {
		pgtest.WantKind(t, outcomes[i], want)
	}
	if got := pgtest.Value[int](e, readRuns); got != 4 {
		t.Errorf("got %d runs, want 4", got)
	}
}

// Predicate locks on the service's table would make all serializable requests conflict.
func TestCheckTakesNoPredicateLock(t *testing.T) {
	t.Parallel()
	locks := pgtest.SQL(t, `SELECT count(*) AS n FROM pg_locks WHERE mode = 'SIReadLock' AND pid = pg_backend_pid()`)
	locks.Isolation = "serializable"
	e := pgtest.New(t, pgtest.WithProgram("locks", locks))

	o := e.Commit(unchecked(pgtest.Attempt("locks", "tx-1", `{}`)))[0]

	if got, want := string(o.Transaction.Result), `{"n":0}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// The service's own queries do not keep a kind from setting its transaction's mode.
func TestKindSetsItsMode(t *testing.T) {
	t.Parallel()

	const readMode = `; SELECT current_setting('transaction_isolation') AS level`
	levels := map[string]string{
		`set local transaction_isolation = 'serializable'`:                         "serializable",
		`SET LOCAL /* level */ "transaction_isolation" TO 'Repeatable Read'`:       "repeatable read",
		`set local lock_timeout = 9; set local transaction_isolation=serializable`: "serializable",
		`lock table notes; set local transaction_isolation = $$serializable$$`:     "serializable",
		`set local transaction_isolation = 'read uncommitted'`:                     "read uncommitted",
	}
	const deferrable = `set local transaction_deferrable = on`

	e := pgtest.New(t, pgtest.WithTables(notes), pgtest.WithProgram("deferrable", pgtest.SQL(t, deferrable)),
		pgtest.WithPrograms(func(add func(string, task.Program)) {
			for sql := range levels {
				add(sql, pgtest.SQL(t, sql+readMode))
			}
		}))
	e.Commit(unchecked(pgtest.Attempt("deferrable", "deferrable", `{}`)))

	for sql, level := range levels {
		for name, change := range map[string]func(*txn.Attempt){
			"plain":   func(*txn.Attempt) {},
			"ordered": func(a *txn.Attempt) { a.Kind.Ordered = true },
			"batch":   func(a *txn.Attempt) { a.Kind.Batch = true },
			"tenant":  func(a *txn.Attempt) { a.Request.Tenant = "acme" },
		} {
			a := unchecked(pgtest.Attempt(sql, name+sql, `{}`))
			change(a)

			o := e.Store.Run(t.Context(), a)
			if want := `{"level":"` + level + `"}`; o.Err != nil || string(o.Transaction.Result) != want {
				t.Errorf("%s, %s: got %+v, want the result %s", sql, name, o, want)
			}
		}
	}
}

func TestFencedIDIsNoRepeat(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	fenced := pgtest.Attempt("orders", "tx-1", pgtest.Order)
	e.Decide(fenced)

	pgtest.WantKind(t, e.Store.Run(t.Context(), unchecked(pgtest.SameRequest(fenced))), txn.OutcomeCommitted)
}
