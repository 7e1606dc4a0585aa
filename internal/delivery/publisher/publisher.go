// Package publisher sends the messages that applications have published in SQL,
// with txsvc.publish, and releases scheduled messages when they are due.
package publisher

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/util/budget"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/stepsize"
)

// The budget of a backlog. Large batches cost least, but their parts are stored
// while the next ones are sent, which keeps two cores busy. So while this
// process gets requests, it sends one topic at a time, in smaller batches.
const (
	idleBatchSize = 8000
	busyBatchSize = 4000
	idleAfter     = time.Second // without a request
	// maxConcurrentBacklogs is the number of topics that send their own batches
	// at the same time; one beside requests. The others wait in turn, so
	// backlogs leave connections and memory to the rest of the process.
	maxConcurrentBacklogs = 2
)

// noQueuePause is the pause after a batch of a topic that has no queue.
const noQueuePause = time.Second

// Publisher sends the messages that were published in SQL, with txsvc.publish.
// Topics share rounds; see round. The publisher is also the worker for topics
// that need their own batches, because they have a backlog or a stall.
//
// It takes the first messages of a topic, sends them, and stores in bulk which
// ones are visible. Some messages cannot be sent like that: they may already
// have been sent, their broker is slow or silent while others answer, the broker
// refuses them, or they are behind such a message in an ordered topic. These
// become pending rows for the other workers.
type Publisher struct {
	store        Store
	scheduled    Scheduled
	broker       Broker
	router       Router
	holds        *courier.Holds
	courier      *courier.Courier
	availability *courier.Availability
	scheduler    *worker.Scheduler
	memory       *budget.Pool
	lastRequest  func() time.Time
	wake         func(txn.Waiting)
	timing       txn.Timing
	stagger      pause.Stagger
	metrics      *metrics.Metrics
	log          *slog.Logger

	topics   map[string]Topic
	names    []string
	declared []txn.DeclaredTopic

	woken        chan struct{} // there may be new messages
	announced    atomic.Bool   // Wake was called since the last poll began
	polled       chan struct{} // there may be new scheduled messages
	polling      polling
	inRounds     sync.Map            // the names of the topics that are part of a round now
	turns        *semaphore.Weighted // see maxConcurrentBacklogs
	backlogs     atomic.Int32        // topics that have a turn, or wait for one
	lastTaken    atomic.Int64        // when messages were last found or taken, in Unix nanoseconds
	leaderSeenAt atomic.Int64        // in Unix nanoseconds; see standbyTime
	stalls       stalls
	removed      atomic.Int64  // messages since the last vacuum
	vacuumNeeded chan struct{} // asks for a vacuum
	floorsIdleAt time.Time     // when raiseFloors has last found nothing to do

	everDeclared atomic.Bool // Declare has succeeded once
}

// New returns a Publisher. It sends nothing before Run.
func New(ports Ports, timing txn.Timing, metrics *metrics.Metrics, log *slog.Logger) *Publisher {
	pub := &Publisher{
		store:        ports.Store,
		scheduled:    ports.Scheduled,
		broker:       ports.Broker,
		router:       ports.Router,
		holds:        ports.Courier.Holds(),
		courier:      ports.Courier,
		availability: ports.Courier.Availability(),
		scheduler:    ports.Scheduler,
		memory:       ports.Memory,
		lastRequest:  ports.LastRequest,
		wake:         ports.Wake,
		timing:       timing,
		stagger:      ports.Stagger,
		metrics:      metrics,
		log:          log,

		topics:       make(map[string]Topic),
		woken:        make(chan struct{}, 1),
		polled:       make(chan struct{}, 1),
		vacuumNeeded: make(chan struct{}, 1),
		turns:        semaphore.NewWeighted(maxConcurrentBacklogs),
		polling:      polling{sparse: rate.NewLimiter(maxSparseRounds, 2*maxSparseRounds)},
	}

	for _, t := range ports.Topics {
		pub.topics[t.Declared.Name] = t
		pub.names = append(pub.names, t.Declared.Name)
		pub.declared = append(pub.declared, t.Declared)
	}

	return pub
}

// Run works until ctx is done. Without topics it returns at once. Batches that
// are under way may outlast it; the scheduler waits for them.
func (pub *Publisher) Run(ctx context.Context) {
	if len(pub.names) == 0 {
		return
	}

	var loops sync.WaitGroup
	loops.Go(func() { pause.Staggered(ctx, pub.stagger, pause.Periodic(declareInterval, pub.keepDeclared)) })
	loops.Go(func() { pause.Loop(ctx, pub.woken, pub.poll) })
	loops.Go(func() { pub.vacuum(ctx) })
	loops.Go(func() { pause.Loop(ctx, nil, pub.raiseFloors) })
	if pub.scheduled != nil {
		loops.Go(func() { pub.releaseScheduled(ctx) })
	}

	loops.Wait()
}

// Wake starts a poll, because there may be new messages.
func (pub *Publisher) Wake() {
	pub.announced.Store(true)
	pause.Wake(pub.woken)
}

// Degraded returns, by topic, why published messages wait now. The texts are
// safe to show to anybody.
func (pub *Publisher) Degraded() map[string]string { return pub.stalls.reasons() }

// canSend reports whether any broker accepts messages of the topic now.
func (pub *Publisher) canSend(topic string) bool {
	return slices.ContainsFunc(pub.broker.Brokers(), func(broker string) bool {
		return pub.availability.Accepts(txn.Group{Broker: broker, Topic: topic})
	})
}

// limit returns how many messages the budget allows in the next batch.
func (pub *Publisher) limit() int {
	if time.Since(pub.lastRequest()) < idleAfter {
		return busyBatchSize
	}

	return idleBatchSize
}

// Step sends the first messages of a topic, and reports whether there may be more.
func (pub *Publisher) Step(ctx context.Context, g txn.Group) (more bool) {
	if !pub.canSend(g.Topic) {
		return false
	}

	release, err := pub.awaitTurn(ctx, g.Topic)
	if err != nil {
		return false
	}

	more, rest := pub.sendFirstBatch(ctx, g.Topic)
	release()

	if rest > 0 {
		pause.For(ctx, rest)
	}

	return more
}

// awaitTurn waits until the topic may send a batch. A topic with a stall needs
// no turn, because it might keep its turn for long.
func (pub *Publisher) awaitTurn(ctx context.Context, topic string) (release func(), err error) {
	if pub.stalls.has(topic) {
		return func() {}, nil
	}

	weight := int64(1)
	if pub.limit() == busyBatchSize {
		weight = maxConcurrentBacklogs
	}

	pub.backlogs.Add(1)
	if err := pub.turns.Acquire(ctx, weight); err != nil {
		pub.backlogs.Add(-1)
		return nil, err
	}

	return func() {
		pub.turns.Release(weight)
		pub.backlogs.Add(-1)
	}, nil
}

// sendFirstBatch takes and sends the first messages of a topic. It returns whether
// there may be more, and the pause before the next batch.
func (pub *Publisher) sendFirstBatch(running context.Context, topic string) (more bool, rest time.Duration) {
	memory := pub.memory.Share()
	defer memory.Free()
	if memory.Wait(running, txn.PublishedBytes) != nil {
		return false, 0
	}

	ctx := context.WithoutCancel(running) // messages that were taken have to be finished
	began := time.Now()
	limit := pub.stalls.limit(topic, pub.limit())
	open := true
	taken, err := pub.store.TakePublished(ctx, []string{topic}, limit, func(all []txn.Publication) {
		open = pub.route(ctx, topic, all)
	})
	if err != nil {
		if pub.stalls.shrink(topic, limit) {
			pub.log.WarnContext(ctx, "failed to read published messages from the database; "+
				"retrying with smaller batches",
				"topic", topic, "error", err)
		}
		return false, pub.timing.FirstBackoff
	}

	more = len(taken.More) > 0
	pub.stalls.grow(topic, more)
	memory.Keep(taken.Bytes)

	if len(taken.ByTopic) == 0 {
		pub.noteRemoved(0, true)
		if !open {
			rest = noQueuePause
		}
		return false, rest
	}

	a := newArchive(pub.store)
	first := &batch{taken: taken.ByTopic[0], began: began, writeBefore: taken.WriteBefore}
	last, removed := pub.drain(running, first, a, memory)
	if !pub.finish(ctx, last, a.wait()) {
		return false, 0
	}

	pub.noteRemoved(removed, !more)
	return more && removed > 0, 0
}

// drain sends a batch. After each full one without a failure, it takes the next
// while the archive still works, unless another topic has a backlog, too. It
// returns the last batch, and how many messages of all batches leave the table.
func (pub *Publisher) drain(
	running context.Context, b *batch, a *archive, memory *budget.Share,
) (last *batch, removed int) {
	ctx := context.WithoutCancel(running)
	topic := b.topic()

	for {
		pub.sendInParts(ctx, b, a)
		removed += b.visible + len(b.moved)

		fullAndAlone := b.visible >= idleBatchSize && pub.limit() >= idleBatchSize && pub.backlogs.Load() <= 1
		mayContinue := fullAndAlone && !a.failed.Load() && running.Err() == nil
		if !mayContinue || pub.hasReconnected(b) {
			return b, removed
		}

		// The archive still has parts of this batch.
		memory.Keep(txn.PublishedBytes)
		if !memory.Grow(txn.PublishedBytes) {
			return b, removed
		}

		began := time.Now()
		taken, err := pub.store.TakeMorePublished(ctx, topic, idleBatchSize, a.unstored(),
			func(all []txn.Publication) { pub.route(ctx, topic, all) })
		if err != nil {
			pub.log.DebugContext(ctx, "failed to take more published messages", "topic", topic, "error", err)
		}
		if len(taken.ByTopic) == 0 {
			return b, removed
		}

		b = &batch{taken: taken.ByTopic[0], began: began, writeBefore: taken.WriteBefore}
	}
}

// hasReconnected reports whether a broker may have lost messages of the batch.
// The archive notices that by the time of the batch, so no further one may be
// taken first.
func (pub *Publisher) hasReconnected(b *batch) bool {
	return slices.ContainsFunc(pub.broker.Brokers(), func(broker string) bool {
		return !pub.holds.InOrder(txn.Group{Broker: broker, Topic: b.topic()}, b.began) &&
			slices.ContainsFunc(b.taken, func(p txn.Publication) bool { return p.Route.Queue.Broker == broker })
	})
}

// finish stores the results of a topic's last batch, and reports whether it has
// succeeded. While the database does not answer, it tries again until other
// processes may take over.
func (pub *Publisher) finish(ctx context.Context, b *batch, sent []txn.Publication) bool {
	now := time.Now()
	last := b.writeBefore.Add(pub.timing.Lease() - pub.timing.WriteTimeout)

	for {
		err := pub.store.FinishPublished(ctx, []string{b.topic()}, sent, now, b.moved)
		if err == nil {
			pub.wakeMoved(b.moved)
			return true
		}

		if time.Now().After(last) {
			if stepsize.IsTimeout(err) {
				pub.stalls.shrink(b.topic(), len(b.taken))
			}
			pub.log.WarnContext(ctx, "failed to mark published messages delivered; they will be looked up",
				"topic", b.topic(), "messages", len(b.taken), "error", err)
			return false
		}

		pause.For(ctx, pub.timing.FirstBackoff)
	}
}

// wakeMoved wakes the workers of the moved messages that can be claimed now,
// once for each place where they wait.
func (pub *Publisher) wakeMoved(moved []txn.Moved) {
	places := make(map[txn.Waiting]bool)
	for i := range moved {
		m := &moved[i]
		w := txn.Waiting{Topic: m.Message.Topic, Broker: m.Route.Queue.Broker, Ordered: m.Ordered}
		if m.Ordered {
			w.ShardKey = m.Message.ShardKey
		}

		if !m.Parked && !m.Sent && !places[w] {
			places[w] = true
			pub.wake(w)
		}
	}
}

// WhyUnrouted returns why a published message has no queue yet, or "" if it
// only waits for its turn.
func (pub *Publisher) WhyUnrouted(topic, stored string) string {
	if why := cmp.Or(pub.stalls.reasons()[topic], stored); why != "" {
		return why
	}

	// Services with other configurations may share the database, so the text
	// speaks only of this one.
	if _, configured := pub.topics[topic]; !configured {
		return "topic " + topic + " is not in this service's configuration; " +
			"the message waits for a service that has the topic"
	}

	if !pub.canSend(topic) {
		return "no broker takes messages of topic " + topic + " now; /readyz gives the reason"
	}

	return ""
}
