package database_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
)

func TestTrackedRows(t *testing.T) {
	onBoth(t, func(f *fixture) {
		other := f.otherProcess()
		f.do(f.store.Register(f.ctx, prefix))

		// Other processes learn of a delivery from the watermark.
		f.commitTracked("visible")
		f.got(f.store.Pending(f.ctx)).want(txn.Pending{Count: 1}, inHours)
		f.store.MarkDelivered("visible", time.Now(), false)
		f.wantDelivery("visible", delivered)
		other.wantDelivery("visible", pending)
		f.do(f.store.Flush(f.ctx))
		other.wantDelivery("visible", delivered)
		f.got(f.store.Pending(f.ctx)).want(txn.Pending{})

		// Ordered rows are explicit, and so are outbox rows without a lease.
		for id, option := range map[string]option{"ordered": withKey("k"), "outbox": outbox} {
			a := f.attempt(id, option)
			a.CreatedAt = f.store.Begin()
			f.equal(f.run(a, txn.OutcomeCommitted).Leased, false)
			f.store.EndAttempt(a.CreatedAt, true)
			f.deliver(id)
		}

		f.store.EndAttempt(f.commitTracked("handed over").Transaction.CreatedAt, true)
		f.commitTracked("checked back")
		f.commitTracked("buffered", buffered)
		f.claimOne("checked back", 5).wantNone()

		// Ending or renewing the first lease makes a row explicit. Only Defer says
		// that the message may have been sent.
		f.do(f.store.Defer(f.ctx, f.commitTracked("deferred").Lease, 0, ""))
		f.claimHalves().wantOne("deferred", held{Epoch: 2, Attempts: 2})
		f.do(f.store.GiveBack(f.ctx, []txn.Lease{f.commitTracked("given back", buffered).Lease}, 0, ""))
		f.claimOutbox("a").wantOne("given back", held{Epoch: 2, Attempts: 1, Outbox: true})
		f.got(f.store.Release(f.ctx, f.commitTracked("released").Lease)).want(true)
		f.claimOutbox("a").wantOne("released", held{Epoch: 2, Attempts: 1, Outbox: true})
		f.wantRenewal(f.commitTracked("renewed").Lease, true)
		f.deliver("deferred", "given back", "released")

		// A handover leaves the first lease running.
		f.claimHalves().wantNone()
		f.advance(leaseTime)
		claimed := f.claimHalves().want("handed over", "renewed")
		f.equal([]int{claimed[0].Attempts, claimed[1].Attempts}, []int{2, 1})

		// Of all claims, only that of a check-back takes a tracked row.
		f.claimOutbox("a").wantNone()
		f.claimOne("checked back", 5).wantOne("checked back", held{Epoch: 2, Attempts: 1})

		f.got(other.store.Adopt(f.ctx)).want(int64(1))
		f.claimOutbox("a").wantOne("buffered", held{Epoch: 2, Attempts: 2, Outbox: true})
	})
}

func TestWatermarks(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.got(f.watermarks.Last(f.ctx, prefix)).want(time.Time{})
		f.got(f.watermarks.OwnHalf(f.ctx, prefix, "1", uniqKey(1))).want(false)
		f.got(f.watermarks.UnderWay(f.ctx, prefix, time.Now())).want(false)

		f.do(f.store.Register(f.ctx, prefix))
		f.got(f.watermarks.OwnHalf(f.ctx, prefix, "1", uniqKey(1))).want(true)

		began := make(map[string]time.Time)
		for _, id := range []string{"visible", "exception", "passed", "handed over", "open", "lost", "last"} {
			began[id] = f.commitTracked(id).Transaction.CreatedAt
		}

		// From here on the test writes the process's watermarks.
		ceiling := began["last"].Add(time.Hour)
		first := watermarks.Watermark{
			VisibleBefore: began["visible"], PassedBefore: began["visible"], EndedBefore: began["visible"],
			Ceiling: ceiling,
		}
		f.do(f.watermarks.Write(f.ctx, prefix, first))

		second := watermarks.Watermark{
			VisibleBefore: began["exception"], Exceptions: []time.Time{began["exception"]},
			PassedBefore: began["open"], EndedBefore: began["exception"], HandOver: []string{"handed over"},
			Ceiling: ceiling.Add(time.Second), After: []time.Time{ceiling},
		}
		f.do(f.watermarks.Write(f.ctx, prefix, second))

		// A late first watermark lowers nothing, and a watermark whose predecessor
		// is missing is refused.
		f.do(f.watermarks.Write(f.ctx, prefix, first))
		err := f.watermarks.Write(f.ctx, prefix, watermarks.Watermark{
			VisibleBefore: ceiling, PassedBefore: ceiling, EndedBefore: ceiling,
			Ceiling: ceiling.Add(time.Minute), After: []time.Time{ceiling},
		})
		f.equal(err, watermarks.ErrLost, cmpopts.EquateErrors())

		f.got(f.watermarks.Last(f.ctx, prefix)).want(began["exception"])
		for id, want := range map[string]delivery{
			"visible": delivered, "exception": pending, "passed": delivered, "handed over": pending, "open": pending,
		} {
			f.wantDelivery(id, want)
		}

		// No fence is put on an attempt that may be under way.
		f.got(f.watermarks.UnderWay(f.ctx, prefix, began["visible"])).want(false)
		f.got(f.watermarks.UnderWay(f.ctx, prefix, began["exception"])).want(true)
		other := f.otherProcess()
		running := f.attempt("running")
		running.Half.StoredAt = began["last"]
		other.decide(running, txn.ResolutionUndecided)

		f.got(f.watermarks.HandOverSince(f.ctx, prefix, began["lost"], began["last"])).want(int64(1))
		f.got(f.watermarks.HandOverSince(f.ctx, prefix, began["lost"], began["last"])).want(int64(0))
		f.got(f.watermarks.Silent(f.ctx)).want([]string{})
		f.got(f.watermarks.Adopt(f.ctx, prefix)).want(int64(0))

		// The process falls silent.
		f.advance(leaseTime)
		other.decide(running, txn.ResolutionRollback)
		f.got(f.watermarks.Silent(f.ctx)).want([]string{prefix})
		f.do(f.watermarks.Forget(f.ctx, "another process"))
		f.claimHalves().want("handed over", "lost")
		f.got(f.watermarks.Adopt(f.ctx, prefix)).want(int64(3))
		f.claimHalves().want("exception", "open", "last")

		// For ten leases, others expect late commits of the process.
		other.deliver("handed over", "lost", "exception", "open", "last")
		f.got(f.store.Idle(f.ctx)).want(false)
		f.advance(10 * leaseTime)
		f.got(f.store.Idle(f.ctx)).want(true)
	})
}
