package database_test

import (
	"context"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// wantAwaitHead wants "head" or "gives up" if AwaitHead returns by itself, and
// "waits" if only its context ends it. Only a wait that is expected is short.
func (f *fixture) wantAwaitHead(t *txn.Transaction, want string) {
	f.t.Helper()

	timeout := time.Minute
	if want == "waits" {
		timeout = 100 * time.Millisecond
	}
	ctx, cancel := context.WithTimeout(f.ctx, timeout)
	defer cancel()

	got := "gives up"
	if f.store.AwaitHead(ctx, t) {
		got = "head"
	} else if ctx.Err() != nil {
		got = "waits"
	}
	f.equal(got, want)
}

func TestRequestLearnsWhetherItIsTheHead(t *testing.T) {
	onBoth(t, func(f *fixture) {
		first := f.commit("first", withKey("k"))
		second := f.commit("second", withKey("k"))
		f.equal(first.Head, true)
		f.equal(second.Head, false)
		f.equal(f.commit("other key", withKey("l")).Head, true)
		f.equal(f.commit("other topic", withKey("k"), inTopic("payments")).Head, true)

		// Only a request that commits an ordered half message needs the answer.
		f.equal(f.commit("outbox", withKey("m"), outbox).Head, false)
		f.equal(f.commit("unordered").Head, false)

		f.wantAwaitHead(first.Transaction, "head")
		f.wantAwaitHead(second.Transaction, "waits")
		f.do(f.store.Defer(f.ctx, first.Lease, time.Hour, "busy"))
		f.wantAwaitHead(second.Transaction, "gives up")

		// A mark counts before it is written.
		f.store.MarkDelivered("first", time.Now(), false)
		f.wantAwaitHead(second.Transaction, "head")
		third := f.commit("third", withKey("k"))
		f.wantAwaitHead(third.Transaction, "waits")

		// An outbox row is on its way only while it is young.
		behindOutbox := f.commit("behind outbox", withKey("m"))
		f.advance(-time.Hour)
		f.wantAwaitHead(behindOutbox.Transaction, "waits")
		f.advance(time.Hour + leaseTime)
		f.wantAwaitHead(behindOutbox.Transaction, "gives up")
		f.wantAwaitHead(third.Transaction, "gives up")
	})
}

func TestKeysAreClaimedWithoutGaps(t *testing.T) {
	onBoth(t, func(f *fixture) {
		// The ids fall, so that the order of the claims cannot follow from them.
		f.commit("k3", withKey("k"), outbox)
		f.commit("k2", withKey("k"), outbox)
		f.commit("k1", withKey("k"), outbox)
		f.commit("l3", withKey("l"), outbox)
		f.commit("l2", withKey("l")) // its request holds the lease
		f.commit("l1", withKey("l"), outbox)
		f.commit("m2", withKey("m"), outbox, onB)
		f.commit("m1", withKey("m"), outbox)
		f.commit("n2", withKey("n"))
		f.commit("n1", withKey("n"), outbox)
		f.commit("other topic", withKey("k"), outbox, inTopic("payments"))

		f.advance(time.Minute)
		f.got(f.store.KeyHeads(f.ctx, topic, "", brokerA, 100)).want([]txn.KeyHead{
			{ShardKey: "k", Due: true, Late: true},
			{ShardKey: "l", Due: true, Late: true},
			{ShardKey: "m", Late: true},
			{ShardKey: "n", Late: true},
		})
		f.advance(-time.Hour)
		f.got(f.store.KeyHeads(f.ctx, topic, "k", brokerA, 2)).want([]txn.KeyHead{{ShardKey: "l"}, {ShardKey: "m"}})
		f.advance(time.Hour)

		f.claimOne("k2", 2).wantNone()

		// The keys come in their order, each up to its first gap.
		claimed := f.claims(f.store.ClaimKeys(f.ctx, topic, []string{"n", "m", "l", "k"}, brokerA, 2)).want("l3", "k3", "k2")
		f.equal(claimed[1].Ordered && claimed[1].Seq < claimed[2].Seq, true)
		f.claimKeys("k", "l", "m", "n").want("m2", "m1")

		f.deliver("k3", "k2", "l3")
		f.claimOne("k1", 3).want("k1")
		f.advance(leaseTime)
		f.claimKeys("l").want("l2", "l1")

		// A parked head stops its key.
		f.do(f.store.Park(f.ctx, f.claimOne("n2", 9).want("n2")[0].Lease, "too large"))
		f.claimKeys("n").wantNone()
	})
}
