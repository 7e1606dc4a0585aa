//go:build full || long

package postgres_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// standbyEnv is a store on a database with a synchronous standby.
type standbyEnv struct {
	*pgtest.Env
	primary, standby *rig.Server
}

func newStandbyEnv(t *testing.T) standbyEnv {
	t.Helper()
	s := stacktest.Private(t, devstack.Options{DatabaseOnly: true})
	primary, standby, err := rig.Servers(s)
	if err != nil {
		t.Fatal(err)
	}

	// The tests wait until the store gives up on a confirmation.
	e := pgtest.NewAt(t, rig.EitherURL(primary, standby), pgtest.WithTiming(txn.DefaultTiming()))
	p := standbyEnv{Env: e, primary: primary, standby: standby}
	if err := standby.Follow(t.Context(), p.primary); err != nil {
		t.Fatal(err)
	}
	if err := p.primary.WaitForStandby(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	p.awaitConfirming(true)

	return p
}

func (p standbyEnv) awaitConfirming(want bool) {
	p.T.Helper()
	await.True(p.T, pgtest.Patience, "confirmation by the standby", func() bool {
		waits, err := p.Store.AwaitDurable(p.T.Context())
		return waits && (err == nil) == want
	})
}

// waiting are the sessions in which the COMMIT of a local transaction waits for
// the standby.
const waiting = `pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'COMMIT%'`

func (p standbyEnv) awaitWaiting(n int) {
	p.T.Helper()
	await.True(p.T, pgtest.Patience, "COMMIT that waits", func() bool { return p.Count(waiting) == n })
}

// If the wait for a standby was cancelled, others can see a row that no standby
// has confirmed. Its outcome counts as unknown until a later write of the
// reader is confirmed. And a waiting COMMIT is never cancelled.
func TestNothingIsActedOnBeforeStandbysConfirmIt(t *testing.T) {
	t.Parallel()
	p := newStandbyEnv(t)
	confirmed := pgtest.Attempt("orders", "confirmed", pgtest.Order)
	pgtest.WantKind(t, p.Store.Run(t.Context(), confirmed), txn.OutcomeCommitted)

	p.standby.Kill()
	cancelled := pgtest.Attempt("orders", "cancelled", pgtest.Order, txn.DefaultLocalTimeout)
	outcome := p.RunInBackground(cancelled)
	p.awaitWaiting(1)
	p.Exec(`SELECT pg_cancel_backend(pid) FROM ` + waiting)
	pgtest.WantKind(t, pgtest.Wait(t, "outcome", outcome), txn.OutcomeUnknown)
	p.wantUnconfirmed(cancelled)

	// A claim does not count if its own wait for the standby was cancelled.
	other := p.NewReplicaStore(pgtest.WithTiming(txn.DefaultTiming()))
	claimed := make(chan bool, 1)
	go func() {
		_, ok, err := other.ClaimOne(context.Background(), "cancelled", cancelled.Half.UniqKey)
		claimed <- ok || err == nil
	}()
	await.True(t, pgtest.Patience, "claim that waits", func() bool {
		return p.Count(`(SELECT pg_cancel_backend(pid) FROM pg_stat_activity
				WHERE wait_event = 'SyncRep' AND query LIKE 'WITH due%') AS cancelled`) > 0
	})
	if pgtest.Wait(t, "claim", claimed) {
		t.Error("claimed, and not confirmed")
	}

	// The request times out, but its COMMIT keeps waiting on the server.
	left := pgtest.Attempt("orders", "left", pgtest.Order, 2*time.Second)
	pgtest.WantKind(t, p.Store.Run(t.Context(), left), txn.OutcomeUnknown)
	p.awaitConfirming(false)

	// The COMMIT also keeps waiting when the process stops.
	stopping := p.NewReplicaStore(pgtest.WithTiming(txn.DefaultTiming()))
	stop := pgtest.Attempt("orders", "stop", pgtest.Order, 2*time.Second)
	pgtest.WantKind(t, stopping.Run(t.Context(), stop), txn.OutcomeUnknown)
	stopping.Close()
	p.awaitConfirming(false)

	for _, a := range []*txn.Attempt{left, stop} {
		if _, err := p.Store.Find(t.Context(), a.Request.ID); !errors.Is(err, txn.ErrNotFound) {
			t.Errorf("%s is seen, so its COMMIT was cancelled: %v", a.Request.ID, err)
		}
	}

	if err := p.standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.awaitConfirming(true)
	for _, a := range []*txn.Attempt{confirmed, cancelled, left, stop} {
		await.True(t, pgtest.Patience, "row of "+a.Request.ID, func() bool {
			found, err := p.Store.Find(t.Context(), a.Request.ID)
			return err == nil && found.State == txn.StateCommitted
		})
		resolution, _ := p.Decide(a)
		pgtest.WantResolution(t, resolution, txn.ResolutionCommit)
	}

	// After the standby takes over, only the transactions that reached it count
	// as committed.
	p.standby.Kill()
	lost := pgtest.Attempt("orders", "lost", pgtest.Order, 2*time.Second)
	pgtest.WantKind(t, p.Store.Run(t.Context(), lost), txn.OutcomeUnknown)
	seen := pgtest.Attempt("orders", "seen", pgtest.Order, txn.DefaultLocalTimeout)
	outcome = p.RunInBackground(seen)
	p.awaitWaiting(2)
	p.Exec(`SELECT pg_terminate_backend(pid) FROM ` + waiting)
	pgtest.WantKind(t, pgtest.Wait(t, "outcome", outcome), txn.OutcomeUnknown)
	p.wantUnconfirmed(seen)

	p.primary.Kill()
	if err := p.standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := p.standby.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}

	for _, a := range []*txn.Attempt{lost, seen} {
		await.True(t, pgtest.Patience, "resolution on "+a.Request.ID, func() bool {
			resolution, row, err := p.Store.Decide(t.Context(), a.Message, a.Half)
			return err == nil && resolution == txn.ResolutionRollback && row.Abandoned
		})
		pgtest.WantKind(t, p.Store.Run(t.Context(), pgtest.SameRequest(a)), txn.OutcomeCommitted)
	}

	if found := p.Find("confirmed"); found.State != txn.StateCommitted {
		t.Errorf("got state %s of what was confirmed", found.State)
	}
}

// A kind that has only queries commits without the statement COMMIT. The same rules
// hold for its wait for the standby.
func TestImplicitCommitWaitsForStandbys(t *testing.T) {
	t.Parallel()
	p := newStandbyEnv(t)
	p.Store = p.NewReplicaStore(pgtest.WithTiming(txn.DefaultTiming()),
		pgtest.WithProgram("query", pgtest.SQL(t, `SELECT @id AS id`)))
	const waiting = `pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'WITH txsvc_last%'`

	p.standby.Kill()
	cancelled := pgtest.Attempt("query", "cancelled", `{}`, txn.DefaultLocalTimeout)
	outcome := p.RunInBackground(cancelled)
	await.True(t, pgtest.Patience, "commit that waits", func() bool { return p.Count(waiting) == 1 })
	p.Exec(`SELECT pg_cancel_backend(pid) FROM ` + waiting)
	pgtest.WantKind(t, pgtest.Wait(t, "outcome", outcome), txn.OutcomeUnknown)

	// Neither statement_timeout nor the end of the process cancels the wait.
	left := pgtest.Attempt("query", "left", `{}`, txn.DefaultLocalTimeout)
	pgtest.WantKind(t, p.Store.Run(t.Context(), left), txn.OutcomeUnknown)
	p.Store.Close()
	if waits, seen := p.Count(waiting), p.Count(`txsvc.transactions WHERE id = 'left'`); waits != 1 || seen != 0 {
		t.Errorf("got %d commits that wait and %d visible rows, want 1 and 0", waits, seen)
	}

	if err := p.standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	await.True(t, pgtest.Patience, "its row", func() bool { return p.Count(`txsvc.transactions WHERE id = 'left'`) == 1 })
}

// wantUnconfirmed checks that a committed row which no standby has confirmed is
// not reported as committed, however it is read.
func (p standbyEnv) wantUnconfirmed(a *txn.Attempt) {
	p.T.Helper()
	ctx := p.T.Context()
	id := a.Request.ID

	if p.Count(`txsvc.transactions WHERE id = $1 AND state = 'committed'`, id) != 1 {
		p.T.Fatalf("the row of %s is not seen: nothing is shown", id)
	}

	found := p.Find(id)
	hasOutcome := found.Result != nil || !found.DecidedAt.IsZero()
	if found.State != txn.StateUnknown || found.Delivery != txn.DeliveryNone || hasOutcome {
		p.T.Errorf("found %+v", found)
	}

	resolution, row, err := p.Store.Decide(ctx, a.Message, a.Half)
	isCommitted := row != nil && row.State == txn.StateCommitted
	if err == nil && (resolution != txn.ResolutionUndecided || isCommitted) {
		p.T.Errorf("resolution: got %v, %+v", resolution, row)
	}

	o := p.Store.Run(ctx, pgtest.SameRequest(a))
	if o.Kind == txn.OutcomeTaken && o.Transaction.State != txn.StateUnknown || o.Kind == txn.OutcomeCommitted {
		p.T.Errorf("the same request again: got %s, %+v", pgtest.OutcomeNames[o.Kind], o.Transaction)
	}

	p.Exec(`BEGIN;
		SET LOCAL synchronous_commit TO local;
		UPDATE txsvc.transactions SET lease_until = now() WHERE id = '` + id + `';
		COMMIT`)
	short, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, ok, err := p.Store.ClaimOne(short, id, a.Half.UniqKey); ok || err == nil {
		p.T.Errorf("claimed: %t, %v", ok, err)
	}
}
