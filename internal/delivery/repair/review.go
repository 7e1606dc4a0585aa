package repair

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file has the work on a loss that remains after the hold has ended.

// The pauses between two reviews of a loss.
const (
	groupsInterval = 2 * time.Second
	retryInterval  = 10 * time.Second
)

// GiveUp records that a comparison has failed, so that Review retries it after
// the hold.
func (r *Reconciler) GiveUp(ctx context.Context, known txn.KnownBroker, reason string) (txn.Loss, error) {
	loss := newLoss(known)
	loss.State = txn.LossRepairing
	loss.Unreadable = []txn.UnreadableQueue{{Reason: reason}}

	return loss, r.ports.Store.RecordLoss(ctx, &loss)
}

// Review compares the unreadable queues of a loss again, and moves consumer
// groups that have reconnected late. It returns the changed loss, or nil if
// another replica does the work.
func (r *Reconciler) Review(ctx context.Context, due *txn.Loss, session Session) (*txn.Loss, error) {
	return r.withLoss(ctx, due, session, func(m *mover) error {
		return errors.Join(m.retryUnreadable(ctx), m.watchGroups(ctx))
	})
}

// withLoss runs work under the lease of a loss, and returns the changed loss. It
// returns nil if the loss is not due.
func (r *Reconciler) withLoss(
	ctx context.Context, due *txn.Loss, session Session, work func(*mover) error,
) (*txn.Loss, error) {
	c, err := r.begin(ctx)
	if err != nil {
		return nil, err
	}

	// A cancelled claim may still commit, and nobody would release its lease.
	loss, err := r.ports.Store.ClaimLoss(context.WithoutCancel(ctx), due.Broker, due.NoticedAt, 2*r.timing.Lease())
	if loss == nil {
		return nil, err
	}

	err = work(&mover{reconciler: r, comparison: c, loss: loss, session: session})

	return loss, errors.Join(err, r.releaseLoss(ctx, loss))
}

// releaseLoss ignores a cancellation, so that no group is moved twice.
func (r *Reconciler) releaseLoss(ctx context.Context, loss *txn.Loss) error {
	interval := retryInterval
	switch {
	case slices.ContainsFunc(loss.Truncations, hasPins): // an old pull can slip through between two resets
		interval = 0
	case len(loss.Truncations) > 0:
		interval = groupsInterval
	}

	return r.ports.Store.ReleaseLoss(context.WithoutCancel(ctx), loss, interval)
}

func hasPins(t txn.Truncation) bool {
	return slices.ContainsFunc(t.Watched, func(g txn.WatchedGroup) bool {
		return g.State == txn.GroupPinned && len(g.Consumers) > 0
	})
}

// retryUnreadable repeats the comparison if a queue has become readable. It adds
// the truncations of such queues to the loss.
func (m *mover) retryUnreadable(ctx context.Context) error {
	loss := m.loss
	worthRetry := func(q txn.UnreadableQueue) bool { return m.reconciler.isWorthRetry(ctx, q) }
	if !slices.ContainsFunc(loss.Unreadable, worthRetry) {
		return nil
	}

	known, err := m.reconciler.knownAt(ctx, loss)
	if err != nil {
		return err
	}
	p, err := m.reconciler.beginRepair(ctx, known)
	if err != nil {
		return err
	}
	p.late = true

	if err := p.findLost(ctx); err != nil {
		return err
	}

	// A failed repair may have resent messages without recording their queues.
	lacksQueues := loss.Missing > 0 && len(loss.Truncations) == 0 && isAmong(loss.Unreadable, topicQueue{})
	loss.Missing += p.loss.Missing

	if loss.Missing > 0 {
		if err := p.addLateTruncations(ctx, loss, lacksQueues); err != nil {
			return err
		}
	}
	loss.Unreadable = p.loss.Unreadable

	return nil
}

// addLateTruncations stores the truncations of the queues that were unreadable.
// With lacksQueues, any of them may have lost messages.
func (p *repair) addLateTruncations(ctx context.Context, loss *txn.Loss, lacksQueues bool) error {
	store := p.reconciler.ports.Store
	pending, err := store.PendingQueues(ctx, loss.Broker, loss.NoticedAt)
	if err != nil {
		return err
	}
	losses, err := store.LossesOf(ctx, loss.Broker, loss.NoticedAt)
	if err != nil {
		return err
	}

	retried := slices.DeleteFunc(p.allQueues(), func(q topicQueue) bool { return !isAmong(loss.Unreadable, q) })
	candidates, err := p.findCandidates(ctx, retried, pending, losses)
	if err != nil {
		return err
	}

	for _, c := range candidates {
		switch {
		case c.isHeld(): // the loss is proven, but the hold has ended
			c.State = txn.TruncationReleased
		case lacksQueues:
			c.State = txn.TruncationUnproven
		}
	}
	addTruncations(loss, candidates)

	return nil
}

// knownAt returns the broker as the replicas knew it when they noticed the loss.
func (r *Reconciler) knownAt(ctx context.Context, loss *txn.Loss) (txn.KnownBroker, error) {
	known := txn.KnownBroker{
		Name:               loss.Broker,
		NoticedAt:          loss.NoticedAt,
		SeenAt:             loss.SeenAt,
		IncarnationChanged: true,
	}

	others, err := r.ports.Store.LossesOf(ctx, loss.Broker, time.Time{})
	for i := range others {
		other := &others[i]
		leftToOperator := other.State == txn.LossWaiting || other.State == txn.LossHandled
		if leftToOperator {
			known.KnownSince = later(known.KnownSince, other.NoticedAt)
		}
	}

	return known, err
}

func (r *Reconciler) isWorthRetry(ctx context.Context, q txn.UnreadableQueue) bool {
	if q.Topic == "" {
		return true
	}

	_, err := r.ports.Logs.Offset(ctx, q.Topic, q.Queue, time.Now())
	return txn.ReasonOf(err) != txn.ReasonWithheld
}

func isAmong(unreadable []txn.UnreadableQueue, queue topicQueue) bool {
	return slices.ContainsFunc(unreadable, func(q txn.UnreadableQueue) bool {
		return q.Topic == "" || queue == topicQueue{q.Topic, q.Queue}
	})
}

// watchGroups checks the groups, and drops the truncations that need no further
// check.
func (m *mover) watchGroups(ctx context.Context) error {
	truncations, err := m.openTruncations(ctx)
	if err != nil {
		return err
	}
	groups, err := m.reconciler.positions(ctx, truncations)
	if err != nil {
		return err
	}

	m.releaseHeld(ctx, groups)
	if err := m.checkGroups(ctx, groups); err != nil {
		return err
	}

	// A broker can have lost a young group, which then appears with its consumers.
	if !m.awaitsTopics() && m.since(m.loss.NoticedAt) > maxGroupsWait+readOnTime {
		isDone := func(t txn.Truncation) bool { return len(t.Watched) == 0 || m.isTooLate() }
		m.loss.Truncations = slices.DeleteFunc(m.loss.Truncations, isDone)
	}

	return nil
}

// openTruncations brings the truncations of the loss up to date, and returns them.
func (m *mover) openTruncations(ctx context.Context) ([]*candidate, error) {
	loss := m.loss
	if m.awaitsTopics() {
		queues, err := m.comparison.queuesOn(ctx, loss.Broker)
		if err != nil {
			return nil, err
		}
		for _, q := range queues {
			t := txn.Truncation{Topic: q.topic, Queue: q.Queue, Time: loss.SeenAt, State: txn.TruncationReleased}
			addTruncations(loss, []*candidate{{Truncation: t}})
		}
	}

	// A newer truncation of a queue has taken its groups over.
	others, err := m.reconciler.ports.Store.LossesOf(ctx, loss.Broker, loss.NoticedAt)
	if err != nil {
		return nil, err
	}
	newer := slices.DeleteFunc(others, func(l txn.Loss) bool { return !l.NoticedAt.After(loss.NoticedAt) })
	loss.Truncations = slices.DeleteFunc(loss.Truncations, func(t txn.Truncation) bool {
		return isSuspected(t) || findNewest(newer, topicQueue{t.Topic, t.Queue}) != nil
	})

	open := make([]*candidate, len(loss.Truncations))
	for i := range loss.Truncations {
		open[i] = &candidate{Truncation: loss.Truncations[i]}
	}

	return open, nil
}

// releaseHeld ends the wait of a repair that has given up, so that new messages came first.
func (m *mover) releaseHeld(ctx context.Context, groups []position) {
	for i := range m.loss.Truncations {
		if t := &m.loss.Truncations[i]; t.State == txn.TruncationHeld {
			t.State = txn.TruncationReleased
			t.Refilled = false
		}
	}

	for _, at := range groups {
		if s := m.load(at); s != nil && at.truncation.isHeld() { // the candidate still has the old state
			m.advance(s, eventHoldFailed)
			m.save(ctx, s)
		}
	}
}
