package repair

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/util/quota"
)

const (
	// heartbeatInterval is the interval at which a replica stores that a broker still
	// answers, and reads the losses.
	heartbeatInterval = 10 * time.Second
	// maxUnseen is how long an incarnation may be without any replica and still count
	// as compared. Replicas that disagree about a broker's incarnation wait as long for
	// their name servers to agree.
	maxUnseen = 3 * heartbeatInterval

	// maxStartTime limits how long the first look at a broker delays readiness.
	maxStartTime = 30 * time.Second

	warnInterval = 30 * time.Second
)

// Watch is the worker that notices when a broker may have lost the end of its
// log, and has the loss repaired. Its groups are brokers.
//
// Each new connection may lead to another incarnation of the broker. The replica that
// stores that incarnation first compares the recent deliveries with the queues, and
// resends the lost messages. Until that is done, all replicas hold their other
// messages, because those would take offsets that consumers have passed. Topics
// that have lost nothing go on earlier. A nil Watch does nothing.
type Watch struct {
	connections Connections
	logs        Logs  // nil behind a proxy
	proxy       Proxy // nil with name servers
	receipts    ReceiptStore

	store     Store
	evidence  Evidence
	scheduler *worker.Scheduler
	memory    *quota.Pool
	courier   *courier.Courier
	holds     *courier.Holds
	wake      func()
	timing    txn.Timing
	log       *slog.Logger

	reconciler  *Reconciler
	lost        metrics.Counters
	copies      metrics.Counter
	waiting     *prometheus.GaugeVec
	unchecked   *prometheus.GaugeVec
	groupsAhead *prometheus.GaugeVec
	warnings    rate.Sometimes
	createdAt   time.Time

	mu           sync.RWMutex
	brokers      map[string]*watchedBroker
	losses       []txn.Loss // the open ones
	lossesReadAt time.Time  // when losses was read
}

// watchedBroker is the state of one broker. Only its steps write it, and they
// lock the mutex for the fields that others read.
type watchedBroker struct {
	name       string
	connection uint64 // the last one whose incarnation was stored
	released   bool   // messages may use that connection
	reason     string // why they wait

	incarnation string
	answeredAt  time.Time // when the incarnation was last connected
	storedAt    time.Time // the last value of answeredAt that the database has
	compareAt   time.Time // from when on this replica compares, if nobody else has done it

	recordFailed bool      // RecordIncarnation has failed, so the others may wait for this replica to compare
	reconnected  bool      // this replica has had another connection before
	failingSince time.Time // of the tries to compare; zero: the last one has not failed

	// The mutex guards these fields, which releaseIntactTopics writes outside of the steps.
	partial      partialHold // zero: all topics wait, or none
	partialUntil time.Time   // no message has passed a partial hold later

	// Behind a proxy.
	receipts  txn.Receipts // taken, and not stored yet
	readAt    time.Time    // when the receipts of all replicas were last read
	stretchAt time.Time    // the NoticedAt of the resend that compareAt is for

	checkpointRefusedOn atomic.Uint64 // a connection; storeCheckpoint writes it outside of the steps
}

// IsStarting reports whether messages wait only because the watch has not looked
// at any of the connected brokers yet.
func (w *Watch) IsStarting() bool {
	if w == nil || time.Since(w.createdAt) > maxStartTime {
		return false
	}
	if !slices.ContainsFunc(w.connections.Brokers(), func(name string) bool { return w.connections.Connection(name) != 0 }) {
		return false
	}

	w.mu.RLock()
	defer w.mu.RUnlock()

	for _, b := range w.brokers {
		if b.released || b.reason != "" || b.reconnected {
			return false
		}
	}

	return true
}

// hold makes the broker's messages wait. The connection 0 makes the next step
// store the broker's incarnation again.
func (w *Watch) hold(b *watchedBroker, connection uint64, reason string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	b.connection = connection
	b.released = false
	b.reason = reason
	b.partial = partialHold{}
	w.holds.Hold(b.name, connection)
}

func (w *Watch) stateOf(broker string) *watchedBroker {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.brokers[broker] == nil {
		w.brokers[broker] = &watchedBroker{name: broker}
		// So that alerts see the first increase.
		for _, result := range []txn.Verdict{txn.VerdictResent, txn.VerdictWithoutBody} {
			w.lost.WithLabelValues(broker, string(result))
		}
	}

	return w.brokers[broker]
}

func (w *Watch) withLock(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()

	do()
}

// Step brings the state of one broker up to date. It asks nobody while the
// connection lasts and nothing is due.
func (w *Watch) Step(ctx context.Context, g txn.Group) (more bool) {
	b := w.stateOf(g.Broker)
	err := w.follow(ctx, g.Broker, b)

	// Nothing could be sent to a silent broker, so its failures do not count.
	if err == nil || !w.courier.Health().State(g.Broker).Answers() {
		b.failingSince = time.Time{}
	} else if b.failingSince.IsZero() {
		b.failingSince = time.Now()
	}

	if err != nil && ctx.Err() == nil {
		if !b.released && b.reason == "" && w.proxy != nil {
			w.warnings.Do(func() {
				w.log.WarnContext(ctx, "failed to share the broker's receipts, so its messages wait; retrying",
					"broker", g.Broker, "error", err)
			})
		}
		if !b.released && b.reason != "" {
			reason := comparingReason
			if w.proxy != nil {
				reason = resendingReason
			}
			w.withLock(func() { b.reason = reason + "; the last try has failed: " + txn.FailureReason(err) })
			w.warnings.Do(func() {
				w.log.WarnContext(ctx, "failed to compare recent deliveries with the broker's queues; retrying",
					"broker", g.Broker, "error", err)
			})
		}
		w.log.DebugContext(ctx, "failed to check a broker for lost messages", "broker", g.Broker, "error", err)
	}

	return false
}

// comparingReason also follows a clean restart, so it must not suggest a loss.
const comparingReason = "the service checks the broker's queues after each restart or reconnection; " +
	"new messages wait until this routine check ends, usually after a few seconds"

// follow stores the incarnation of a new connection, has the recent deliveries
// compared if the database asks for that, and then releases the connection.
func (w *Watch) follow(ctx context.Context, name string, b *watchedBroker) error {
	if w.proxy != nil {
		return w.followReceipts(ctx, name, b)
	}

	connection := w.connections.Connection(name)
	if connection == 0 || connection != b.connection {
		if err := w.recordLastSeen(ctx, name, b); err != nil || connection == 0 {
			return err
		}
		if err := w.recordIncarnation(ctx, name, b, connection); err != nil {
			return err
		}
	}

	b.answeredAt = time.Now()
	if b.released && b.answeredAt.Sub(b.storedAt) < heartbeatInterval {
		return nil
	}

	known, err := w.store.TouchIncarnation(ctx, name, b.incarnation, b.answeredAt)
	if err != nil {
		return err
	}
	switch {
	case known.Name == "": // somebody has deleted the row
		w.hold(b, 0, b.reason)
		return nil
	case known.Incarnation != b.incarnation:
		w.holdForOtherIncarnation(b)
		return nil
	}

	b.storedAt = b.answeredAt
	if !known.Comparing {
		return w.endHold(ctx, b)
	}

	if b.reason == "" { // otherwise the hold exists, and may have become partial
		w.hold(b, b.connection, comparingReason)
	}
	if time.Now().Before(b.compareAt) {
		return nil
	}

	if err := w.repair(ctx, known, b); err != nil {
		return err
	}

	return w.follow(ctx, name, b)
}

// holdForOtherIncarnation holds messages back while another replica is connected
// to another master. After maxUnseen, this replica stores its own incarnation
// again.
func (w *Watch) holdForOtherIncarnation(b *watchedBroker) {
	if b.released {
		b.storedAt = b.answeredAt
	}

	connection := b.connection
	if time.Since(b.storedAt) > maxUnseen {
		connection = 0
	}
	w.hold(b, connection, comparingReason)
}

// recordLastSeen stores when the last incarnation answered, so that the comparison
// for the next one need not go further back than necessary.
func (w *Watch) recordLastSeen(ctx context.Context, name string, b *watchedBroker) error {
	if w.proxy != nil {
		return w.storeLastReceipts(ctx, name)
	}
	if !b.storedAt.Before(b.answeredAt) {
		return nil
	}

	_, err := w.store.TouchIncarnation(ctx, name, b.incarnation, b.answeredAt)
	if err == nil {
		b.storedAt = b.answeredAt
	}

	return err
}

// recordIncarnation stores the incarnation to which a new connection leads.
func (w *Watch) recordIncarnation(ctx context.Context, name string, b *watchedBroker, connection uint64) error {
	incarnation, err := w.logs.Incarnation(ctx, name)
	if err != nil && !b.keepsFailing() { // in the end, the broker counts as one that does not describe itself
		return err
	}
	if w.connections.Connection(name) != connection {
		return ErrReconnected
	}

	var otherLeftAt time.Time
	if incarnation.ID() != b.incarnation {
		w.withLock(func() { otherLeftAt = later(b.answeredAt, b.partialUntil) })
	}

	// Flush first, because the database refuses older marks once it knows the
	// new incarnation. A failed flush only costs a lookup, so its error is ignored.
	_ = w.store.FlushMarks(ctx)

	// An earlier call may have committed although it failed.
	mustCompare, err := w.store.RecordIncarnation(ctx, name, incarnation.ID(), maxUnseen, otherLeftAt)
	mustCompare = mustCompare || b.recordFailed
	b.recordFailed = err != nil
	if err != nil {
		return err
	}

	b.storedAt = time.Now()
	b.compareAt = time.Now()
	if !mustCompare {
		b.compareAt = b.compareAt.Add(2 * w.timing.Lease())
	}

	w.withLock(func() {
		b.incarnation = incarnation.ID()
		b.reconnected = b.connection != 0
	})
	w.hold(b, connection, "")

	return nil
}

// endHold lets messages use the connection.
func (w *Watch) endHold(ctx context.Context, b *watchedBroker) error {
	if b.released {
		return nil
	}

	if err := w.store.FlushMarks(ctx); err != nil { // a mark in memory would let the next message of its key pass
		return err
	}
	if b.reason != "" { // so that /readyz shows the repair without a gap
		w.readLosses(ctx)
	}

	w.withLock(func() {
		w.holds.Release(b.name, b.connection)
		b.released = true
		b.reason = ""
		b.partial = partialHold{}
	})
	w.wake()

	return nil
}
