package database_test

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

func (f *fixture) wantRenewal(lease txn.Lease, want bool) {
	f.t.Helper()

	_, renewed, err := f.store.Renew(f.ctx, lease)
	f.got(renewed, err).want(want)
}

func TestLeaseHasOneHolder(t *testing.T) {
	onBoth(t, func(f *fixture) {
		first := f.commit("1").Lease
		f.claimHalves().wantNone()
		f.claimOne("1", 1).wantNone()

		// A renewal lasts for a whole lease, and an ended lease gets none.
		f.advance(leaseTime * 3 / 4)
		f.wantRenewal(first, true)
		f.advance(leaseTime * 3 / 4)
		f.claimHalves().wantNone()
		f.advance(leaseTime * 7 / 8)
		f.wantRenewal(first, false)

		f.claimOne("1", 2).wantNone() // another half message
		claim := f.claimHalves().want("1")[0]
		f.equal(claim, txn.Claim{
			Lease: txn.Lease{ID: "1", Epoch: 2, WriteBefore: someTime},
			Half: txn.Half{
				UniqKey: uniqKey(1), Broker: "a", Topic: topic, CommitLogOffset: 1000, QueueOffset: 10, FromCheck: true,
			},
			Message: txn.Message{
				UniqKey: uniqKey(1), Topic: topic, Tag: "tag", ShardKey: "key", TxID: "1", Kind: kind,
				Body: []byte(`{"n":1}`), Queue: routeA.Queue,
			},
			First: 1000, Attempts: 1, CreatedAt: someTime, FreeSince: someTime, CommittedAt: someTime,
		}, roughTimes)
		f.equal(time.Since(claim.FreeSince), time.Hour, inHours)

		// The first holder can change nothing any more.
		f.wantRenewal(first, false)
		f.got(f.store.Release(f.ctx, first)).want(false)
		f.do(f.store.Defer(f.ctx, first, 0, "stale"))
		f.do(f.store.GiveBack(f.ctx, []txn.Lease{first}, 0, "stale"))
		f.do(f.store.Park(f.ctx, first, "stale"))
		f.got(f.store.Reroute(f.ctx, []txn.Move{{Lease: first, To: routeB, Why: "stale"}})).want(map[string]bool{})
		f.wantDelivery("1", pending)
		f.claimHalves().wantNone()

		f.advance(leaseTime)
		f.claimOne("1", 1).wantOne("1", held{Epoch: 3, Attempts: 2})
	})
}

func TestEndsOfALease(t *testing.T) {
	onBoth(t, func(f *fixture) {
		// Defer keeps the attempt, and the row waits for the pause.
		f.do(f.store.Defer(f.ctx, f.commit("1").Lease, 0, "first"))
		lease := f.claimHalves().wantOne("1", held{Epoch: 2, Attempts: 1}).Lease
		f.do(f.store.Defer(f.ctx, lease, time.Hour, "busy"))
		f.wantDelivery("1", pendingFor("busy"))
		f.claimHalves().wantNone()
		f.advance(time.Hour)
		lease = f.claimHalves().wantOne("1", held{Epoch: 3, Attempts: 2}).Lease

		// GiveBack takes the attempt back, and keeps the reason unless it has one.
		f.do(f.store.GiveBack(f.ctx, []txn.Lease{lease}, 0, ""))
		f.wantDelivery("1", pendingFor("busy"))
		lease = f.claimHalves().wantOne("1", held{Epoch: 4, Attempts: 2}).Lease
		f.do(f.store.GiveBack(f.ctx, []txn.Lease{lease}, time.Hour, "held"))
		f.wantDelivery("1", pendingFor("held"))
		f.claimHalves().wantNone()
		f.advance(time.Hour)
		lease = f.claimHalves().wantOne("1", held{Epoch: 5, Attempts: 2}).Lease

		// Redeliver does not end a lease. Only a parked row becomes due.
		_, err := f.store.Redeliver(f.ctx, "1", "operator")
		f.do(err)
		f.claimHalves().wantNone()

		f.do(f.store.Park(f.ctx, lease, "too large"))
		f.advance(2 * leaseTime)
		f.wantDelivery("1", parkedFor("too large"))
		f.claimHalves().wantNone()
		f.claimOne("1", 1).wantNone()

		_, err = f.store.Redeliver(f.ctx, "1", "operator")
		f.do(err)
		f.wantDelivery("1", pending)
		lease = f.claimHalves().wantOne("1", held{Epoch: 6, Attempts: 1}).Lease

		// Reroute makes an outbox row that was never sent.
		f.got(f.store.Reroute(f.ctx, []txn.Move{{Lease: lease, To: routeB, Why: "removed"}})).want(map[string]bool{"1": true})
		f.wantDelivery("1", pendingFor("removed"))
		f.equal(f.find("1").Route, routeB)
		f.claimHalves().wantNone()
		f.claimOutbox("a").wantNone()
		claim := f.claimOutbox("b").wantOne("1", held{Epoch: 7, Attempts: 1, Outbox: true})
		f.equal(claim.Message.Queue, routeB.Queue)
		f.equal(claim.Half, txn.Half{
			UniqKey: uniqKey(1), Broker: "b", Topic: topic, CommitLogOffset: -1, QueueOffset: -1, FromCheck: true,
		})

		// So does Release, in the same queue.
		f.got(f.store.Release(f.ctx, f.commit("2").Lease)).want(true)
		f.claimHalves().wantNone()
		f.equal(f.claimOutbox("a").wantOne("2", held{Epoch: 2, Attempts: 1, Outbox: true}).First, int64(txn.NoHalf))
	})
}

func TestReopen(t *testing.T) {
	onBoth(t, func(f *fixture) {
		a := f.attempt("1")
		f.run(a, txn.OutcomeCommitted)

		// Neither a pending row nor the row of another half message is reopened.
		f.do(f.store.Reopen(f.ctx, a.Message, "lost"))
		f.wantDelivery("1", pending)
		f.deliver("1")
		f.do(f.store.Reopen(f.ctx, f.attempt("1").Message, "lost"))
		f.wantDelivery("1", delivered)

		f.do(f.store.Reopen(f.ctx, a.Message, "lost"))
		f.wantDelivery("1", pendingFor("lost"))
		f.equal(f.find("1").DeliveredAt, time.Time{})
		f.claimHalves().wantNone()

		f.advance(leaseTime)
		f.claimHalves().wantOne("1", held{Epoch: 3, Attempts: 2})
	})
}

func TestClaimsTakeTheirOwnRows(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.got(f.store.Idle(f.ctx)).want(true)
		f.got(f.store.Groups(f.ctx)).want([]txn.Group{})

		// The ids fall, so that the order of the claims cannot follow from them.
		f.commit("half 3")
		f.commit("half 2")
		f.commit("half 1")
		f.commit("half on b", onB)
		f.commit("outbox 3", outbox)
		f.commit("outbox 2", outbox)
		f.commit("outbox 1", outbox)
		f.commit("outbox on b", outbox, onB)
		f.commit("outbox of payments", outbox, inTopic("payments"))
		f.commit("ordered", withKey("k"))
		f.commit("ordered outbox", withKey("l"), outbox)
		f.advance(time.Second) // the writers' head start ends

		// Rows with a half message count only when they are due.
		groups := []txn.Group{
			{Broker: "a", Topic: topic}, {Broker: "a", Topic: "payments"}, {Broker: "b", Topic: topic}, {Topic: topic},
		}
		f.got(f.store.Idle(f.ctx)).want(false)
		f.got(f.store.Groups(f.ctx)).want(groups, anyOrder[txn.Group]())
		f.advance(leaseTime)
		f.got(f.store.Groups(f.ctx)).want(append(groups, txn.Group{}), anyOrder[txn.Group]())

		f.claims(f.store.ClaimDue(f.ctx, brokerA, 2)).want("half 3", "half 2")
		f.claims(f.store.ClaimDue(f.ctx, brokerA, 2)).want("half 1")
		f.claimHalves().want("half on b")

		f.claims(f.store.ClaimOutbox(f.ctx, "a", topic, 2)).want("outbox 3", "outbox 2")
		f.claims(f.store.ClaimOutbox(f.ctx, "a", topic, 2)).want("outbox 1")
		f.claimOutbox("b").want("outbox on b")
	})
}

func TestNoGroupWhileAllRowsAreLeased(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.commit("outbox", outbox)
		f.claimOutbox("a").want("outbox")
		f.got(f.store.Groups(f.ctx)).want([]txn.Group{})

		f.advance(leaseTime)
		f.got(f.store.Groups(f.ctx)).want([]txn.Group{{Broker: "a", Topic: topic}})
	})
}

func TestCountsAndPendingReasons(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.got(f.store.Pending(f.ctx)).want(txn.Pending{})

		f.do(f.store.Defer(f.ctx, f.commit("busy").Lease, 0, "busy"))
		f.commit("leased")
		f.commit("on b", onB)
		f.do(f.store.Park(f.ctx, f.commit("parked").Lease, "too large"))
		f.commit("delivered")
		f.deliver("delivered")
		f.run(f.attempt("rejected", rejected), txn.OutcomeRejected)
		f.advance(time.Hour)

		f.got(f.store.Pending(f.ctx)).want(txn.Pending{Count: 4, Parked: 1, Oldest: time.Hour}, inHours)
		f.got(f.store.Waiting(f.ctx)).want(map[string]int64{"a": 2, "b": 1})

		// A new reason replaces other reasons, first in the row that is due first.
		f.do(f.store.SetPendingReason(f.ctx, "a", "silent", 1))
		f.wantDelivery("busy", pendingFor("silent"))
		f.wantDelivery("leased", pending)

		f.do(f.store.SetPendingReason(f.ctx, "a", "silent", 100))
		f.wantDelivery("leased", pendingFor("silent"))
		f.wantDelivery("on b", pending)
		f.wantDelivery("parked", parkedFor("too large"))
		f.wantDelivery("delivered", delivered)

		f.got(f.store.ClearPendingReason(f.ctx, "b", "silent", 100)).want(int64(0))
		f.got(f.store.ClearPendingReason(f.ctx, "a", "busy", 100)).want(int64(0))
		f.got(f.store.ClearPendingReason(f.ctx, "a", "silent", 1)).want(int64(1))
		f.got(f.store.ClearPendingReason(f.ctx, "a", "silent", 100)).want(int64(1))
		f.wantDelivery("busy", pending)
	})
}
