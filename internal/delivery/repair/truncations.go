package repair

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file finds the offset in each queue at which a broker's new incarnation
// began, and decides whether the queue has lost messages there.

const (
	// maxTruncationAge bounds how long before its comparison a truncation can be.
	// The service sends nothing to an incarnation before the comparison, so an earlier
	// offset would only make consumers read the messages of other producers again.
	maxTruncationAge = time.Minute

	// sampleSize is the number of messages before a truncation that show whether
	// other producers write to the queue.
	sampleSize = 32

	// minOrderGap is the time between two deliveries from which on their rows
	// show which message came first in the queue.
	minOrderGap = 25 * time.Millisecond
)

// candidate is a possible truncation, as one replica's comparison sees it. During
// the comparison, its state only rises: from none to suspected to held.
type candidate struct {
	txn.Truncation
	resent []time.Time // see repair.resent
}

func (c *candidate) topicQueue() topicQueue { return topicQueue{c.Topic, c.Queue} }

func (c *candidate) isHeld() bool { return c.State == txn.TruncationHeld }

// learn records what a group's position during the hold shows about the queue.
func (c *candidate) learn(at position) {
	hasReadOthers := c.Refilled && at.offset() > c.Offset+int64(len(c.resent))
	isShared := hasReadOthers || at.end > c.Offset

	switch {
	case at.isBeyondEnd():
		c.State = txn.TruncationHeld
	case isShared && c.State == txn.TruncationNone:
		c.State = txn.TruncationSuspected
	}
	c.Refilled = !isShared && c.refills(at.offset())
}

// refills reports whether a group at the offset skips only messages that it has
// read before.
func (c *candidate) refills(offset int64) bool {
	skipped := int(offset - c.Offset)
	switch {
	case !c.Refilled || skipped > len(c.resent):
		return false
	case skipped <= 0 || skipped == len(c.resent):
		return true
	default:
		return c.resent[skipped].Sub(c.resent[skipped-1]) >= minOrderGap
	}
}

// inherit takes over what is unfinished at the last truncation of the same queue.
// The losses are sorted, newest first.
func (c *candidate) inherit(losses []txn.Loss) {
	last := findNewest(losses, c.topicQueue())
	if last == nil {
		return
	}

	if last.State == txn.TruncationHeld { // its repair has not finished
		c.State = txn.TruncationHeld
		c.Refilled = c.Refilled && last.Refilled
	}

	for _, g := range last.Watched {
		if g.State != txn.GroupStable && g.Target < c.Offset {
			c.Watched = append(c.Watched, startWatching(g.Group, min(g.TruncationOffset, c.Offset), g.Target))
		}
	}
}

// hasRestarted reports whether the incarnation started after the earlier one was
// last seen. Otherwise it is the same one, or a slave that has taken over.
func (p *repair) hasRestarted() bool {
	started := p.broker.incarnation.Started.Add(-p.broker.ahead)
	return started.After(p.known.SeenAt.Add(-clockError)) && started.Before(p.known.NoticedAt.Add(clockError))
}

// truncationTime returns a time, by the broker's clock, before which the present
// incarnation has stored no message of the service.
func (p *repair) truncationTime() time.Time {
	at := earlier(p.known.SeenAt, p.known.NoticedAt).Add(p.broker.ahead)
	if p.hasRestarted() {
		at = p.broker.incarnation.Started
	}

	return later(at, p.known.NoticedAt.Add(p.broker.ahead-maxTruncationAge))
}

// allQueues returns the broker's queues. The name servers may not list a queue
// with rows yet.
func (p *repair) allQueues() []topicQueue {
	queues := slices.AppendSeq(slices.Clone(p.own), maps.Keys(p.comparison.queues))
	slices.SortFunc(queues, topicQueue.compare)

	return slices.Compact(queues)
}

// findCandidates returns a candidate for each readable queue.
func (p *repair) findCandidates(
	ctx context.Context, queues []topicQueue, pending []txn.PendingQueue, losses []txn.Loss,
) ([]*candidate, error) {
	return gather(ctx, queues, func(ctx context.Context, queue topicQueue) ([]*candidate, error) {
		c := &candidate{
			Truncation: txn.Truncation{Topic: queue.topic, Queue: queue.Queue, Time: p.truncationTime()},
			resent:     p.resent[queue],
		}

		isShared, err := p.locate(ctx, &c.Truncation)
		switch reason := txn.ReasonOf(err); {
		case reason == txn.ReasonNoQueue && p.loss.EmptyStore: // an operator will create the topic again
		case reason == txn.ReasonNoQueue, reason == txn.ReasonWithheld:
			return nil, nil
		case err != nil:
			return nil, err
		}

		rows := pendingIn(pending, queue)
		switch {
		case p.hasLost(queue, rows):
			c.State = txn.TruncationHeld
		case isShared || rows.InDoubt:
			c.State = txn.TruncationSuspected
		}

		isUnaccounted := isShared || rows.InDoubt || p.lacking[queue] || p.loss.State == txn.LossWaiting
		c.Refilled = !isUnaccounted && !p.late
		c.inherit(losses)

		return []*candidate{c}, nil
	})
}

// hasLost reports whether the rows prove that the queue has lost messages.
func (p *repair) hasLost(queue topicQueue, pending txn.PendingQueue) bool {
	_, lacksMessages := p.lacking[queue]
	return lacksMessages || pending.Lost || p.loss.EmptyStore
}

// pendingIn sums up the entries that cover the queue.
func pendingIn(all []txn.PendingQueue, queue topicQueue) (sum txn.PendingQueue) {
	for _, entry := range all {
		inQueue := entry.Topic == queue.topic && (entry.QueueID < 0 || entry.QueueID == queue.ID)
		if entry.Topic == "" || inQueue {
			sum.InDoubt = sum.InDoubt || entry.InDoubt
			sum.Lost = sum.Lost || entry.Lost
		}
	}

	return sum
}

// locate sets the offset of a truncation from its time. It reports whether the
// queue is shared: it gets messages that the repair neither holds nor resends.
func (p *repair) locate(ctx context.Context, t *txn.Truncation) (isShared bool, err error) {
	logs := p.reconciler.ports.Logs
	offset, err := logs.Offset(ctx, t.Topic, t.Queue, t.Time)
	if err != nil {
		return false, err
	}
	end, err := logs.Offset(ctx, t.Topic, t.Queue, time.Time{})
	if err != nil {
		return false, err
	}

	t.Offset = offset
	err = logs.Read(ctx, t.Topic, t.Queue, max(offset-sampleSize, 0), min(offset+1, end), func(m txn.Queued) {
		isShared = isShared || !m.Own

		// A damaged queue answers a search by time with 0.
		if m.Offset == offset && m.At.Before(t.Time.Add(-clockError)) {
			t.Offset = end
		}
	})

	return isShared || end > t.Offset, err
}

// addTruncations stores the candidates in the loss, unless their state is none or
// suspected. It merges what other replicas have stored about the same queues.
func addTruncations(loss *txn.Loss, candidates []*candidate) {
	for _, c := range candidates {
		counts := c.State != txn.TruncationNone && c.State != txn.TruncationSuspected

		i := indexOfQueue(loss.Truncations, c.topicQueue())
		if i < 0 {
			if counts {
				loss.Truncations = append(loss.Truncations, c.Truncation)
			}
			continue
		}

		stored := &loss.Truncations[i]
		stored.Refilled = stored.Refilled && c.Refilled
		if counts && isSuspected(*stored) {
			stored.State = c.State
		}
	}
}

// addSuspects stores the suspected candidates in a loss that has none yet.
func addSuspects(loss *txn.Loss, candidates []*candidate) {
	for _, c := range candidates {
		if isSuspected(c.Truncation) {
			loss.Truncations = append(loss.Truncations, c.Truncation)
		}
	}
}

// findProven returns the truncation of a queue, or nil if there is none, or if it
// is only suspected.
func findProven(truncations []txn.Truncation, queue topicQueue) *txn.Truncation {
	if i := indexOfQueue(truncations, queue); i >= 0 && !isSuspected(truncations[i]) {
		return &truncations[i]
	}
	return nil
}

// findNewest is findProven for several losses, which are sorted, newest first.
func findNewest(losses []txn.Loss, queue topicQueue) *txn.Truncation {
	for i := range losses {
		if t := findProven(losses[i].Truncations, queue); t != nil {
			return t
		}
	}
	return nil
}

func isSuspected(t txn.Truncation) bool { return t.State == txn.TruncationSuspected }

func indexOfQueue(truncations []txn.Truncation, queue topicQueue) int {
	return slices.IndexFunc(truncations, func(t txn.Truncation) bool { return queue == topicQueue{t.Topic, t.Queue} })
}
