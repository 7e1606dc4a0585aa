package repair

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file spares a repair the comparison of a burst that ended long ago.
//
// A surviving message vouches only for rows that are a margin older, because
// messages can reach the log in another order than their rows suggest. So no
// message vouches for the end of a burst. The watch therefore stores a checkpoint
// after busy times: a half message that it rolls back at once. If the next
// incarnation has the checkpoint, it has all messages that were stored before the
// checkpoint.
//
// Checkpoints only save work, so each replica keeps its own in memory.

const (
	// checkpointWindow is the span of deliveries that decides about a checkpoint. It
	// lasts several heartbeats, because rows can be delivered seconds after their
	// creation.
	checkpointWindow = 3 * heartbeatInterval
	// minCheckpointRows is the number of deliveries in that span that are worth a
	// checkpoint.
	minCheckpointRows = 1000
	// maxListingWait is how long a repair waits for the name servers to list a broker.
	maxListingWait = 5 * time.Second
)

// checkpoint is a half message in a broker's log.
type checkpoint struct {
	half   txn.Half
	topic  string
	at     time.Time // before it was sent
	sentAt time.Time // the same moment by this process's clock
}

// checkpoints has the newest checkpoint of each broker. The zero value is ready.
type checkpoints struct {
	mu       sync.Mutex
	byBroker map[string]checkpoint
}

func (s *checkpoints) get(broker string) (checkpoint, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	newest, ok := s.byBroker[broker]
	return newest, ok
}

func (s *checkpoints) put(broker string, newest checkpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.byBroker == nil {
		s.byBroker = make(map[string]checkpoint)
	}
	s.byBroker[broker] = newest
}

// storeCheckpoints stores a checkpoint wherever it would vouch for many recent
// deliveries.
func (w *Watch) storeCheckpoints(ctx context.Context) {
	began := time.Now()

	now, topics, err := w.findBusy(ctx)
	if err != nil {
		w.log.DebugContext(ctx, "failed to look for brokers whose logs need a checkpoint", "error", err)
		return
	}

	w.forEachBroker(ctx, func(ctx context.Context, broker string, b *watchedBroker) error {
		c := checkpoint{topic: topics[broker], at: now, sentAt: began}
		if err := w.storeCheckpoint(ctx, broker, b, c); err != nil {
			w.log.DebugContext(ctx, "failed to store a checkpoint at a broker", "broker", broker, "error", err)
		}
		return nil
	})
}

// findBusy returns the database's time, and a topic of each busy broker.
func (w *Watch) findBusy(ctx context.Context) (now time.Time, topics map[string]string, err error) {
	ctx, cancel := context.WithTimeout(ctx, min(w.timing.LeaseUpdateTimeout, w.timing.CallTimeout))
	defer cancel()

	now, err = w.store.Now(ctx)
	if err != nil {
		return now, nil, err
	}

	until := now.Add(-w.reconciler.margin())
	topics, err = w.store.BusyTopics(ctx, w.connections.Brokers(), until.Add(-checkpointWindow), until, minCheckpointRows)
	return now, topics, err
}

// storeCheckpoint sends the half message of a checkpoint, unless the checkpoint
// has no topic.
func (w *Watch) storeCheckpoint(ctx context.Context, broker string, b *watchedBroker, c checkpoint) (err error) {
	connection := w.connections.Connection(broker)
	if c.topic == "" || w.holds.HoldsBroker(broker) || b.checkpointRefusedOn.Load() == connection {
		return nil
	}

	c.half, err = w.logs.SendHalf(ctx, txn.Message{
		Topic:   c.topic,
		Queue:   txn.Queue{Broker: broker},
		Kind:    txn.ProbeKind,
		UniqKey: w.logs.NewUniqKey(),
		Body:    []byte("{}"),
	})
	if err != nil {
		// A broker may refuse all half messages, and retries would open its breaker.
		failure, ok := errors.AsType[*txn.SendError](err)
		if ok && failure.Answer != "" && failure.Reason != txn.ReasonBusy {
			b.checkpointRefusedOn.Store(connection)
		}
		return err
	}
	w.courier.RollBack(ctx, c.half)

	// After a reconnect, the checkpoint may follow a loss that is not repaired yet.
	if w.holds.InOrder(txn.Group{Broker: broker}, c.sentAt) {
		w.reconciler.checkpoints.put(broker, c)
	}

	return nil
}

// awaitListing waits until the name servers list a broker with a checkpoint,
// because findCheckpoint needs that. A starting broker accepts connections before
// it registers.
func (r *Reconciler) awaitListing(ctx context.Context, broker string) {
	newest, ok := r.checkpoints.get(broker)
	if !ok {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, maxListingWait)
	defer cancel()

	for {
		queues, err := r.ports.Logs.AllQueues(ctx, newest.topic) // the repair reports a lasting error
		isListed := slices.ContainsFunc(queues, func(q txn.Queue) bool { return q.Broker == broker })
		if err != nil || isListed || !pause.For(ctx, r.timing.PollInterval) {
			return
		}
	}
}

// findCheckpoint returns the time of the newest checkpoint, or zero unless the
// present incarnation is known to have that checkpoint.
func (p *repair) findCheckpoint(ctx context.Context) time.Time {
	newest, ok := p.reconciler.checkpoints.get(p.known.Name)
	if !ok || p.late { // a late repair could find a checkpoint from after the loss
		return time.Time{}
	}

	// While the name servers do not list the broker, only rows name its queues.
	if !slices.ContainsFunc(p.own, func(q topicQueue) bool { return q.topic == newest.topic }) {
		return time.Time{}
	}

	// Only the index identifies the checkpoint, because offsets are reused.
	reach, err := p.reconciler.ports.Logs.Reach(ctx, newest.half)
	if err != nil || reach != txn.ReachIndex {
		return time.Time{}
	}

	// The two times differ if the database's clock was set since.
	at := earlier(newest.at, p.comparison.now().Add(-time.Since(newest.sentAt)))

	// SeenAt is set back when replicas have used two masters at once, and a checkpoint
	// says nothing about the other master.
	return earlier(at, p.comparison.survivorsBefore)
}
