// Package delivery finishes what requests could not finish: it answers check-backs, finds out unknown outcomes, and makes
// committed messages visible that no broker has confirmed. It connects these parts:
//
//   - resolver delivers rows that have a half message, and checkbacks answers brokers about half messages;
//   - outbox delivers rows without a half message, and lines delivers ordered rows;
//   - publishing sends messages that were published in SQL;
//   - claimed delivers one claimed row, for all of these;
//   - evidence knows whether the requests of a row's earlier holders are settled;
//   - groups schedules the work of outbox and lines, and pauses topics on brokers that fail;
//   - attempts finds out the outcome of attempts whose COMMIT got no answer.
//
// Every row is delivered in the same way. A claim takes a lease on it, so that only one process works on it. Then the claim
// waits for evidence that the broker can no longer execute any request of an earlier holder, and that the broker's index
// contains what was executed. Then it asks the broker whether the message is visible. Only if it is not, the half message
// is ended, or the stored body is sent if the broker no longer has the half message.
package delivery

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/claimed"
	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/delivery/groups"
	"github.com/txsvc/txsvc/internal/delivery/lines"
	"github.com/txsvc/txsvc/internal/delivery/outbox"
	"github.com/txsvc/txsvc/internal/delivery/publishing"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Service runs all deliveries of a process. It is safe for concurrent use.
type Service struct {
	timing       txn.Timing
	store        Store
	log          *slog.Logger
	evidence     *evidence.Evidence
	prober       *evidence.Prober
	availability *groups.Availability
	resolver     *resolver
	outbox       *outbox.Outbox
	lines        *lines.Lines
	publishing   *publishing.Sender
	recounts     *claimed.Recounts
	attempts     *attempts
	checkbacks   *checkbacks
	replicas     *replicas
	pending      *pending
	stranded     *stranded      // nil without Ports.Retired
	warnings     rate.Sometimes // about failed adoptions
}

// New returns a Service and registers its gauges. It answers check-backs at once; all other work needs Run.
func New(ports Ports, timing txn.Timing, metrics *txn.Metrics, reg prometheus.Registerer, log *slog.Logger) *Service {
	s := &Service{timing: timing, store: ports.Store, log: log, evidence: evidence.New(timing), warnings: rate.Sometimes{Interval: warnEvery}}
	var settles claimed.Evidence = s.evidence
	if ports.Evidence != nil {
		settles = ports.Evidence
	}
	if ports.History == nil {
		ports.History = forgetful{}
	}
	workable := reachable{brokers: ports.Broker, evidence: s.evidence}
	into := claimed.Ports{
		Rows: ports.Store, History: ports.History, Broker: ports.Broker, Index: ports.Copies, Queues: ports.Queues, Evidence: settles, Wake: s.Wake,
	}
	if ports.Retired != nil {
		workable.retired = &retired{Stranded: ports.Stranded, declared: ports.Retired, evidence: s.evidence}
		into.Retired = workable.retired
		s.stranded = &stranded{rows: ports.Stranded, store: ports.Store, evidence: s.evidence, timing: timing, log: log}
		reg.MustRegister(s.stranded)
	}
	deliverer, recounts := claimed.New(into, timing, metrics, log)
	s.recounts = recounts
	s.prober = evidence.NewProber(s.evidence, ports.Broker, ports.Probes, deliverer.Rollback, log)
	s.availability = groups.NewAvailability(workable, workable, timing)
	claims := limit(ports.Store)
	s.outbox = outbox.New(outbox.Ports{
		Claims: claims, Rows: ports.Store, History: ports.History, Broker: ports.Broker, Queues: ports.Queues,
		Availability: s.availability, Claimed: deliverer, Singly: ports.Copies == nil,
	}, timing, metrics, log)
	s.lines = lines.New(lines.Ports{Rows: claims, Availability: s.availability, Claimed: deliverer, Outbox: s.outbox}, log)
	ends, sendable := new(publishing.Ends), sendable{s.availability, workable}
	s.publishing = publishing.New(publishing.Ports{
		Store: ports.Published, Router: ports.Router, Availability: sendable, Ends: ends, Wake: s.Wake, LastRequest: ports.LastRequest,
		Outbox: outbox.New(outbox.Ports{
			Rows: ends, History: ports.History, Broker: ports.Broker, Queues: ports.Queues, Availability: sendable, Claimed: ends, Singly: ports.Copies == nil,
		}, timing, metrics, log),
	}, ports.Topics, timing, log)
	s.replicas = newReplicas(claims, s.outbox, s.lines, s.publishing.Wake, timing, log)
	s.resolver = &resolver{store: ports.Store, brokers: ports.Broker, evidence: workable, claimed: deliverer, timing: timing, log: log}
	s.resolver.warnings.Interval = warnEvery
	s.checkbacks = &checkbacks{store: ports.Store, evidence: s.evidence, claimed: deliverer, history: ports.History, timing: timing, metrics: metrics, log: log}
	s.attempts = newAttempts(ports.Store, deliverer, s.Wake, timing, metrics)
	s.pending = newPending(ports.Store, ports.Broker, s.evidence, timing, log)
	reg.MustRegister(s.pending)
	return s
}

// Run runs all background loops until ctx is done, and waits for the deliveries under way. The lease of an unfinished delivery
// expires by itself.
func (s *Service) Run(ctx context.Context) error {
	var loops sync.WaitGroup
	every := func(interval time.Duration, do func(context.Context)) {
		loops.Go(func() { pause.Every(ctx, interval, nil, do) })
	}
	run := func(loop func(context.Context)) { loops.Go(func() { loop(ctx) }) }
	every(s.timing.ProbeEvery, s.prober.Probe)
	every(s.timing.ProbeEvery, s.prober.FollowIndexes)
	every(s.timing.PollEvery, s.adopt)
	every(s.timing.PollEvery, s.resolver.deliverDue)
	every(s.timing.PollEvery, s.attempts.decideAll)
	every(s.timing.PollEvery, s.recounts.CountDue)
	run(s.replicas.seek)
	run(s.replicas.listen)
	run(s.replicas.announce)
	run(s.outbox.Run)
	run(s.lines.Run)
	run(s.publishing.Run)
	run(s.pending.measureAll)
	if s.stranded != nil {
		run(s.stranded.measureAll)
	}
	loops.Wait()
	return nil
}

// adopt makes the tracked rows of dead processes pending, unless their messages are known to be visible.
func (s *Service) adopt(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.timing.CallWithin)
	defer cancel()
	adopted, err := s.store.Adopt(ctx)
	switch {
	case err != nil:
		s.warnings.Do(func() {
			s.log.WarnContext(ctx, "messages that a process left behind which is gone cannot be looked for; it is tried again all the time", "error", err)
		})
	case adopted > 0:
		s.log.InfoContext(ctx, "messages of a process that is gone are not known to be visible, and are looked for", "messages", adopted)
	}
}

// Declare stores the topics in the database, so that txsvc.publish accepts them. After an error, Run tries again.
func (s *Service) Declare(ctx context.Context) error { return s.publishing.Declare(ctx) }

// IsDeclared reports whether txsvc.publish accepts all topics of this process now.
func (s *Service) IsDeclared(ctx context.Context) bool { return s.publishing.IsDeclared(ctx) }

// Checkback answers a broker's check-back about one copy of a half message. It may also leave the check-back unanswered,
// and then the broker asks again.
func (s *Service) Checkback(ctx context.Context, m txn.Message, h txn.Half) {
	s.checkbacks.answer(ctx, m, h)
}

// Add takes over an attempt with an unknown outcome; see txn.Undecided.
func (s *Service) Add(a *txn.Attempt) { s.attempts.add(a) }

// Find returns the undecided attempt with the id, or nil.
func (s *Service) Find(id string) *txn.Attempt { return s.attempts.find(id) }

// Alive returns false for a broker that is known not to answer; see txn.Deliveries.
func (s *Service) Alive(broker string) bool { return s.evidence.Answering(broker) }

// Takes reports whether Relay is likely to accept rows for w's topic and broker now.
func (s *Service) Takes(w txn.Waiting) bool {
	return s.outbox.Takes(txn.Group{Broker: w.Broker, Topic: w.Topic})
}

// Relay passes a row that this process has just committed straight to the outbox, in memory. If it returns false, it has done
// nothing; see txn.Deliveries.
func (s *Service) Relay(c txn.Claim) bool { return s.outbox.Relay(c) }

// Wake starts the delivery of a committed row soon; see txn.Deliveries.
func (s *Service) Wake(w txn.Waiting) {
	if w.Ordered {
		s.lines.Wake(w.Topic, w.ShardKey)
	} else {
		s.outbox.Wake(txn.Group{Broker: w.Broker, Topic: w.Topic})
	}
	pause.Wake(s.replicas.behind)
}

// WakeAll is Wake for all replicas; see txn.Deliveries.
func (s *Service) WakeAll(w txn.Waiting) {
	s.availability.Reopen(txn.Group{Broker: w.Broker, Topic: w.Topic})
	s.Wake(w)
	pause.Wake(s.replicas.asked)
}
