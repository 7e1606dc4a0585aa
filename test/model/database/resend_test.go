package database_test

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// sentPage returns the broker's sent rows in a span of time.
func (f *fixture) sentPage(broker string, since, until time.Time) []txn.Sent {
	f.t.Helper()

	query := txn.SentQuery{Broker: broker, Reconciliation: txn.Reconciliation{Since: since, Until: until}}
	page, next, err := f.store.SentPage(f.ctx, query)
	f.got(next, err).want(until)
	return page
}

// allSent returns the broker's sent rows.
func (f *fixture) allSent(broker string) []txn.Sent {
	f.t.Helper()
	return f.sentPage(broker, f.now().Add(-24*time.Hour), f.now().Add(24*time.Hour))
}

func (f *fixture) wantSent(rows []txn.Sent, ids ...string) {
	f.t.Helper()

	var got []string
	for _, row := range rows {
		got = append(got, row.ID)
	}
	f.equal(got, ids)
}

func TestSentRows(t *testing.T) {
	onBoth(t, func(f *fixture) {
		start := f.now()
		at := func(minutes int) time.Time {
			return start.Add(time.Duration(minutes) * time.Minute).Truncate(time.Microsecond)
		}
		f.do(f.store.Register(f.ctx, prefix))

		tracked := f.commitTracked("tracked").Transaction
		f.commit("prompt", outbox)
		f.commit("on b", onB)
		f.commit("pending")
		f.run(f.attempt("rejected", rejected), txn.OutcomeRejected)

		// After a second claim, the message may be much older than its mark.
		doubted := f.commit("doubted")
		f.do(f.store.Defer(f.ctx, doubted.Lease, 0, ""))
		f.do(f.store.Defer(f.ctx, f.claimHalves().want("doubted")[0].Lease, 0, ""))
		f.claimHalves().want("doubted")

		f.store.MarkDelivered("prompt", at(20), false)
		f.store.MarkDelivered("on b", at(30), false)
		f.store.MarkDelivered("doubted", at(10), false)
		f.do(f.store.FlushMarks(f.ctx))

		rows := []txn.Sent{
			{ID: "tracked", UniqKey: uniqKey(1), Epoch: 1, At: tracked.DecidedAt, Earliest: tracked.DecidedAt},
			{ID: "doubted", UniqKey: uniqKey(6), Epoch: 3, At: at(10), Earliest: doubted.Transaction.DecidedAt, Confirmed: true},
			{ID: "prompt", UniqKey: uniqKey(2), Epoch: 1, At: at(20), Earliest: at(20), Confirmed: true},
		}
		for i := range rows {
			rows[i].Topic, rows[i].Queue, rows[i].HasBody = topic, routeA.Queue, true
		}
		f.equal(f.sentPage("a", at(0), at(40)), rows)
		f.wantSent(f.sentPage("a", at(10), at(20)), "doubted")
		f.wantSent(f.sentPage("", at(20), at(40)), "prompt", "on b")

		f.got(f.store.LastSent(f.ctx, "a", at(0), at(40))).want(rows[2:])
		f.got(f.store.LastSent(f.ctx, "a", at(0), at(20))).want(rows[1:2])
		f.got(f.store.LastSent(f.ctx, "b", at(0), at(20))).want([]txn.Sent{})

		// The fake ignores the number of rows, so that short schedules get checkpoints.
		f.got(f.store.BusyTopics(f.ctx, []string{"b"}, at(20), at(40), 1)).want(map[string]string{"b": topic})
		f.got(f.store.BusyTopics(f.ctx, []string{"a", "b"}, at(10), at(20), 1)).want(map[string]string{"a": topic})

		// The watermark confirms a tracked row, and Doubt makes it pending.
		f.store.MarkDelivered("tracked", time.Now(), false)
		f.do(f.store.Flush(f.ctx))
		f.equal(f.allSent("a")[0].Confirmed, true)

		f.do(f.store.MarkInDoubt(f.ctx, []string{"tracked", "prompt"}))
		f.wantSent(f.allSent("a"), "doubted", "prompt")
		f.claimHalves().wantNone()
		f.advance(leaseTime)
		f.equal(f.claimHalves().want("tracked", "pending")[0].Attempts, 2)
	})
}

func TestLostMessagesAreResentInOrder(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.commit("unordered")
		f.commit("k2", withKey("k"))
		f.commit("k1", withKey("k"))
		f.commit("parked")
		f.commit("without body")
		changed := f.attempt("changed")
		f.run(changed, txn.OutcomeCommitted)
		f.deliver("unordered", "k2", "k1", "parked", "without body", "changed")

		noticedAt := f.now()
		lost := f.allSent("a")
		lost[4].HasBody = false
		f.do(f.store.Reopen(f.ctx, changed.Message, "check-back"))
		f.deliver("changed")

		f.got(f.store.Resend(f.ctx, lost, "repair", "lost")).want(int64(4))
		f.got(f.store.Resend(f.ctx, lost, "repair", "lost")).want(int64(0))
		f.wantDelivery("k1", pendingFor("lost"))
		f.wantSent(f.allSent("a"), "without body", "changed")

		claim := f.claims(f.store.ClaimResent(f.ctx, "a", []string{"parked"})).wantOne("parked", held{3, 1, true})
		f.equal(claim.First, int64(txn.NoHalf))
		f.do(f.store.Park(f.ctx, claim.Lease, "too large"))
		f.got(f.store.ResentIDs(f.ctx, "a", noticedAt)).want([]string{"unordered", "k2", "k1"})
		f.got(f.store.ResentIDs(f.ctx, "b", noticedAt)).want([]string{})
		f.got(f.store.PendingQueues(f.ctx, "a", noticedAt)).want([]txn.PendingQueue{{Topic: topic, QueueID: 1, Lost: true}})

		// Claims follow the order of the ids, except within a key.
		f.claims(f.store.ClaimResent(f.ctx, "a", []string{"k1"})).wantNone()
		f.claims(f.store.ClaimResent(f.ctx, "b", []string{"unordered"})).wantNone()
		claimed := f.claims(f.store.ClaimResent(f.ctx, "a", []string{"k1", "k2", "unordered"})).want("k2", "k1", "unordered")
		f.claims(f.store.ClaimResent(f.ctx, "a", []string{"unordered"})).wantNone()

		// A later comparison doubts the rows, because its run may have them.
		f.do(f.store.GiveBack(f.ctx, []txn.Lease{claimed[2].Lease}, 0, ""))
		f.got(f.store.ResentIDs(f.ctx, "a", f.now())).want([]string{"unordered", "k2", "k1"})
		f.claimOutbox("a").wantOne("unordered", held{Epoch: 4, Attempts: 2, Outbox: true})
	})
}

func TestPendingQueues(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.declare()
		f.commit("never sent", outbox, inTopic("never sent"))
		f.commit("half 1", inTopic("halves"))
		f.commit("half 2", inTopic("halves"))
		f.commit("claimed", outbox)
		f.claimOutbox("a").want("claimed")
		f.commit("on b", onB, inTopic("on b"))
		f.do(f.store.Park(f.ctx, f.commit("parked", inTopic("parked")).Lease, "too large"))
		f.take("payments", f.publish("payments", "k"))

		before := f.now()
		f.commit("later", inTopic("later"))
		f.take(topic, f.publish(topic, "k"))

		f.got(f.store.PendingQueues(f.ctx, "a", before)).want([]txn.PendingQueue{
			{Topic: "halves", QueueID: 1, InDoubt: true},
			{Topic: topic, QueueID: 1, InDoubt: true},
			{Topic: "payments", QueueID: -1, InDoubt: true},
		}, anyOrder[txn.PendingQueue]())
	})
}
