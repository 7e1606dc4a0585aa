package database_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// decide answers a check-back about the attempt's half message.
func (f *fixture) decide(a *txn.Attempt, want txn.Resolution) *txn.Transaction {
	f.t.Helper()

	got, t, err := f.store.Decide(f.ctx, a.Message, a.Half)
	f.do(err)
	pgtest.WantResolution(f.t, got, want)
	return t
}

func TestPayloadIsTheStoredBody(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.commit("kept", func(a *txn.Attempt) {
			a.Request.Payload = []byte(`{"kept": true}`)
			a.Message.Body = a.Request.Payload
		})

		for id, want := range map[string]string{"kept": `{"kept": true}`, "unknown": ""} {
			body, err := f.store.Payload(f.ctx, id)
			f.do(err)
			f.equal(string(body), want)
		}
	})
}

func TestIDGetsOneOutcome(t *testing.T) {
	onBoth(t, func(f *fixture) {
		_, err := f.store.Find(f.ctx, "acme/1")
		f.equal(err, txn.ErrNotFound, cmpopts.EquateErrors())

		committed := &txn.Transaction{
			ID: "acme/1", Tenant: "acme", Kind: kind, State: txn.StateCommitted, Delivery: txn.DeliveryPending,
			ShardKey: "key", Topic: topic, Tag: "tag", Keys: []string{"k"}, Properties: map[string]string{"p": "v"},
			Route: routeB, MessageID: uniqKey(1), Result: []byte(`{"n":1}`), CreatedAt: someTime, DecidedAt: someTime,
			Fingerprint: txn.Fingerprint("0123456789abcdef"),
		}
		outcome := f.commit("acme/1", onB, func(a *txn.Attempt) {
			a.Request.Tenant = "acme"
			a.Request.Keys = []string{"k"}
			a.Request.Properties = map[string]string{"p": "v"}
		})
		f.equal(outcome.Transaction, committed, roughTimes)
		f.equal(outcome.Lease, txn.Lease{ID: "acme/1", Epoch: 1, WriteBefore: someTime}, roughTimes)
		f.equal(outcome.Leased, false)
		f.equal(f.find("acme/1"), outcome.Transaction)

		refused := &txn.Transaction{
			ID: "2", Kind: kind, State: txn.StateRolledBack, Delivery: txn.DeliveryNone, ShardKey: "key", Topic: topic,
			Tag: "tag", Route: routeA, MessageID: uniqKey(2), Rejection: &txn.Rejection{Message: "refused"},
			CreatedAt: someTime, DecidedAt: someTime, Fingerprint: txn.Fingerprint("0123456789abcdef"),
		}
		rejectedAttempt := f.attempt("2", rejected)
		f.equal(f.run(rejectedAttempt, txn.OutcomeRejected).Transaction, refused, roughTimes)
		f.equal(f.decide(rejectedAttempt, txn.ResolutionRollback), refused, roughTimes)

		// Later attempts get the stored outcome, whatever their own would be.
		unchecked := func(a *txn.Attempt) { a.MayRepeat = true }
		for _, options := range [][]option{nil, {unchecked}, {rejected}, {outbox}} {
			f.equal(f.run(f.attempt("acme/1", options...), txn.OutcomeTaken).Transaction, committed, roughTimes)
			f.equal(f.run(f.attempt("2", options...), txn.OutcomeTaken).Transaction, refused, roughTimes)
		}

		f.got(f.store.KnownIDs(f.ctx, []string{"acme/1", "2", "3"})).want(map[string]bool{"acme/1": true, "2": true})
	})
}

func TestFenceMakesRollbackFinal(t *testing.T) {
	onBoth(t, func(f *fixture) {
		first, second, third := f.attempt("1"), f.attempt("1"), f.attempt("1")

		f.equal(f.decide(first, txn.ResolutionRollback), &txn.Transaction{
			ID: "1", Kind: kind, State: txn.StateRolledBack, Delivery: txn.DeliveryNone, ShardKey: "key", Topic: topic,
			Tag: "tag", Route: txn.Route{Queue: routeA.Queue}, MessageID: uniqKey(1), CreatedAt: someTime,
			DecidedAt: someTime, Abandoned: true,
		}, roughTimes)
		f.decide(second, txn.ResolutionRollback)
		f.got(f.store.KnownIDs(f.ctx, []string{"1"})).want(map[string]bool{"1": true})

		// The fence stops both half messages, and no other.
		f.equal(txn.CodeOf(f.run(first, txn.OutcomeFailed).Err), txn.CodeDatabaseUnavailable)
		f.run(second, txn.OutcomeFailed)
		f.equal(f.run(third, txn.OutcomeCommitted).Transaction.MessageID, uniqKey(3))

		f.decide(first, txn.ResolutionRollback)
		f.decide(third, txn.ResolutionCommit)
		f.claimOne("1", 3).wantNone() // the request holds the first lease
		f.deliver("1")
		f.decide(third, txn.ResolutionDelivered)

		// A rejection replaces even the fence of its own half message.
		fenced, refused := f.attempt("2"), f.attempt("2", rejected)
		f.decide(fenced, txn.ResolutionRollback)
		f.decide(refused, txn.ResolutionRollback)
		f.run(refused, txn.OutcomeRejected)
		f.equal(f.find("2").Abandoned, false)

		// The rows still name all these half messages.
		f.got(f.store.OwnHalf(f.ctx, "1", uniqKey(2))).want(true)
		f.got(f.store.OwnHalf(f.ctx, "1", uniqKey(3))).want(true)
		f.got(f.store.OwnHalf(f.ctx, "2", uniqKey(4))).want(true)
		f.got(f.store.OwnHalf(f.ctx, "2", uniqKey(1))).want(false)
	})
}

func TestOpenTransactionKeepsItsLocks(t *testing.T) {
	onBoth(t, func(f *fixture) {
		open := f.attempt("open", withKey("k"))
		commit := f.runUntilCommit(open)

		_, err := f.store.Find(f.ctx, "open")
		f.equal(err, txn.ErrNotFound, cmpopts.EquateErrors())
		f.equal(f.decide(open, txn.ResolutionUndecided) == nil, true)

		// Only the transaction's own key waits.
		f.run(f.attempt("late", withKey("k"), func(a *txn.Attempt) { a.Kind.Timeout = 50 * time.Millisecond }), txn.OutcomeFailed)
		f.commit("other key", withKey("l"))

		commit()
		f.decide(open, txn.ResolutionCommit)
		f.equal(f.commit("next", withKey("k")).Head, false)
	})
}

func TestDeliveredMarks(t *testing.T) {
	onBoth(t, func(f *fixture) {
		other := f.otherProcess()
		lease := f.commit("1").Lease
		f.do(f.store.Defer(f.ctx, lease, 0, "busy"))
		f.run(f.attempt("rejected", rejected), txn.OutcomeRejected)

		// The process sees its mark before the mark is written.
		at := time.Now().Truncate(time.Microsecond)
		f.store.MarkDelivered("1", at, false)
		f.equal(f.find("1").Delivery, txn.DeliveryDelivered)

		f.do(f.store.FlushMarks(f.ctx))
		other.wantDelivery("1", delivered)

		// A mark changes only a pending row, and an event changes no row.
		f.deliver("1", "rejected", "unknown")
		f.store.AddEvent("1", txn.Event{})
		f.equal(other.find("1").DeliveredAt, at)
		other.wantDelivery("rejected", delivery{State: txn.DeliveryNone})

		// The lease has ended with the delivery.
		f.do(f.store.Park(f.ctx, lease, "too late"))
		f.got(f.store.Release(f.ctx, lease)).want(false)
		f.wantDelivery("1", delivered)
		f.claimHalves().wantNone()
	})
}

func TestNotifyWakesListeners(t *testing.T) {
	onBoth(t, func(f *fixture) {
		var listener sync.WaitGroup
		defer listener.Wait()
		ctx, cancel := context.WithCancel(f.ctx)
		defer cancel()

		woken := make(chan struct{}, 2)
		listener.Go(func() { f.store.Listen(ctx, func() { woken <- struct{}{} }) })
		pgtest.Wait(f.t, "call for the notifications before Listen", woken)

		f.do(f.otherProcess().store.Notify(f.ctx))
		pgtest.Wait(f.t, "notification", woken)
	})
}
