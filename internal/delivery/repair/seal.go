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
// message vouches for the end of a burst. The watch therefore stores a seal
// after busy times: a half message that it rolls back at once. If the next run
// has the seal, it has all messages that were stored before the seal.
//
// Seals only save work, so each replica keeps its own in memory.

const (
	// sealWindow is the span of deliveries that decides about a seal. It lasts
	// several heartbeats, because rows can be delivered seconds after their
	// creation.
	sealWindow = 3 * heartbeatInterval
	// minSealedRows is the number of deliveries in that span that are worth a seal.
	minSealedRows = 1000
	// maxListingWait is how long a repair waits for the name servers to list a broker.
	maxListingWait = 5 * time.Second
)

// seal is a half message in a broker's log.
type seal struct {
	half   txn.Half
	topic  string
	at     time.Time // before it was sent
	sentAt time.Time // the same moment by this process's clock
}

// seals has the newest seal of each broker. The zero value is ready.
type seals struct {
	mu       sync.Mutex
	byBroker map[string]seal
}

func (s *seals) get(broker string) (seal, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	newest, ok := s.byBroker[broker]
	return newest, ok
}

func (s *seals) put(broker string, newest seal) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.byBroker == nil {
		s.byBroker = make(map[string]seal)
	}
	s.byBroker[broker] = newest
}

// sealLogs stores a seal wherever it would vouch for many recent deliveries.
func (w *Watch) sealLogs(ctx context.Context) {
	began := time.Now()

	now, topics, err := w.findBusy(ctx)
	if err != nil {
		w.log.DebugContext(ctx, "failed to look for brokers whose logs need a seal", "error", err)
		return
	}

	w.forEachBroker(ctx, func(ctx context.Context, broker string, b *watchedBroker) error {
		if err := w.sealLog(ctx, broker, b, seal{topic: topics[broker], at: now, sentAt: began}); err != nil {
			w.log.DebugContext(ctx, "failed to seal the log of a broker", "broker", broker, "error", err)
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
	topics, err = w.store.BusyTopics(ctx, w.logs.Brokers(), until.Add(-sealWindow), until, minSealedRows)
	return now, topics, err
}

// sealLog sends the half message of a seal, unless the seal has no topic.
func (w *Watch) sealLog(ctx context.Context, broker string, b *watchedBroker, s seal) (err error) {
	connection := w.logs.Connection(broker)
	if s.topic == "" || w.holds.HoldsBroker(broker) || b.sealRefusedOn.Load() == connection {
		return nil
	}

	s.half, err = w.logs.SendHalf(ctx, txn.Message{
		Topic:   s.topic,
		Queue:   txn.Queue{Broker: broker},
		Kind:    txn.ProbeKind,
		UniqKey: w.logs.NewUniqKey(),
		Body:    []byte("{}"),
	})
	if err != nil {
		// A broker may refuse all half messages, and retries would open its breaker.
		failure, ok := errors.AsType[*txn.SendError](err)
		if ok && failure.Answer != "" && failure.Reason != txn.ReasonBusy {
			b.sealRefusedOn.Store(connection)
		}
		return err
	}
	w.courier.RollBack(ctx, s.half)

	// After a reconnect, the seal may follow a loss that is not repaired yet.
	if w.holds.InOrder(txn.Group{Broker: broker}, s.sentAt) {
		w.reconciler.seals.put(broker, s)
	}

	return nil
}

// awaitListing waits until the name servers list a broker with a seal, because findSeal
// needs that. A starting broker accepts connections before it registers.
func (r *Reconciler) awaitListing(ctx context.Context, broker string) {
	newest, ok := r.seals.get(broker)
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

// findSeal returns the time of the newest seal, or zero unless the present run
// is known to have that seal.
func (p *repair) findSeal(ctx context.Context) time.Time {
	newest, ok := p.reconciler.seals.get(p.known.Name)
	if !ok || p.late { // a late repair could find a seal from after the loss
		return time.Time{}
	}

	// While the name servers do not list the broker, only rows name its queues.
	if !slices.ContainsFunc(p.own, func(q place) bool { return q.topic == newest.topic }) {
		return time.Time{}
	}

	// Only the index identifies the seal, because offsets are reused.
	reach, err := p.reconciler.ports.Logs.Reach(ctx, newest.half)
	if err != nil || reach != txn.ReachIndex {
		return time.Time{}
	}

	// The two times differ if the database's clock was set since.
	at := earlier(newest.at, p.comparison.now().Add(-time.Since(newest.sentAt)))

	// SeenAt is set back when replicas have used two masters at once, and a seal
	// says nothing about the other master.
	return earlier(at, p.comparison.witnessBefore)
}
