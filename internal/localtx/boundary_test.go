package localtx_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

func oneSession(url string) string { return url + "&pool_max_conns=1" }

// A kind that has only queries needs neither BEGIN nor COMMIT. It is still one
// transaction, and a failure at its commit undoes all of it.
func TestQueriesNeedNoBegin(t *testing.T) {
	t.Parallel()

	const buy = `INSERT INTO notes (id) VALUES (@id); INSERT INTO late VALUES ((@payload->>'n')::int);
		SELECT count(*) AS commands FROM pg_prepared_statements WHERE statement ~ '^(BEGIN|COMMIT)'`
	e := pgtest.New(t, pgtest.WithTables(notes+`; `+pgtest.LateGate), pgtest.WithProgram("buy", pgtest.SQL(t, buy)))
	e.Store.Pool().Reset() // the sessions of the setup have prepared those commands

	o := e.Store.Run(t.Context(), pgtest.Attempt("buy", "good", `{"n": 1}`))
	pgtest.WantKind(t, o, txn.OutcomeCommitted)
	sameJSON(t, "the result", o.Transaction.Result, `{"commands":0}`)

	const together = `notes JOIN txsvc.transactions t USING (id) JOIN late ON late.xmin = t.xmin WHERE notes.xmin = t.xmin`
	if n := e.Count(together); n != 1 {
		t.Errorf("got %d requests with all rows in one transaction, want 1", n)
	}

	pgtest.WantKind(t, e.Store.Run(t.Context(), pgtest.Attempt("buy", "bad", `{"n": -1}`)), txn.OutcomeRejected)
	if n := e.Count(`notes WHERE id = 'bad'`); n != 0 {
		t.Errorf("got %d notes of the request that was refused at its commit, want 0", n)
	}
}

// Other commands get BEGIN, because they would mean something else without it.
func TestCommandsGetBegin(t *testing.T) {
	t.Parallel()

	const commits = `CREATE PROCEDURE commits() LANGUAGE plpgsql AS $$ BEGIN INSERT INTO notes VALUES ('half'); COMMIT; END $$`
	e := pgtest.New(t, pgtest.WithTables(notes+`; `+commits),
		pgtest.WithProgram("call", pgtest.SQL(t, `CALL commits(); SELECT 1 AS n`)),
		pgtest.WithProgram("lock", pgtest.SQL(t, `LOCK TABLE notes; SELECT 1 AS n`)))

	pgtest.WantKind(t, e.Store.Run(t.Context(), pgtest.Attempt("lock", "lock", `{}`)), txn.OutcomeCommitted)
	pgtest.WantKind(t, e.Store.Run(t.Context(), pgtest.Attempt("call", "call", `{}`)), txn.OutcomeFailed)
	if n := e.Count(`notes`); n != 0 {
		t.Errorf("got %d notes that the procedure has committed, want 0", n)
	}
}

// Without COMMIT too, a request whose connection breaks finds its outcome by its row.
func TestReplyToQueriesLost(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		act   pgtest.Action
		want  txn.OutcomeKind
		notes int
	}{"executed": {pgtest.CutAfter, txn.OutcomeCommitted, 1}, "never arrived": {pgtest.CutBefore, txn.OutcomeFailed, 0}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := pgtest.NewProxy(t)
			e := newBatching(t, pgtest.WithURL(func(url string) string { return oneSession(p.Through(url)) }))
			e.Commit(pgtest.Attempt("sql", "warm", pgtest.Order))

			p.Plan(tt.act)
			p.Strike()
			pgtest.WantKind(t, e.Store.Run(t.Context(), pgtest.Attempt("sql", "cut", pgtest.Order)), tt.want)
			if n := e.Count(`notes WHERE id = 'cut'`); n != tt.notes {
				t.Errorf("got %d notes, want %d", n, tt.notes)
			}
		})
	}
}

// showSettings returns the settings that a batch changes. It fails at once if n is
// 0, and at its COMMIT if n is negative.
const showSettings = `INSERT INTO late VALUES (1 / (@payload->>'n')::int) RETURNING concat_ws(' ',
	current_setting('statement_timeout'), current_setting('lock_timeout'), current_setting('synchronous_commit')) AS s`

// Each transaction of a batch has the short limits, and only the last one waits for
// the disk. Afterwards the session has its own settings again, whichever
// transaction has failed.
func TestSettingsOfABatch(t *testing.T) {
	t.Parallel()

	t.Run("direct", func(t *testing.T) { checkSettingsOfABatch(t, "", oneSession) })
	t.Run("off by default", func(t *testing.T) {
		checkSettingsOfABatch(t, pgtest.SetDefault(`synchronous_commit = off`)+`; `, oneSession)
	})
}

func checkSettingsOfABatch(t *testing.T, ddl string, url func(string) string) {
	t.Parallel()

	const (
		early, last, alone = `{"s":"3750ms 7500ms off"}`, `{"s":"3750ms 7500ms on"}`, `{"s":"1min 3s on"}`
		failed             = ""
	)
	tests := []struct {
		n    []int
		want []string
	}{
		{[]int{1, 1, 1}, []string{early, early, last}},
		{[]int{0, 1, 1}, []string{failed, early, last}},
		{[]int{-1, 1, 1}, []string{failed, early, last}},
		{[]int{1, -1, 1}, []string{early, failed, last}},
		{[]int{1, 1, 0}, []string{early, early, failed}},
		{[]int{1, 1, -1}, []string{early, early, failed}},
	}

	ddl += pgtest.LateGate + `; ` + pgtest.SetDefault(`lock_timeout = '3s'`)
	e := pgtest.New(t, unhurried(), pgtest.WithURL(url), pgtest.WithTables(ddl),
		pgtest.WithProgram("show", pgtest.SQL(t, showSettings)))

	for i, tt := range tests {
		e.Store.ForgetStats()
		var attempts []*txn.Attempt
		for j, n := range append(tt.n, 1) {
			attempts = append(attempts, pgtest.Attempt("show", fmt.Sprint(i, "-", j), fmt.Sprintf(`{"n": %d}`, n)))
		}
		outcomes := together(t, e, attempts[:len(tt.n)]...)
		outcomes = append(outcomes, e.Store.Run(t.Context(), attempts[len(tt.n)]))

		got := make([]string, len(outcomes))
		for j, o := range outcomes {
			if o.Kind == txn.OutcomeCommitted {
				got[j] = string(o.Transaction.Result)
			}
		}
		if diff := cmp.Diff(slices.Concat(tt.want, []string{alone}), got); diff != "" {
			t.Errorf("n = %v (-want +got):\n%s", tt.n, diff)
		}
	}
}
