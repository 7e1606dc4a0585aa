package repair

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file keeps consumer groups from skipping messages. After a loss, the
// broker reuses offsets that a group may have passed already.
//
// The broker's offset of a group is only a lower bound, because a running
// consumer can be further. So a rewind also resets a group that seems to be
// before the cut, to the offset that it has.

const (
	// reportInterval is the interval at which RocketMQ's clients send their
	// offsets to the broker.
	reportInterval = 5 * time.Second

	// reconnectTimeout is how long consumers can take to find a master at
	// another address. They ask the name servers every 30 s.
	reconnectTimeout = 45 * time.Second

	// pullTimeout is how long a client takes to repeat a pull that gets no answer.
	pullTimeout = 33 * time.Second

	// persistTimeout is how long a broker can take to write an offset to its
	// disk and to its slaves.
	persistTimeout = 15 * time.Second

	// maxPrefetch is how far a consumer pulls ahead of its offset by default.
	maxPrefetch = 2000
)

// position is a consumer group in a queue with a cut.
type position struct {
	txn.GroupOffset
	cut *cutQueue
	end int64 // of the queue, read after the group's offset
}

// offset returns the group's offset, or the cut if the offset is not known.
func (at position) offset() int64 {
	if at.Offset == nil {
		return at.cut.Offset
	}
	return *at.Offset
}

// target returns the offset for a rewind, which never moves a group forward.
func (at position) target() int64 { return min(at.offset(), at.cut.Offset) }

// provesLoss reports whether the group has read more than the queue has.
func (at position) provesLoss() bool { return at.Offset != nil && *at.Offset > at.end }

// isAhead reports whether the group's offset is from the earlier run. A
// connected group may simply have read the new messages of other producers.
func (at position) isAhead() bool {
	return at.provesLoss() || !at.Online && at.offset() > at.cut.Offset
}

// maySkip reports whether the group can miss messages without a rewind.
func (at position) maySkip(late bool) bool {
	if !late && at.isAhead() {
		return !at.cut.refills(at.offset())
	}
	if at.cut.Refilled {
		return false
	}

	// The broker has corrected the consumers that pulled during the hold. A slow
	// consumer may still work on messages that it pulled before the loss.
	behind := at.cut.Offset - at.offset()
	prefetched := at.Online && behind > 0 && behind < maxPrefetch
	passedCut := late && behind < 0

	return at.Offset == nil || prefetched || passedCut
}

func (at position) describe() txn.GroupAhead {
	return txn.GroupAhead{
		Group:  at.Group,
		Topic:  at.cut.Topic,
		Queue:  at.cut.Queue,
		Offset: at.offset(),
		Cut:    at.cut.Offset,
	}
}

func (r *Reconciler) forOperator(at position, reason string) txn.GroupAhead {
	group := at.describe()
	group.Reason = reason
	group.Command = r.ports.Consumers.RewindCommand(&at.cut.Cut, at.Group, at.target())

	return group
}

// positions returns the groups in the queues, except those that have not begun
// to read.
func (r *Reconciler) positions(ctx context.Context, cuts []*cutQueue) ([]position, error) {
	return gather(ctx, cuts, func(ctx context.Context, cut *cutQueue) ([]position, error) {
		groups, err := r.ports.Consumers.GroupOffsets(ctx, cut.Topic, cut.Queue)
		if err != nil || len(groups) == 0 {
			return nil, err
		}
		end, err := r.ports.Logs.Offset(ctx, cut.Topic, cut.Queue, time.Time{})
		if err != nil {
			return nil, err
		}

		var list []position
		for _, group := range groups {
			if group.Offset != nil || group.Broadcasting || group.Denied {
				list = append(list, position{group, cut, end})
			}
		}

		return list, nil
	})
}

// protectGroups looks at the consumer groups while the broker's messages are
// held. It also finds losses that took no delivered message of the service.
func (p *repair) protectGroups(ctx context.Context) error {
	recent, err := p.recentLosses(ctx)
	if err != nil {
		return err
	}

	lost := p.loss.Missing > 0 || slices.ContainsFunc(recent, p.isUnfinished)
	if !lost && !p.known.RunChanged {
		return nil
	}

	if !lost {
		if found, err := p.hasGroups(ctx); err != nil || !found {
			return err
		}
	}

	if err := p.awaitReports(ctx); err != nil {
		return err
	}
	cuts, groups, err := p.survey(ctx)
	if err != nil {
		return err
	}

	lost = lost || slices.ContainsFunc(groups, position.provesLoss)
	if !lost {
		return p.pinAbsent(ctx, groups)
	}

	inherit(cuts, recent)
	for p.awaitsPull(groups) {
		pause.For(ctx, groupsInterval)
		if err := errors.Join(ctx.Err(), p.comparison.checkConnections()); err != nil {
			return err
		}
		if cuts, groups, err = p.survey(ctx); err != nil {
			return err
		}
		inherit(cuts, recent)
	}

	return p.rewindAndRecord(ctx, cuts, groups)
}

// survey returns the broker's cuts, and the groups in their queues.
func (p *repair) survey(ctx context.Context) ([]*cutQueue, []position, error) {
	cuts, err := p.findCuts(ctx, p.allPlaces())
	if err != nil {
		return nil, nil, err
	}
	groups, err := p.reconciler.positions(ctx, cuts)

	return cuts, groups, err
}

// awaitsPull reports whether the hold has to wait for a consumer whose pull from
// the earlier run may still hang, as it does behind a proxy. If a second restart
// erased its reset, the consumer would read later messages of an ordered key
// before the repeated reset brings the earlier ones. Such a group looks like a
// stopped one.
func (p *repair) awaitsPull(groups []position) bool {
	since := p.known.NoticedAt
	if p.hasRestarted() {
		since = p.broker.run.Started.Add(-p.broker.ahead)
	}
	if p.comparison.now().Sub(since).Abs() >= pullTimeout {
		return false
	}

	return slices.ContainsFunc(groups, func(at position) bool {
		needsReset := at.provesLoss() && !at.cut.refills(at.offset())
		hasOrder := !slices.Contains(p.reconciler.config.Unordered, at.cut.Topic)

		return needsReset && hasOrder && p.reconciler.whyImmovable(at) == ""
	})
}

// recentLosses returns the broker's losses whose rewinds the present run may
// not know.
func (p *repair) recentLosses(ctx context.Context) ([]txn.Loss, error) {
	losses, err := p.reconciler.Losses(ctx)
	since := p.known.SeenAt.Add(-reportInterval - persistTimeout)

	return slices.DeleteFunc(losses, func(l txn.Loss) bool {
		return l.Broker != p.known.Name || l.NoticedAt.Before(since)
	}), err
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

// pinAbsent resets each group that has not reconnected to its own offset, where
// a loss could have gone unnoticed. A stopped group stays where it is, and a
// consumer that is still looking for the master continues from there.
func (p *repair) pinAbsent(ctx context.Context, groups []position) error {
	for _, at := range groups {
		uncertain := at.cut.suspect || !p.hasRestarted()
		if at.Online || !uncertain || p.reconciler.whyImmovable(at) != "" {
			continue
		}

		// No loss is known, so a refusal is no reason to alert anybody.
		if _, err := p.reconciler.ports.Consumers.Rewind(ctx, &at.cut.Cut, at.Group, at.offset()); err != nil {
			return err
		}
	}

	return nil
}

// rewindAndRecord rewinds the groups under the lease of the loss's record.
func (p *repair) rewindAndRecord(ctx context.Context, cuts []*cutQueue, groups []position) error {
	if p.loss.State == "" {
		if err := p.record(ctx); err != nil {
			return err
		}
	}

	for {
		loss, err := p.reconciler.claimLoss(ctx, &p.loss)
		if err != nil {
			return err
		}
		if loss != nil {
			p.loss = *loss
			break
		}
		pause.For(ctx, p.reconciler.timing.ProbeInterval) // another replica compares, too
	}

	rewinds := rewinder{
		reconciler: p.reconciler,
		comparison: p.comparison,
		loss:       &p.loss,
		session:    Session{p.known, p.broker.connection},
	}
	rewinds.addCuts(cuts)
	err := rewinds.run(ctx, groups)

	return errors.Join(err, p.reconciler.releaseLoss(ctx, &p.loss))
}

// whyImmovable returns why the service does not try to move a group, or "".
func (r *Reconciler) whyImmovable(at position) string {
	switch {
	case at.Broadcasting:
		return "the group is broadcasting, and a reset reaches only one of its consumers"
	case slices.Contains(r.config.NoRewind, at.cut.Topic):
		return "the topic has rewind_consumers: false"
	default:
		return at.Detail
	}
}
