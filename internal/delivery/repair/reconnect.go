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
// the end of the queue.

const (
	// reconnectTimeout is how long consumers can take to pull again. Their routes,
	// their heartbeats, and their pulls that hang are renewed every 30 s.
	reconnectTimeout = 40 * time.Second

	// maxGroupsWait also leaves the last consumer the time to report its offset.
	maxGroupsWait = reconnectTimeout + 2*reportInterval
)

// protectGroups looks at the consumer groups while the broker's messages are
// held. It also finds losses that took no delivered message of the service.
func (p *repair) protectGroups(ctx context.Context) error {
	losses, err := p.reconciler.ports.Store.LossesOf(ctx, p.known.Name, earlier(p.known.SeenAt, p.known.NoticedAt))
	if err != nil {
		return err
	}

	if p.loss.Missing == 0 && !slices.ContainsFunc(losses, p.isUnfinished) {
		if !p.known.RunChanged {
			return nil
		}
		if found, err := p.hasGroups(ctx); err != nil || !found {
			return err
		}
	}

	if err := p.awaitReports(ctx); err != nil {
		return err
	}
	cuts, err := p.findCuts(ctx, p.allPlaces())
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
	return l.Missing+int64(len(l.Cuts)) > 0 &&
		(l.NoticedAt.After(p.known.SeenAt) || l.NoticedAt.Equal(p.known.NoticedAt))
}

// hasGroups reports whether the broker knows a consumer group of any topic of
// the service.
func (p *repair) hasGroups(ctx context.Context) (bool, error) {
	firstQueues := slices.CompactFunc(p.allPlaces(), func(a, b place) bool { return a.topic == b.topic })
	groups, err := gather(ctx, firstQueues, func(ctx context.Context, q place) ([]txn.GroupOffset, error) {
		return p.reconciler.ports.Consumers.GroupOffsets(ctx, q.topic, q.Queue)
	})

	return len(groups) > 0, err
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
			p.loss.Cuts = losses[i].Cuts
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
	return len(loss.Cuts) > 0 && !slices.ContainsFunc(loss.Cuts, func(cut txn.Cut) bool { return cut.Held })
}

func (p *repair) lookAtGroups(ctx context.Context, rewinds *rewinder, cuts []*cutQueue) error {
	if hasWaited(rewinds.loss) {
		return nil
	}

	groups, err := p.survey(ctx, cuts)
	if err != nil {
		return err
	}

	rewinds.addCuts(cuts)
	if err := rewinds.follow(ctx, groups); err != nil {
		return err
	}

	if !slices.ContainsFunc(groups, rewinds.awaits) {
		rewinds.endWait(groups)
	}
	return nil
}

// awaits reports whether the hold has to wait for a group.
//
// A later rewind brings skipped messages out of order. So a queue with ordered
// messages waits for groups that are not connected. With another producer, a
// consumer can skip many messages, and a connected group may lack some of its
// consumers. So such a queue waits for the whole timeout.
func (r *rewinder) awaits(at position) bool {
	age := r.since(r.loss.NoticedAt)
	if at.cut.Refilled || age > maxGroupsWait {
		return false
	}

	if !at.isConnected() {
		return age < reconnectTimeout && (at.cut.shared || at.cut.ordered)
	}

	w := r.watched(at)
	hasJustJoined := w != nil && r.since(w.JoinedAt) < reportInterval
	return hasJustJoined || at.provesLoss() || at.cut.shared && age < reconnectTimeout
}

// endWait notes that messages will follow the cuts from now on. It names the groups
// that are still ahead and cannot be moved.
func (r *rewinder) endWait(groups []position) {
	for i := range r.loss.Cuts {
		r.loss.Cuts[i].Held = false
	}

	for _, at := range groups {
		w := r.watched(at)
		if w == nil {
			continue
		}

		isCorrected := at.Offset != nil && at.isConnected() && !at.provesLoss()
		switch {
		case isCorrected && w.Target == at.cut.Offset:
			w.ResetsLeft = 0
		case w.Refusal != "" && needsMove(w, at):
			r.leaveToOperator(at)
		}
	}
}
