package pgtest

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const (
	closeGate = `SELECT pg_advisory_xact_lock(1, 1)`
	// createGate makes each UPDATE of txsvc.transactions wait for closeGate's
	// lock. A statement's trigger runs after the snapshot is taken, and before
	// any row is read. A claim locks its rows in a SELECT, which has no trigger,
	// so it waits in a function that hides PostgreSQL's own unnest.
	createGate = `CREATE FUNCTION public.pass_gate() RETURNS trigger LANGUAGE plpgsql
			AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1, 1); RETURN NULL; END';
		CREATE TRIGGER gate BEFORE UPDATE ON txsvc.transactions EXECUTE FUNCTION public.pass_gate();
		CREATE FUNCTION public.unnest(text[]) RETURNS SETOF text LANGUAGE sql
			AS 'SELECT pg_advisory_xact_lock_shared(1, 1); SELECT pg_catalog.unnest($1)'`
)

// NewWithJoinFault is [New] on PostgreSQL 18.1, where a statement with a join can
// skip the rows that [Env.Interleave] changes.
func NewWithJoinFault(t testing.TB) *Env {
	t.Helper()

	_, url := stacktest.Lent(t, devstack.Options{DatabaseOnly: true, PostgresVersion: "18.1"})
	return newMigrated(t, url, nil)
}

// Interleave calls update, which must update or claim transactions. It
// commits the SQL change just after that statement has taken its snapshot, so
// the statement finds newer versions of the changed rows. A test can call it
// once.
func (e *Env) Interleave(change string, update func() error) {
	e.T.Helper()

	ctx := e.T.Context()
	e.Exec(createGate)

	var updating errgroup.Group
	err := pgx.BeginFunc(ctx, e.Side, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, closeGate); err != nil {
			return err
		}

		updating.Go(update)
		e.AwaitWaiters(1)

		_, err := tx.Exec(ctx, change)
		return err
	})
	if err != nil {
		e.T.Errorf("%s: %v", change, err)
	}

	if err := updating.Wait(); err != nil {
		e.T.Fatal(err)
	}
}
