package repair

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file finds the place in each queue at which a broker's new run began.

const (
	// maxCutAge bounds how long before its comparison a cut can be. The service
	// sends nothing to a run before the comparison, so an earlier cut would only
	// make consumers read the messages of other producers again.
	maxCutAge = time.Minute

	// sampleSize is the number of messages before a cut that show whether other
	// producers write to the queue.
	sampleSize = 32

	// minOrderGap is the time between two deliveries from which on their rows
	// show which message came first in the queue.
	minOrderGap = 25 * time.Millisecond
)

// cutQueue is a cut, with the facts that only its comparison knows.
type cutQueue struct {
	txn.Truncation

	lost    bool        // a row or a group's offset proves that the queue has lost messages
	shared  bool        // the queue gets messages that the repair neither holds nor resends
	inDoubt bool        // the queue may have lost unconfirmed messages
	resent  []time.Time // see repair.resent
}

// learn notes what a group's position during the hold shows about the queue.
func (c *cutQueue) learn(at position) {
	if at.provesLoss() {
		c.lost = true
	}

	hasReadOthers := c.Refilled && at.offset() > c.Offset+int64(len(c.resent))
	if hasReadOthers || at.end > c.Offset {
		c.shared = true
	}
	c.Refilled = !c.shared && c.refills(at.offset())
}

// refills reports whether a group at the offset skips only messages that it has
// read before.
func (c *cutQueue) refills(offset int64) bool {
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

// hasRestarted reports whether the run started after the earlier one was last
// seen. Otherwise it is the same run, or a slave that has taken over.
func (p *repair) hasRestarted() bool {
	started := p.broker.run.Started.Add(-p.broker.ahead)
	return started.After(p.known.SeenAt.Add(-clockError)) && started.Before(p.known.NoticedAt.Add(clockError))
}

// cutTime returns a time, by the broker's clock, before which the present run
// has stored no message of the service.
func (p *repair) cutTime() time.Time {
	at := earlier(p.known.SeenAt, p.known.NoticedAt).Add(p.broker.ahead)
	if p.hasRestarted() {
		at = p.broker.run.Started
	}

	return later(at, p.known.NoticedAt.Add(p.broker.ahead-maxCutAge))
}

// allPlaces returns the broker's queues. The name servers may not list a queue
// with rows yet.
func (p *repair) allPlaces() []place {
	places := slices.AppendSeq(slices.Clone(p.own), maps.Keys(p.comparison.queues))
	slices.SortFunc(places, place.compare)

	return slices.Compact(places)
}

// findCuts returns the cuts of the readable queues among the places.
func (p *repair) findCuts(ctx context.Context, places []place, unsettled []txn.PendingQueue) ([]*cutQueue, error) {
	return gather(ctx, places, func(ctx context.Context, queue place) ([]*cutQueue, error) {
		cut := &cutQueue{
			Truncation: txn.Truncation{Topic: queue.topic, Queue: queue.Queue, Time: p.cutTime(), Held: !p.late},
			resent:     p.resent[queue],
		}

		shared, err := p.locate(ctx, &cut.Truncation)
		switch reason := txn.ReasonOf(err); {
		case reason == txn.ReasonNoQueue && p.loss.EmptyStore: // an operator will create the topic again
		case reason == txn.ReasonNoQueue, reason == txn.ReasonWithheld:
			return nil, nil
		case err != nil:
			return nil, err
		}

		pending := unsettledIn(unsettled, queue)
		isWaiting := p.loss.State == txn.LossWaiting
		unaccounted := shared || p.lacking[queue] || isWaiting || pending.InDoubt

		cut.lost = p.hasLost(queue, pending)
		cut.shared = shared
		cut.inDoubt = pending.InDoubt
		cut.Refilled = !unaccounted && !p.late

		return []*cutQueue{cut}, nil
	})
}

// hasLost reports whether the rows prove that the queue has lost messages.
func (p *repair) hasLost(queue place, pending txn.PendingQueue) bool {
	_, lacksMessages := p.lacking[queue]
	return lacksMessages || pending.Lost || p.loss.EmptyStore
}

// unsettledIn sums up the entries that cover the queue.
func unsettledIn(all []txn.PendingQueue, queue place) (sum txn.PendingQueue) {
	for _, u := range all {
		inQueue := u.Topic == queue.topic && (u.QueueID < 0 || u.QueueID == queue.ID)
		if u.Topic == "" || inQueue {
			sum.InDoubt = sum.InDoubt || u.InDoubt
			sum.Lost = sum.Lost || u.Lost
		}
	}

	return sum
}

// locate sets the offset of the cut from its time. It reports whether the queue
// gets messages that the repair neither holds nor resends.
func (p *repair) locate(ctx context.Context, cut *txn.Truncation) (shared bool, err error) {
	logs := p.reconciler.ports.Logs
	offset, err := logs.Offset(ctx, cut.Topic, cut.Queue, cut.Time)
	if err != nil {
		return false, err
	}
	end, err := logs.Offset(ctx, cut.Topic, cut.Queue, time.Time{})
	if err != nil {
		return false, err
	}

	cut.Offset = offset
	err = logs.Read(ctx, cut.Topic, cut.Queue, max(offset-sampleSize, 0), min(offset+1, end), func(m txn.Queued) {
		shared = shared || !m.Own

		// A damaged queue answers a search by time with 0.
		if m.Offset == offset && m.At.Before(cut.Time.Add(-clockError)) {
			cut.Offset = end
		}
	})

	return shared || end > cut.Offset, err
}

// provenCut returns the cut of the same queue among the cuts, or nil if there is
// none, or if its loss is only suspected.
func provenCut(cuts []txn.Truncation, of *txn.Truncation) *txn.Truncation {
	if i := indexOf(cuts, of.Topic, of.Queue); i >= 0 && !cuts[i].Suspected {
		return &cuts[i]
	}
	return nil
}

func isSuspected(cut txn.Truncation) bool { return cut.Suspected }

func indexOf(cuts []txn.Truncation, topic string, q txn.Queue) int {
	return slices.IndexFunc(cuts, func(c txn.Truncation) bool { return c.Topic == topic && c.Queue == q })
}
