package sessions_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

var unusualDefaults = pgtest.SetDefault(`timezone = 'Asia/Shanghai'`) + pgtest.SetDefault(`datestyle = 'German'`) +
	pgtest.SetDefault(`default_transaction_isolation = 'serializable'`)

// A kind's SQL gets the settings of its database and its URL, and the service's
// own statements do not.
func TestDefaultsOfTheDatabase(t *testing.T) {
	t.Parallel()
	for parameter, want := range map[string]string{
		"":                     "01.01.1970 08:00:00",
		"&timezone=Asia/Tokyo": "01.01.1970 09:00:00",
		"&TimeZone=UTC":        "01.01.1970 00:00:00",
	} {
		assertDefaults(t, func(database string) string { return database + parameter }, want)
	}
}

// assertDefaults checks a service that connects through the URL. wantEpoch is
// how its kinds should print the time 0.
func assertDefaults(t *testing.T, through func(string) string, wantEpoch string) {
	t.Helper()
	const level = `SELECT current_setting('transaction_isolation')`
	e := pgtest.New(t, pgtest.WithTables(unusualDefaults), pgtest.WithURL(through), pgtest.WithoutResidueCheck(),
		pgtest.WithProgram("show", pgtest.SQL(t, level+` AS level, to_timestamp(0)::timestamp::text AS epoch`)))

	for _, id := range []string{"new-session", "reset-session"} {
		got := string(e.Commit(pgtest.Attempt("show", id, `{}`))[0].Transaction.Result)
		if want := `{"level":"serializable","epoch":"` + wantEpoch + `"}`; got != want {
			t.Errorf("%s: got %s, want %s", id, got, want)
		}
	}

	ctx := t.Context()
	db := e.Store.DB
	value, valueErr := postgres.Value[string](ctx, db, level)
	read, readErr := postgres.Collect(ctx, db, pgx.RowTo[string], level, postgres.Planned)
	batched, batchErr := postgres.CollectFixed(ctx, db, pgx.RowTo[string], level)
	written, writeErr := postgres.WriteRows(ctx, db, pgx.RowTo[string], level)
	matches, execErr := db.Exec(ctx, `SELECT WHERE (`+level+`) = 'read committed'`)
	if err := errors.Join(valueErr, readErr, batchErr, writeErr, execErr); err != nil {
		t.Fatal(err)
	}

	got := slices.Compact(slices.Concat([]string{value}, read, batched, written))
	if !slices.Equal(got, []string{"read committed"}) || matches != 1 {
		t.Errorf("the service's own statements: got the levels %q and %d matches, want only read committed",
			got, matches)
	}
}
