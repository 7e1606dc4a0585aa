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
// reset, which repeats the whole backlog that has followed the truncation.

const (
	// reconnectTimeout is how long consumers can take to pull again. Their routes,
	// their heartbeats, and their pulls that hang are renewed every 30 s.
	reconnectTimeout = 40 * time.Second

	// settleTimeout is the time that the last consumer gets to become quiet.
	settleTimeout = 20 * time.Second

	maxGroupsWait = reconnectTimeout + settleTimeout

	// maxLateWait leaves each replica a minute for the resends, because a repair that
	// runs out of time does not keep their order.
	maxLateWait = maxRepairTime - time.Minute
)

// protectGroups checks the consumer groups while the broker's messages are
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
	pending, err := p.reconciler.ports.Store.PendingQueues(ctx, p.known.Name, p.known.NoticedAt)
	if err != nil {
		return err
	}
	queues, err := p.suspects(ctx, losses, pending)
	if err != nil {
		return err
	}
	candidates, err := p.findCandidates(ctx, queues, pending, losses)
	if err != nil {
		return err
	}

	if _, err := p.survey(ctx, candidates); err != nil {
		return err
	}
	if !slices.ContainsFunc(candidates, (*candidate).isHeld) {
		return nil
	}

	return p.awaitGroups(ctx, candidates)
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

// survey returns the groups in the queues, and records what their offsets show
// about the candidates.
func (p *repair) survey(ctx context.Context, candidates []*candidate) ([]position, error) {
	groups, err := p.reconciler.positions(ctx, candidates)
	for _, at := range groups {
		at.truncation.learn(at)
	}

	return groups, errors.Join(err, p.comparison.checkConnections())
}

// awaitGroups moves groups back until the hold can end. Several replicas can do so
// at once, because each pass has the lease of the loss.
func (p *repair) awaitGroups(ctx context.Context, candidates []*candidate) error {
	if p.loss.State == "" {
		if err := p.record(ctx); err != nil {
			return err
		}
	}

	session := Session{p.known, p.broker.connection}
	pass := func(m *mover) error { return p.checkDuringHold(ctx, m, candidates) }
	for {
		// Another replica may have given up. New messages follow the truncations then,
		// and Review takes the groups over.
		known, err := p.reconciler.ports.Store.TouchIncarnation(ctx, p.known.Name, p.known.Incarnation, time.Now())
		if err != nil {
			return err
		}
		if !known.Comparing {
			return nil
		}

		if _, err := p.reconciler.withLoss(ctx, &p.loss, session, pass); err != nil {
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
	waits := func(t txn.Truncation) bool { return t.State == txn.TruncationHeld || isSuspected(t) }
	return len(loss.Truncations) > 0 && !slices.ContainsFunc(loss.Truncations, waits)
}

// checkDuringHold is one pass over the groups. It ends the wait if no group needs it.
func (p *repair) checkDuringHold(ctx context.Context, m *mover, candidates []*candidate) error {
	if hasWaited(m.loss) {
		return nil
	}

	// The other topics wait for the first truncations, so those are stored before
	// any move.
	if len(m.loss.Truncations) == 0 {
		addTruncations(m.loss, candidates)
		addSuspects(m.loss, candidates)
		return nil
	}

	groups, err := p.survey(ctx, candidates)
	if err != nil {
		return err
	}
	addTruncations(m.loss, candidates)

	if err := m.findHiddenPulls(ctx, groups); err != nil {
		return err
	}
	if err := m.findTakenResets(ctx, groups); err != nil {
		return err
	}
	if err := m.checkGroups(ctx, groups); err != nil {
		return err
	}

	if p.firstCheckAt.IsZero() {
		p.firstCheckAt = time.Now()
	}
	if p.isWaitOver(m) || !slices.ContainsFunc(groups, m.awaits) {
		m.endWait(ctx, groups)
	}
	return nil
}

// isWaitOver reports whether the wait for the groups has reached its limit. After a
// slow comparison or a replica's death, the first check is late. The consumers that
// it finds still get the time to become quiet.
func (p *repair) isWaitOver(m *mover) bool {
	age := m.since(m.loss.NoticedAt)
	return age > maxLateWait || age > maxGroupsWait && time.Since(p.firstCheckAt) > settleTimeout
}

// awaits reports whether the hold has to wait for a group.
//
// The broker does not say whether a group lacks some of its consumers, so the hold
// lasts for the whole timeout. Only a refilled queue needs no more than one consumer,
// because an old position is right again there.
func (m *mover) awaits(at position) bool {
	age := m.since(m.loss.NoticedAt)

	switch {
	case !m.isRunning(at):
		return age < reconnectTimeout
	case age < reconnectTimeout && (!at.truncation.Refilled || !at.isConnected()):
		return true
	case at.isBeyondEnd():
		return true
	default:
		s := m.load(at)
		return s != nil && !m.isQuiet(s)
	}
}

// isQuiet reports whether the group's consumers have had the time to show an old
// position.
func (m *mover) isQuiet(s *groupStep) bool {
	if s.at.truncation.Refilled {
		return m.since(s.group.QuietSince) >= reportInterval
	}
	return m.since(s.group.QuietSince) >= quietTime
}

// endWait records that messages will follow the truncations from now on.
func (m *mover) endWait(ctx context.Context, groups []position) {
	m.loss.Truncations = slices.DeleteFunc(m.loss.Truncations, isSuspected)
	for i := range m.loss.Truncations {
		if t := &m.loss.Truncations[i]; t.State == txn.TruncationHeld {
			t.State = txn.TruncationReleased
		}
	}

	for _, at := range groups {
		if s := m.load(at); s != nil {
			s.seen.quiet = m.isQuiet(s)
			m.advance(s, eventHoldEnded)
			m.save(ctx, s)
		}
	}
}
