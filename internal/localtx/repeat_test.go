package localtx_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// A sequence also counts the runs that are rolled back.
const (
	runsTable = `CREATE SEQUENCE runs`
	countRun  = `SELECT nextval('runs')`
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
