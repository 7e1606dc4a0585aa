package repair

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file keeps the hold while consumers reconnect. A consumer that pulls during
// the hold skips no message of the service, because the broker moves it back to
// the end of the queue. That costs no repeats. A consumer that comes later needs a
// reset, which repeats the whole backlog that has followed the cut.

const (
	// reconnectTimeout is how long consumers can take to pull again. Their routes,
	// their heartbeats, and their pulls that hang are renewed every 30 s.
	reconnectTimeout = 40 * time.Second

	// quietTime is how long an old position can stay unseen. rocketmq-client-go keeps
	// its position for 10 s after the broker has corrected it. The broker has saved the
	// group's offset after that time, too.
	quietTime = 2*reportInterval + groupsInterval

	// maxGroupsWait also leaves the last consumer the time to become quiet.
	maxGroupsWait = time.Minute
)

// protectGroups looks at the consumer groups while the broker's messages are
// held. It also finds losses that took no delivered message of the service.
func (p *repair) protectGroups(ctx context.Context) error {
	losses, err := p.reconciler.ports.Store.LossesOf(ctx, p.known.Name, earlier(p.known.SeenAt, p.known.NoticedAt))
	if err != nil {
		return err
	}

	if p.loss.Missing == 0 && !slices.ContainsFunc(losses, p.isUnfinished) {
		if !p.known.IncarnationChanged {
			return nil
		}
		if found, err := p.hasGroups(ctx); err != nil || !found {
			return err
		}
	}

	if err := p.awaitReports(ctx); err != nil {
		return err
	}
	unsettled, err := p.reconciler.ports.Store.PendingQueues(ctx, p.known.Name, p.known.NoticedAt)
	if err != nil {
		return err
	}
	places, err := p.suspects(ctx, losses, unsettled)
	if err != nil {
		return err
	}
	cuts, err := p.findCuts(ctx, places, unsettled)
	if err != nil {
		return err
	}
	inherit(cuts, losses)

	if _, err := p.survey(ctx, cuts); err != nil {
		return err
	}
	if !slices.ContainsFunc(cuts, func(cut *cutQueue) bool { return cut.lost }) {
		return nil
	}

	return p.awaitGroups(ctx, cuts)
}

// isUnfinished reports whether the hold for a loss has not ended yet. After an
// interrupted repair, a comparison does not find the pending rows again.
func (p *repair) isUnfinished(l txn.Loss) bool {
	return l.Missing+int64(len(l.Truncations)) > 0 &&
		(l.NoticedAt.After(p.known.SeenAt) || l.NoticedAt.Equal(p.known.NoticedAt))
}

// awaitReports gives running consumers the time to pull or to report their
// offsets. The comparison has used a part of that time already.
func (p *repair) awaitReports(ctx context.Context) error {
	elapsed := max(p.comparison.now().Sub(p.known.NoticedAt), 0)
	pause.For(ctx, reportInterval-elapsed)

	return ctx.Err()
}

// survey returns the groups in the queues, and notes what their offsets show
// about the cuts.
func (p *repair) survey(ctx context.Context, cuts []*cutQueue) ([]position, error) {
	groups, err := p.reconciler.positions(ctx, cuts)
	for _, at := range groups {
		at.cut.learn(at)
	}

	return groups, errors.Join(err, p.comparison.checkConnections())
}

// awaitGroups moves groups back until the hold can end. Several replicas can take
// turns, because each look has the lease of the loss.
func (p *repair) awaitGroups(ctx context.Context, cuts []*cutQueue) error {
	if p.loss.State == "" {
		if err := p.record(ctx); err != nil {
			return err
		}
	}

	session := Session{p.known, p.broker.connection}
	look := func(rewinds *rewinder) error { return p.lookAtGroups(ctx, rewinds, cuts) }
	for {
		if _, err := p.reconciler.withLoss(ctx, &p.loss, session, look); err != nil {
			return err
		}

		losses, err := p.reconciler.ports.Store.LossesOf(ctx, p.known.Name, p.known.NoticedAt)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(losses, func(l txn.Loss) bool { return l.NoticedAt.Equal(p.known.NoticedAt) })
		if i >= 0 && hasWaited(&losses[i]) {
			// The counts stay, so that each replica reports only the messages that it has found.
			p.loss.Truncations = losses[i].Truncations
			p.loss.Rewound = losses[i].Rewound
			p.loss.Groups = losses[i].Groups
			return nil
		}

		pause.For(ctx, p.reconciler.timing.ProbeInterval)
		if err := errors.Join(ctx.Err(), p.comparison.checkConnections()); err != nil {
			return err
		}
	}
}

// hasWaited reports whether a replica has ended the wait for the groups.
func hasWaited(loss *txn.Loss) bool {
	return len(loss.Truncations) > 0 && !slices.ContainsFunc(loss.Truncations, func(cut txn.Truncation) bool { return cut.Held })
}

func (p *repair) lookAtGroups(ctx context.Context, rewinds *rewinder, cuts []*cutQueue) error {
	if hasWaited(rewinds.loss) {
		return nil
	}

	// The other topics wait for the first cuts, so those are stored before any move.
	if len(rewinds.loss.Truncations) == 0 {
		rewinds.addCuts(cuts)
		rewinds.addSuspects(cuts)
		return nil
	}

	groups, err := p.survey(ctx, cuts)
	if err != nil {
		return err
	}

	rewinds.addCuts(cuts)
	if err := rewinds.findHidden(ctx, groups); err != nil {
		return err
	}
	if err := rewinds.noteTakenResets(ctx, groups); err != nil {
		return err
	}
	if err := rewinds.follow(ctx, groups); err != nil {
		return err
	}

	if !slices.ContainsFunc(groups, rewinds.awaits) {
		rewinds.endWait(ctx, groups)
	}
	return nil
}

// awaits reports whether the hold has to wait for a group.
//
// The broker does not say whether a group lacks some of its consumers, so the hold
// lasts for the whole timeout. Only a refilled queue needs no more than one consumer,
// because an old position is right again there.
func (r *rewinder) awaits(at position) bool {
	age := r.since(r.loss.NoticedAt)

	switch {
	case age > maxGroupsWait:
		return false
	case !r.isRunning(at):
		return age < reconnectTimeout
	case age < reconnectTimeout && (!at.cut.Refilled || !at.isConnected()):
		return true
	default:
		return at.provesLoss() || !r.isQuiet(at)
	}
}

// isQuiet reports whether the group's consumers have had the time to show an old
// position.
func (r *rewinder) isQuiet(at position) bool {
	w := r.watched(at)

	switch {
	case w == nil:
		return true
	case at.cut.Refilled:
		return r.since(w.DisturbedAt) >= reportInterval
	default:
		return r.since(w.DisturbedAt) >= quietTime
	}
}

// endWait notes that messages will follow the cuts from now on. It names the groups
// that are still ahead and cannot be moved.
func (r *rewinder) endWait(ctx context.Context, groups []position) {
	r.loss.Truncations = slices.DeleteFunc(r.loss.Truncations, isSuspected)
	for i := range r.loss.Truncations {
		r.loss.Truncations[i].Held = false
	}

	for _, at := range groups {
		w := r.watched(at)
		if w == nil {
			continue
		}

		switch {
		case at.isConnected() && w.Refusal == "" && !r.isQuiet(at):
			// The hold has reached its limit, and an old position may still be unseen.
			w.ResetsLeft = resetsFor(at, false)
		case r.isCorrected(w, at):
			w.ResetsLeft = 0
			w.Settled = r.isQuiet(at)
			w.PassedAt = r.comparison.now()
			w.PassedTo = w.TruncationOffset
		case w.Refusal != "" && needsMove(w, at):
			r.leaveToOperator(ctx, at)
		}
	}
}

// isCorrected reports whether the group runs, and needs no move to read the messages
// that will follow the cut.
func (r *rewinder) isCorrected(w *txn.WatchedGroup, at position) bool {
	switch {
	case at.Offset == nil || at.provesLoss():
		return false
	case at.isConnected():
		return w.Target == at.cut.Offset || w.ResetsLeft == 0
	default:
		// While a reset waits, the broker keeps the offset at the target.
		return r.isHidden(w) && w.ResetsLeft == 0 && (w.ResetTaken || at.offset() > w.Target)
	}
}
