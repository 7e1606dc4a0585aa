//go:build long

package setups

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/tools/verify"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// repackVersion is the first version of PostgreSQL that has REPACK.
const repackVersion = "19.0"

// repackingSite rewrites the busy tables again and again, beside requests and
// published messages.
func repackingSite(t *testing.T, o devstack.Options) *site {
	s := plainSite(t, o)

	s.onLoad = func(e *servicetest.Env) {
		checkOldSnapshotIsEmpty(t, e)

		published := make(chan struct{})
		defer func() { <-published }()
		go func() {
			defer close(published)
			checkPublishing(t, verify.Stack{DatabaseURL: e.DatabaseURL, Broker: s.reader}, "repack", 3000)
		}()

		for rounds := 1; ; rounds++ {
			repack(t, e, "transactions", "published", "sending", "producers", "visible", "topics")

			select {
			case <-published:
				t.Logf("each table was rewritten %d times", rounds)
				return
			default:
			}
		}
	}

	return s
}

func repack(t *testing.T, e *servicetest.Env, tables ...string) {
	for _, table := range tables {
		if _, err := e.DB.Exec(t.Context(), `REPACK (CONCURRENTLY) txsvc.`+table); err != nil {
			t.Fatalf("rewriting %s: %v", table, err)
		}
	}
}

// checkOldSnapshotIsEmpty shows the danger of which docs/compatibility.md warns.
func checkOldSnapshotIsEmpty(t *testing.T, e *servicetest.Env) {
	ctx := t.Context()

	var rows int
	err := pgx.BeginTxFunc(ctx, e.DB, pgx.TxOptions{IsoLevel: pgx.RepeatableRead}, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `SELECT 1`); err != nil {
			return err
		}

		repack(t, e, "transactions")
		return tx.QueryRow(ctx, `SELECT count(*) FROM txsvc.transactions`).Scan(&rows)
	})
	if err != nil || rows != 0 {
		t.Errorf("an old snapshot got %d rows and the error %v, want neither", rows, err)
	}
}
