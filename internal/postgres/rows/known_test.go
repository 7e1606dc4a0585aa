package rows_test

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// Ids that cannot name a published message have a statement of their own.
func TestKnownIDsOfRows(t *testing.T) {
	t.Parallel()

	e := pgtest.New(t)
	e.CommitOrders("tx-1", "tx-2", "tx-3")

	got, err := e.Store.KnownIDs(t.Context(), []string{"tx-1", "new", "tx-3"})
	if err != nil {
		t.Fatal(err)
	}

	want := map[string]bool{"tx-1": true, "tx-3": true}
	if !maps.Equal(got, want) {
		t.Errorf("got the known ids %v, want %v", got, want)
	}
}

func TestFindTakesOneRoundTrip(t *testing.T) {
	t.Parallel()
	p := pgtest.NewProxy(t)
	e := pgtest.New(t, pgtest.WithURL(p.Through))

	for _, id := range []string{"tx-1", strings.Repeat("a1", 16), strings.Repeat("A1", 16)} {
		_, _ = e.Store.Find(t.Context(), id) // prepares the statements

		before := p.Requests()
		_, err := e.Store.Find(t.Context(), id)
		if got := p.Requests() - before; got != 1 || !errors.Is(err, txn.ErrNotFound) {
			t.Errorf("%s: got %v after %d round trips, want not found after 1", id, err, got)
		}
	}
}

// A session keeps the plan that it has made for an empty table until the next ANALYZE.
// The plan must use the index, because the table may be large by then.
func TestCheckOfAnIDIsPlannedOnceWithTheIndex(t *testing.T) {
	t.Parallel()

	const calls = 10
	e := pgtest.New(t)
	e.Exec(`VACUUM ANALYZE txsvc.transactions`)
	check, args := rows.RequireNewID("tx-1", false)

	tx, err := e.Pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer tx.Rollback(t.Context()) //nolint:errcheck // the transaction has only read

	count := func(sql string, args ...any) (n int) {
		if err := tx.QueryRow(t.Context(), sql, args...).Scan(&n); err != nil {
			t.Fatal(err)
		}
		return n
	}
	const fullScans = `SELECT pg_stat_get_xact_numscans('txsvc.transactions'::regclass)`

	for _, sql := range []string{check, `SELECT (` + check + `), 'beside settings'`} {
		before := count(fullScans)
		for range calls {
			if _, err := tx.Exec(t.Context(), sql, args...); err != nil {
				t.Fatal(err)
			}
		}

		if got := count(fullScans) - before; got != 0 {
			t.Errorf("%s: got %d sequential scans, want none", sql, got)
		}
		// PostgreSQL always plans the first five calls.
		if got := count(`SELECT custom_plans FROM pg_prepared_statements WHERE statement = $1`, sql); got != 5 {
			t.Errorf("%s: got %d plans for single calls, want 5", sql, got)
		}
	}
}
