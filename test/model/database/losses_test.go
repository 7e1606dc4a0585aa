package database_test

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// recordIncarnation connects to an incarnation of broker "a", which may be unseen for an hour.
func (f *fixture) recordIncarnation(incarnation string) result {
	f.t.Helper()
	return f.got(f.store.RecordIncarnation(f.ctx, "a", incarnation, time.Hour, time.Time{}))
}

// known reads what is known of broker "a", and changes nothing.
func (f *fixture) known() txn.KnownBroker {
	f.t.Helper()

	b, err := f.store.TouchIncarnation(f.ctx, "a", "no such incarnation", time.Now())
	f.do(err)
	return b
}

// incarnation has the fields of a known broker that are no times.
type incarnation struct {
	ID                 string
	Comparing, Changed bool
}

func (f *fixture) wantRun(want incarnation) {
	f.t.Helper()

	b := f.known()
	f.equal(incarnation{b.Incarnation, b.Comparing, b.IncarnationChanged}, want)
}

func (f *fixture) endComparison(state txn.LossState) {
	f.t.Helper()
	f.do(f.store.EndComparison(f.ctx, txn.Loss{Broker: "a", NoticedAt: f.known().NoticedAt, State: state}))
}

func TestRunsOfABroker(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.equal(f.known(), txn.KnownBroker{})

		// The first incarnation has nothing to be compared with.
		f.recordIncarnation("1").want(true)
		f.recordIncarnation("1").want(false)
		f.wantRun(incarnation{ID: "1"})
		first := f.known()
		f.equal(first.NoticedAt, first.KnownSince)
		f.equal(f.now().Sub(first.KnownSince), leaseTime, inHours)

		// An incarnation that was unseen may have been a slave. TouchIncarnation returns the earlier time.
		f.advance(50 * time.Minute)
		seenAt := f.known().SeenAt
		b, err := f.store.TouchIncarnation(f.ctx, "a", "1", time.Now())
		f.got(b.SeenAt, err).want(seenAt)
		f.advance(50 * time.Minute)
		f.recordIncarnation("1").want(false)
		f.advance(50 * time.Minute)
		f.recordIncarnation("1").want(true)
		f.recordIncarnation("1").want(false)
		f.wantRun(incarnation{ID: "1", Comparing: true})

		// Only the end of the latest comparison counts.
		earlier := f.known()
		f.recordIncarnation("2").want(true)
		f.do(f.store.EndComparison(f.ctx, txn.Loss{Broker: "a", NoticedAt: earlier.NoticedAt}))
		f.wantRun(incarnation{ID: "2", Comparing: true, Changed: true})
		_, err = f.store.TouchIncarnation(f.ctx, "a", "2", time.Now())
		f.got(f.known().SeenAt, err).want(earlier.SeenAt)

		f.endComparison(txn.LossRepairing)
		f.wantRun(incarnation{ID: "2", Changed: true})
		b = f.known()
		f.equal([]time.Time{b.SeenAt, b.KnownSince}, []time.Time{b.NoticedAt, earlier.KnownSince})

		// A process that has used another incarnation since the comparison asks for a new one.
		f.advance(10 * time.Minute)
		f.got(f.store.RecordIncarnation(f.ctx, "a", "2", time.Hour, time.Now().Add(-time.Hour))).want(false)
		f.got(f.store.RecordIncarnation(f.ctx, "a", "2", time.Hour, time.Now())).want(true)

		// The deliveries before a loss that waits are left to the operator.
		f.endComparison(txn.LossWaiting)
		b = f.known()
		f.equal(b.KnownSince, b.SeenAt)

		// Runs without an id cannot be told apart.
		f.recordIncarnation("").want(true)
		f.recordIncarnation("").want(true)
	})
}

func TestComparisonRefusesOlderConfirmations(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.declare()
		f.recordIncarnation("1").want(true)
		f.commit("on a")
		f.commit("on b", onB)
		published := f.publish(topic, "k")
		batch := f.take(topic, published)

		f.advance(time.Hour)
		f.recordIncarnation("2").want(true)

		f.store.MarkDelivered("on a", time.Now().Add(-time.Minute), false)
		f.store.MarkDelivered("on b", time.Now().Add(-time.Minute), false)
		f.do(f.store.FlushMarks(f.ctx))
		f.wantDelivery("on a", pending)
		f.wantDelivery("on b", delivered)

		f.deliver("on a")
		f.wantDelivery("on a", delivered)

		f.finish(topic, batch)
		f.claimKeys("k").wantOne(published, held{Epoch: 2, Attempts: 2, Outbox: true})
	})
}

// newLoss returns a loss of three messages that is being repaired.
func newLoss(broker string, noticedAt time.Time) txn.Loss {
	return txn.Loss{
		Broker: broker, State: txn.LossRepairing, NoticedAt: noticedAt, SeenAt: noticedAt.Add(-time.Minute),
		From: noticedAt.Add(-5 * time.Second), Until: noticedAt.Add(-3 * time.Second), Missing: 3, WithoutBody: 1,
	}
}

var (
	unreadable  = []txn.UnreadableQueue{{Topic: topic, Queue: routeA.Queue, Reason: "denied"}}
	groups      = []txn.GroupAhead{{Group: "billing", Topic: topic, Queue: routeA.Queue, Offset: 9, TruncationOffset: 6}}
	truncations = []txn.Truncation{{
		Topic: topic, Queue: routeA.Queue, Offset: 6, State: txn.TruncationReleased,
		Watched: []txn.WatchedGroup{{Group: "billing", State: txn.GroupStable}},
	}}
)

func TestLossesAreRecorded(t *testing.T) {
	onBoth(t, func(f *fixture) {
		now := f.now()
		older, newer, onB := newLoss("a", now.Add(-time.Hour)), newLoss("a", now), newLoss("b", now.Add(-time.Minute))
		older.Unreadable = unreadable
		onB.State = txn.LossWaiting
		nothing := txn.Loss{Broker: "c", State: txn.LossRepairing, NoticedAt: now}
		for _, l := range []txn.Loss{newer, older, onB, nothing} {
			f.do(f.store.RecordLoss(f.ctx, &l))
		}

		// A second comparison finds the messages without a body again. It adds
		// nothing to a loss that waits, and stores no groups or truncations.
		for _, l := range []txn.Loss{older, onB} {
			again := newLoss(l.Broker, l.NoticedAt)
			again.From = l.From.Add(-time.Second)
			again.Until = l.Until.Add(time.Second)
			again.Groups = groups
			again.Truncations = truncations
			f.do(f.store.RecordLoss(f.ctx, &again))
		}

		for _, l := range []*txn.Loss{&older, &onB} {
			l.From = l.NoticedAt.Add(-6 * time.Second)
			l.Until = l.NoticedAt.Add(-2 * time.Second)
		}
		older.Missing = 5
		older.ReviewDue = true
		f.got(f.store.Losses(f.ctx)).want([]txn.Loss{newer, onB, older})
		f.got(f.store.LossesOf(f.ctx, "a", now)).want([]txn.Loss{newer})

		f.do(f.store.EndRepairs(f.ctx))
		older.State = txn.LossUnchecked
		f.got(f.store.OpenLosses(f.ctx)).want([]txn.Loss{onB, older})
	})
}

func TestLifeOfALoss(t *testing.T) {
	onBoth(t, func(f *fixture) {
		wantState := func(want txn.LossState) {
			f.t.Helper()

			f.do(f.store.EndRepairs(f.ctx))
			all, err := f.store.Losses(f.ctx)
			f.got(all[0].State, err).want(want)
		}

		f.commit("1")
		f.commit("parked")
		f.deliver("1", "parked")
		f.recordIncarnation("1").want(true)
		f.recordIncarnation("2").want(true)
		loss := newLoss("a", f.known().NoticedAt)
		f.got(f.store.ClaimLoss(f.ctx, "a", loss.NoticedAt, time.Minute)).want((*txn.Loss)(nil))

		// The repair lasts while the comparison does, or a resent message waits.
		f.do(f.store.RecordLoss(f.ctx, &loss))
		wantState(txn.LossRepairing)
		f.got(f.store.Resend(f.ctx, f.allSent("a"), "repair", "lost")).want(int64(2))
		f.endComparison(txn.LossRepairing)
		wantState(txn.LossRepairing)

		// One process at a time reviews a loss. The store takes a longer lease
		// than a minute for a clock that was set back.
		loss.ReviewDue = true
		f.got(f.store.ClaimLoss(f.ctx, "a", loss.NoticedAt, time.Minute)).want(&loss)
		f.got(f.store.ClaimLoss(f.ctx, "a", loss.NoticedAt, time.Minute)).want((*txn.Loss)(nil))

		loss.Groups, loss.Rewound, loss.Truncations = groups, groups, truncations
		f.do(f.store.ReleaseLoss(f.ctx, &loss, time.Minute))
		resting := loss
		resting.ReviewDue = false
		f.got(f.store.LossesOf(f.ctx, "a", f.now())).want([]txn.Loss{resting})
		resting.Rewound = nil
		f.got(f.store.OpenLosses(f.ctx)).want([]txn.Loss{resting})
		f.advance(time.Minute)
		f.got(f.store.OpenLosses(f.ctx)).want([]txn.Loss{loss})

		// A parked message does not prolong the repair.
		f.do(f.store.Park(f.ctx, f.claimOutbox("a").want("1", "parked")[1].Lease, "too large"))
		f.deliver("1")
		wantState(txn.LossGroupsAhead)

		// From then on, each review says what is left to do.
		loss.Groups, loss.Truncations, loss.Unreadable = nil, nil, unreadable
		f.do(f.store.ReleaseLoss(f.ctx, &loss, 0))
		wantState(txn.LossUnchecked)
		loss.Unreadable = nil
		f.do(f.store.ReleaseLoss(f.ctx, &loss, 0))
		wantState(txn.LossRepaired)
		f.got(f.store.OpenLosses(f.ctx)).want([]txn.Loss{})

		// A rewind that fails is no error of its audit.
		rewinds := 0
		f.do(f.store.AuditRewind(f.ctx, "billing", "lost", func() bool { rewinds++; return false }))
		f.equal(rewinds, 1)
	})
}
