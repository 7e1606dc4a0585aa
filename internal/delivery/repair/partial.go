package repair

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file lets the topics that have lost nothing go on, while the repair waits
// for the consumers of the others. A loss gets its first truncations when all
// queues are compared, so each replica learns from the truncations which topics
// have to wait.

// partialHold has the topics that wait during one comparison.
type partialHold struct {
	noticedAt time.Time
	topics    []string // sorted; empty: all
}

func (h partialHold) equal(other partialHold) bool {
	return h.noticedAt.Equal(other.noticedAt) && slices.Equal(h.topics, other.topics)
}

// comparedBrokers returns the connected brokers whose messages wait for a
// comparison. The caller holds the mutex.
func (w *Watch) comparedBrokers() []*watchedBroker {
	var list []*watchedBroker
	for name, b := range w.brokers {
		if b.reason != "" && b.connection != 0 && b.connection == w.connections.Connection(name) {
			list = append(list, b)
		}
	}

	return list
}

// releaseIntactTopics brings the hold of a broker up to date with the losses. It
// runs beside the broker's steps, because one step lasts as long as the repair.
func (w *Watch) releaseIntactTopics(ctx context.Context, b *watchedBroker) error {
	w.mu.RLock()
	incarnation := b.incarnation
	connection := b.connection
	losses := w.losses
	isPartial := len(b.partial.topics) > 0
	w.mu.RUnlock()

	known, err := w.store.TouchIncarnation(ctx, b.name, incarnation, time.Now())
	if err != nil || known.Incarnation == incarnation && !known.Comparing { // the next step ends the hold
		return err
	}

	var next partialHold
	if known.Incarnation == incarnation {
		next = holdFor(known, losses)
	}
	if !isPartial && len(next.topics) > 0 {
		if err := w.store.FlushMarks(ctx); err != nil { // see endHold
			return err
		}
	}

	w.applyPartial(b, connection, next)
	return nil
}

// holdFor returns the topics that have to wait for the present comparison.
func holdFor(known txn.KnownBroker, losses []txn.Loss) partialHold {
	i := slices.IndexFunc(losses, func(l txn.Loss) bool {
		return l.Broker == known.Name && l.NoticedAt.Equal(known.NoticedAt)
	})

	// The comparison for a loss that waits has stopped early.
	if i < 0 || losses[i].State == txn.LossWaiting {
		return partialHold{}
	}

	topics := make([]string, len(losses[i].Truncations))
	for n, truncation := range losses[i].Truncations {
		topics[n] = truncation.Topic
	}
	slices.Sort(topics)

	return partialHold{noticedAt: known.NoticedAt, topics: slices.Compact(topics)}
}

// applyPartial changes the hold, unless a step has replaced it meanwhile.
func (w *Watch) applyPartial(b *watchedBroker, connection uint64, next partialHold) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if b.released || b.connection != connection {
		return
	}
	if len(next.topics) > 0 {
		b.partialUntil = time.Now().Add(w.timing.ProbeInterval)
	}

	switch {
	case next.equal(b.partial):
	case len(next.topics) == 0:
		w.holds.Hold(b.name, connection)
	default:
		w.holds.Release(b.name, connection, next.topics...)
		w.wake()
	}
	b.partial = next
}
