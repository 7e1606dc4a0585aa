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

	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/util/budget"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// Publisher sends the messages that were published in SQL, with txsvc.publish. Its
// poller finds the topics that have messages, and a round sends them; see round.
//
// Some messages cannot be sent in a round: they may already have been sent, their
// broker is lagging or silent while others answer, the broker refuses them, or they are
// behind such a message in an ordered topic. These become pending rows for the
// dispatcher.
type Publisher struct {
	store        Store
	scheduled    Scheduled
	broker       Broker
	router       Router
	holds        *courier.Holds
	courier      *courier.Courier
	availability *courier.Availability
	scheduler    *worker.Scheduler
	backlogs     *worker.Backlogs
	memory       *quota.Pool
	budget       *budget.Time
	lastRequest  func() time.Time
	wake         func(txn.Waiting)
	timing       txn.Timing
	stagger      pause.Stagger
	metrics      *metrics.Metrics
	log          *slog.Logger

	topics   map[string]Topic
	names    []string
	declared []txn.DeclaredTopic

	poller          *worker.Poller
	scheduledPoller *worker.Poller
	traffic         *traffic       // only poll uses it
	mode            atomic.Int32   // a copy of traffic.mode
	lastFound       atomic.Int64   // when a poll last found messages, in Unix nanoseconds
	warnings        rate.Sometimes // about scheduled messages

	sharing   sync.Map // the names of the topics that are part of a shared round now
	obstacles obstacles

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
		backlogs:     ports.Backlogs,
		memory:       ports.Memory,
		budget:       ports.Budget,
		lastRequest:  ports.LastRequest,
		wake:         ports.Wake,
		timing:       timing,
		stagger:      ports.Stagger,
		metrics:      metrics,
		log:          log,

		topics:          make(map[string]Topic),
		poller:          worker.NewPoller(timing.PublishedPollInterval, timing),
		scheduledPoller: worker.NewPoller(scheduledInterval, timing),
		traffic:         newTraffic(),
		warnings:        rate.Sometimes{Interval: warnInterval},
		vacuumNeeded:    make(chan struct{}, 1),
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
	loops.Go(func() { pub.poller.Run(ctx, pub.poll) })
	loops.Go(func() { pub.vacuum(ctx) })
	loops.Go(func() { pause.Loop(ctx, nil, pub.raiseFloors) })
	if pub.scheduled != nil {
		loops.Go(func() { pub.scheduledPoller.Run(ctx, pub.releaseScheduled) })
	}

	loops.Wait()
}

// Wake starts the polls, because there may be new messages.
func (pub *Publisher) Wake() {
	pub.poller.Wake()
	pub.scheduledPoller.Wake()
}

// Degraded returns, by topic, why published messages wait now. The texts are
// safe to show to anybody.
func (pub *Publisher) Degraded() map[string]string { return pub.obstacles.reasons() }

// canSend reports whether any broker accepts messages of the topic now.
func (pub *Publisher) canSend(topic string) bool {
	return slices.ContainsFunc(pub.broker.Brokers(), func(broker string) bool {
		if !txn.IsRealBroker(broker) && pub.router.Unread(topic, txn.AnyQueue) { // it is no NORMAL topic
			return false
		}
		return pub.availability.Accepts(txn.Group{Broker: broker, Topic: topic})
	})
}

// WhyUnrouted returns why a published message has no queue yet, or "" if it
// only waits for a round.
func (pub *Publisher) WhyUnrouted(topic, stored string) string {
	if why := cmp.Or(pub.obstacles.reasons()[topic], stored); why != "" {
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
