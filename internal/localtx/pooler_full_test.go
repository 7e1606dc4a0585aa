//go:build full || long

package localtx_test

import (
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

func TestSettingsOfABatchBehindAPooler(t *testing.T) {
	checkSettingsOfABatch(t, "", func(url string) string { return oneSession(pgtest.PgBouncer(t, url, "transaction")) })
}

// Behind a pooler, only a function keeps its plans. Planning the check of the id for
// each request would cost three times as much as the function.
func TestCheckOfAnIDKeepsItsPlanBehindAPooler(t *testing.T) {
	t.Parallel()

	const checked = `SELECT pg_stat_get_xact_function_calls('txsvc.require_new_id'::regproc) > 0 AS by_function`
	e := pgtest.New(t, pgtest.WithURL(func(url string) string { return pgtest.PgBouncer(t, url, "transaction") }),
		pgtest.WithTables(pgtest.SetDefault(`track_functions = pl`)), pgtest.WithProgram("show", pgtest.SQL(t, checked)))

	o := e.Store.Run(t.Context(), unchecked(pgtest.Attempt("show", "first", `{}`)))
	pgtest.WantKind(t, o, txn.OutcomeCommitted)
	sameJSON(t, "the result", o.Transaction.Result, `{"by_function":true}`)

	pgtest.WantKind(t, e.Store.Run(t.Context(), unchecked(pgtest.Attempt("show", "first", `{}`))), txn.OutcomeTaken)
}
