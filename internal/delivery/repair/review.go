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

// Review compares the unreadable queues of a loss again, and rewinds consumer
// groups that have reconnected late. It returns the changed loss, or nil if
// another replica does the work.
func (r *Reconciler) Review(ctx context.Context, due *txn.Loss, session Session) (*txn.Loss, error) {
	return r.withLoss(ctx, due, session, func(rewinds *rewinder) error {
		return errors.Join(rewinds.retryUnreadable(ctx), rewinds.watchGroups(ctx))
	})
}

// withLoss runs work under the lease of a loss, and returns the changed loss. It
// returns nil if the loss is not due.
func (r *Reconciler) withLoss(
	ctx context.Context, due *txn.Loss, session Session, work func(*rewinder) error,
) (*txn.Loss, error) {
	c, err := r.begin(ctx)
	if err != nil {
		return nil, err
	}
	loss, err := r.ports.Store.ClaimLoss(ctx, due.Broker, due.NoticedAt, 2*r.timing.Lease())
	if loss == nil {
		return nil, err
	}

	err = work(&rewinder{reconciler: r, comparison: c, loss: loss, session: session})

	return loss, errors.Join(err, r.releaseLoss(ctx, loss))
}

// releaseLoss ignores a cancellation, so that no group is rewound twice.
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

// retryUnreadable repeats the comparison if a queue has become readable. It adds
// the cuts of such queues to the loss.
func (r *rewinder) retryUnreadable(ctx context.Context) error {
	loss := r.loss
	worthRetry := func(q txn.UnreadableQueue) bool { return r.reconciler.isWorthRetry(ctx, q) }
	if !slices.ContainsFunc(loss.Unreadable, worthRetry) {
		return nil
	}

	known, err := r.reconciler.knownAt(ctx, loss)
	if err != nil {
		return err
	}
	p, err := r.reconciler.beginRepair(ctx, known)
	if err != nil {
		return err
	}
	p.late = true

	if err := p.findLost(ctx); err != nil {
		return err
	}
	lacksCuts := loss.Missing > 0 && len(loss.Truncations) == 0 && isAmong(loss.Unreadable, place{})
	loss.Missing += p.loss.Missing

	if loss.Missing > 0 {
		retried := slices.DeleteFunc(p.allPlaces(), func(q place) bool { return !isAmong(loss.Unreadable, q) })
		unsettled, err := r.reconciler.ports.Store.PendingQueues(ctx, loss.Broker, loss.NoticedAt)
		if err != nil {
			return err
		}
		cuts, err := p.findCuts(ctx, retried, unsettled)
		if err != nil {
			return err
		}
		losses, err := r.reconciler.ports.Store.LossesOf(ctx, loss.Broker, loss.NoticedAt)
		if err != nil {
			return err
		}

		inherit(cuts, losses)
		for _, cut := range cuts {
			cut.Unproven = lacksCuts && !cut.lost
		}
		r.addCuts(cuts)
	}
	loss.Unreadable = p.loss.Unreadable

	return nil
}

// knownAt returns the broker as the replicas knew it when they noticed the loss.
func (r *Reconciler) knownAt(ctx context.Context, loss *txn.Loss) (txn.KnownBroker, error) {
	known := txn.KnownBroker{Name: loss.Broker, NoticedAt: loss.NoticedAt, SeenAt: loss.SeenAt, IncarnationChanged: true}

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

func isAmong(unreadable []txn.UnreadableQueue, queue place) bool {
	return slices.ContainsFunc(unreadable, func(q txn.UnreadableQueue) bool {
		return q.Topic == "" || queue == place{q.Topic, q.Queue}
	})
}

// watchGroups follows the groups, and drops the cuts that need no further look.
func (r *rewinder) watchGroups(ctx context.Context) error {
	cuts, err := r.openCuts(ctx)
	if err != nil {
		return err
	}
	groups, err := r.reconciler.positions(ctx, cuts)
	if err != nil {
		return err
	}
	if err := r.follow(ctx, groups); err != nil {
		return err
	}

	// A broker can have lost a young group, which then appears with its consumers.
	if !r.awaitsTopics() && r.since(r.loss.NoticedAt) > maxGroupsWait+settleTime {
		isDone := func(cut txn.Truncation) bool { return len(cut.Watched) == 0 || r.isTooLate() }
		r.loss.Truncations = slices.DeleteFunc(r.loss.Truncations, isDone)
	}

	return nil
}

// openCuts brings the cuts of the loss up to date, and returns them.
func (r *rewinder) openCuts(ctx context.Context) ([]*cutQueue, error) {
	loss := r.loss
	if r.awaitsTopics() {
		places, err := r.comparison.placesOn(ctx, loss.Broker)
		if err != nil {
			return nil, err
		}
		for _, p := range places {
			r.addCuts([]*cutQueue{{Truncation: txn.Truncation{Topic: p.topic, Queue: p.Queue, Time: loss.SeenAt}, lost: true}})
		}
	}

	// A newer cut of a queue has taken its groups over.
	others, err := r.reconciler.ports.Store.LossesOf(ctx, loss.Broker, loss.NoticedAt)
	if err != nil {
		return nil, err
	}
	newer := slices.DeleteFunc(others, func(l txn.Loss) bool { return !l.NoticedAt.After(loss.NoticedAt) })
	loss.Truncations = slices.DeleteFunc(loss.Truncations, func(cut txn.Truncation) bool {
		return cut.Suspected || newestCut(newer, &cut) != nil
	})

	cuts := make([]*cutQueue, len(loss.Truncations))
	for i := range loss.Truncations {
		cut := &loss.Truncations[i]
		if cut.Held { // the repair has given up, so new messages came first
			cut.Held = false
			cut.Refilled = false
		}
		cuts[i] = &cutQueue{Truncation: *cut}
	}

	return cuts, nil
}
