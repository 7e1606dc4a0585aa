// Package delivery finishes what requests could not finish: it answers
// check-backs, finds out unknown outcomes, and makes committed messages visible
// that no broker has confirmed.
//
// Three workers run on one scheduler:
//
//   - the dispatcher claims pending rows;
//   - the publisher takes messages that were published in SQL;
//   - the watch of package repair resends the messages that a broker has lost,
//     and holds all others meanwhile.
//
// All of them hand their messages to the courier. The courier and the publisher
// have packages of their own, and package worker has the scheduler and the poller;
// wiring.go connects them.
package delivery

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/delivery/publisher"
	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/budget"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Service runs all deliveries of a process. It is safe for concurrent use.
type Service struct {
	store     Store
	published publisher.Store // nil without topics
	broker    Broker
	evidence  Evidence
	health    Health
	proxied   bool
	timing    txn.Timing
	stagger   pause.Stagger
	log       *slog.Logger

	budget      *budget.Time
	lastRequest func() time.Time

	prober       *evidence.Prober
	scheduler    *worker.Scheduler
	backlogs     *worker.Backlogs
	courier      *courier.Courier
	availability *courier.Availability
	watch        *repair.Watch
	publisher    *publisher.Publisher
	dispatcher   *dispatcher
	attempts     *attempts
	checkbacks   *checkbacks
	gauges       *gauges
	poller       *worker.Poller // finds the dispatcher's work

	hadWorkAt time.Time // when Store.Idle was last false; only the poller uses it
	adoptedAt time.Time // when adopt has last searched

	mustNotify chan struct{} // wakes notifyReplicas
}

// Run works until ctx is done, and waits for the deliveries under way. The
// lease of an unfinished delivery expires by itself.
func (s *Service) Run(ctx context.Context) {
	s.scheduler.Start(ctx)

	var loops sync.WaitGroup
	every := func(interval time.Duration, do func(context.Context)) {
		loops.Go(func() { pause.Every(ctx, interval, nil, do) })
	}

	every(s.timing.ProbeInterval, s.prober.Probe)
	every(s.timing.ProbeInterval, s.prober.FollowIndexes)
	every(2*s.timing.ProbeInterval, s.adopt)
	every(s.timing.PollInterval, s.dispatcher.sweep)
	every(s.timing.PollInterval, s.attempts.decideAll)
	every(s.timing.PollInterval, s.courier.RecountDue)

	loops.Go(func() { s.poller.Run(ctx, s.poll) })
	loops.Go(func() { pause.Staggered(ctx, s.stagger, s.gauges.measure) })
	loops.Go(func() {
		s.store.Listen(ctx, func() {
			s.poller.Wake()
			s.publisher.Wake()
		})
	})
	loops.Go(func() { s.notifyReplicas(ctx) })
	loops.Go(func() { s.watch.Run(ctx) })
	loops.Go(func() { s.publisher.Run(ctx) })
	loops.Wait()

	s.prober.Wait()
	s.scheduler.Wait()
	s.courier.GiveBack(context.WithoutCancel(ctx), s.dispatcher.buffer.close(), 0, nil)
	s.watch.Stop(context.WithoutCancel(ctx))
}

// RegisterBrokers stores the runs of the connected brokers, so that the first
// messages need not wait for that. Call it before Run, which does whatever
// fails or takes longer.
func (s *Service) RegisterBrokers(ctx context.Context) { s.watch.RegisterBrokers(ctx) }

// Reconciler compares rows with queues. It is nil behind a proxy.
func (s *Service) Reconciler() *repair.Reconciler { return s.watch.Reconciler() }

// IsStarting reports whether messages still wait for the first look at a broker.
func (s *Service) IsStarting() bool { return s.watch.IsStarting() }

// IsHeld reports whether a message has to wait for a repair; see txn.Deliveries.
func (s *Service) IsHeld(w txn.Waiting, lease txn.Lease) bool {
	return s.courier.Holds().HoldsLease(txn.Group{Broker: w.Broker, Topic: w.Topic}, w.Ordered, lease)
}

// Declare stores the topics in the database, so that txsvc.publish accepts
// them. After an error, Run tries again.
func (s *Service) Declare(ctx context.Context) error { return s.publisher.Declare(ctx) }

// IsDeclared reports whether txsvc.publish accepts all topics of this process now.
func (s *Service) IsDeclared(ctx context.Context) bool { return s.publisher.IsDeclared(ctx) }

// Checkback answers a broker's check-back about one copy of a half message. It
// may also leave the check-back unanswered, and then the broker asks again.
func (s *Service) Checkback(ctx context.Context, m txn.Message, h txn.Half) {
	s.checkbacks.answer(ctx, m, h)
}

// Add takes over an attempt with an unknown outcome; see txn.Undecided.
func (s *Service) Add(a *txn.Attempt) { s.attempts.add(a) }

// Find returns the undecided attempt with the id, or nil.
func (s *Service) Find(id string) *txn.Attempt { return s.attempts.find(id) }

// Outlook says how a new message at w would fare; see txn.Deliveries.
func (s *Service) Outlook(w txn.Waiting) txn.Outlook {
	return s.availability.Outlook(txn.Group{Broker: w.Broker, Topic: w.Topic}, s.dispatcher.hasBacklog(w))
}

// Takes reports whether Buffer is likely to accept rows for w's topic and broker now.
func (s *Service) Takes(w txn.Waiting) bool {
	return s.availability.IsOpen(txn.Group{Broker: w.Broker, Topic: w.Topic}) && s.dispatcher.buffer.hasRoom()
}

// Buffer passes a row that this process has just committed straight to the
// dispatcher, in memory; see txn.Deliveries.
func (s *Service) Buffer(c txn.Claim) bool { return s.dispatcher.add(c) }

// Wake starts the delivery of a committed row soon; see txn.Deliveries.
func (s *Service) Wake(w txn.Waiting) {
	s.dispatcher.wake(w)
	s.endSleep()
}

// WakeAll is Wake for all replicas; see txn.Deliveries.
func (s *Service) WakeAll(w txn.Waiting) {
	s.health.ResumeTopic(txn.Group{Broker: w.Broker, Topic: w.Topic})
	s.Wake(w)
	pause.Wake(s.mustNotify)
}

// Degraded is a reason why deliveries are slower or less certain, although
// requests can be served.
type Degraded struct {
	Name   string // the affected part, e.g. "delivery:broker-a"
	Detail string // safe to show to anybody: no secret, no payload
}

// Degraded returns the reasons why deliveries are degraded now.
func (s *Service) Degraded() (list []Degraded) {
	add := func(part string, reasons map[string]string) {
		for _, name := range slices.Sorted(maps.Keys(reasons)) {
			list = append(list, Degraded{Name: part + name, Detail: reasons[name]})
		}
	}

	add("delivery:", s.evidence.Degraded())
	add("repair:", s.watch.Degraded())
	add("stranded:", s.gauges.strandedReasons())
	add("refused:", s.health.RefusedTopics())
	add("published:", s.publisher.Degraded())

	if s.checkbacks.hasForeign() {
		list = append(list, Degraded{
			Name: "producer_group",
			Detail: "another service or database uses the same producer group, " +
				"so it gets some of this service's check-backs and those messages are decided late; " +
				"give each service its own TXSVC_ROCKETMQ_GROUP",
		})
	}

	return list
}
