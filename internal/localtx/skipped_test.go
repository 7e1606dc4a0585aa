package localtx_test

import (
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

const publishingFunctions = `SELECT txsvc.declare_topic('stock'); CREATE SCHEMA app;
	CREATE FUNCTION app.tell(k text) RETURNS text LANGUAGE plpgsql
		AS 'BEGIN RETURN txsvc.publish(''stock'', k, ''x''); END';
	CREATE FUNCTION announce(k text) RETURNS text LANGUAGE sql RETURN app.tell(k);
	CREATE FUNCTION tell(k text) RETURNS text LANGUAGE sql AS 'SELECT k'`

// The check of a kind finds a skipped call of a function that publishes.
func TestPrepareFindsSkippedMessages(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithTables(publishingFunctions))

	for sql, want := range map[string]string{
		`WITH told AS (SELECT app.tell(@id)) SELECT 1`:         "app.tell",
		`WITH told AS (SELECT announce(@id)) SELECT 1`:         "announce",
		`WITH told AS (SELECT app.tell(@id)) SELECT FROM told`: "",
		`WITH told AS (SELECT tell(@id), random()) SELECT 1`:   "",
	} {
		mistakes, err := task.Prepare(t.Context(), e.Store.DB, pgtest.SQL(t, sql))

		var got string
		for _, m := range mistakes {
			function, _, _ := strings.Cut(m.Message, " would never be called")
			got += function
		}
		if err != nil || got != want {
			t.Errorf("%s: got %q (%v), want %q", sql, got, err, want)
		}
	}
}

// The SQL around a check or a last statement drops no column that reads a query
// with messages.
func TestWrappedStatementsPublish(t *testing.T) {
	t.Parallel()
	const sql = `WITH told AS (SELECT txsvc.publish('stock', @id, n::text) FROM generate_series(1, 3) AS n)
		SELECT (SELECT count(*) FROM told)`
	e := pgtest.New(t, pgtest.WithTables(publishingFunctions),
		pgtest.WithProgram("last", checked(t, nil, sql)),
		pgtest.WithProgram("check", checked(t, map[int]txn.Rejection{0: {Message: "no row"}}, sql)))

	for _, kind := range []string{"last", "check"} {
		e.Commit(pgtest.Attempt(kind, kind, `{}`))
		if got := e.Count(`txsvc.unsent WHERE topic = 'stock' AND shard_key = $1`, kind); got != 3 {
			t.Errorf("%s: got %d messages, want 3", kind, got)
		}
	}
}
