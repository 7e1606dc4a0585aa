package flow

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/gate"
	"github.com/txsvc/txsvc/internal/txn/health"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// Config has the limits of a Service.
type Config struct {
	MaxInFlight int // transactions in flight at once; more are answered "overloaded"
	// MinConcurrency is how many transactions may always work at once; more may
	// have to wait for a moment, see gate.Gate. 0: no transaction waits.
	MinConcurrency int
	Timing         txn.Timing
	Health         *health.Board // shared with the deliveries
	// Refusals returns the reasons why the proxy would never accept a message,
	// so that the request fails before its commit. It is nil if there is no
	// proxy.
	Refusals func(ctx context.Context, m *txn.Message) []*txn.SendError
	// Flights is shared by the services of a process, so that a repeat after a
	// reload waits for the first request. nil: the service has its own.
	Flights *Flights
	// Origins is nil if the kinds never change.
	Origins txn.Origins
	// Reached is called with the name of each point that an attempt reaches, so
	// that tests can stop the process there; nil in production builds.
	Reached func(point string)
}

// Service runs transactions. It is safe for concurrent use.
type Service struct {
	config        Config
	kinds         map[string]kindState
	routing       txn.Routing
	halves        Halves
	store         txn.Store
	deliveries    txn.Deliveries
	metrics       *metrics.Metrics
	log           *slog.Logger
	gate          *gate.Gate
	decisionSlots chan struct{} // slots for requests that decide transactions; MaxInFlight of them
	refusedClass  *gate.Class   // of the requests in ReplayOr
	flights       *Flights
	lookups       lookups
	keyLocks      keyLocks
	background    sync.WaitGroup // attempts and lookups, which can outlast their requests
}

// kindState is a kind with the times of its stages, and its metrics.
type kindState struct {
	kind      *txn.Kind
	stages    *txn.Stages
	metrics   *metrics.KindSeries
	gateClass *gate.Class
	sizes     *provenSize
	caution   *caution
}

// NewService returns a Service for the given kinds.
func NewService(
	config Config,
	kinds []*txn.Kind,
	routing txn.Routing,
	broker txn.Broker,
	store txn.Store,
	deliveries txn.Deliveries,
	metrics *metrics.Metrics,
	log *slog.Logger,
) *Service {
	s := &Service{
		config:        config,
		kinds:         make(map[string]kindState, len(kinds)),
		routing:       routing,
		store:         store,
		deliveries:    deliveries,
		metrics:       metrics,
		log:           log,
		flights:       cmp.Or(config.Flights, new(Flights)),
		decisionSlots: make(chan struct{}, config.MaxInFlight),
		gate: gate.New(gate.Config{
			MaxInFlight:    config.MaxInFlight,
			MinConcurrency: config.MinConcurrency,
			MaxWait:        config.Timing.AdmissionTimeout,
			Noun:           "transactions",
		}, metrics.Gate),
	}
	s.halves = Halves{Broker: broker, Queues: routing, Timing: &s.config.Timing, Metrics: metrics, Log: log}

	s.refusedClass = s.gate.NewClass()
	for _, kind := range kinds {
		s.kinds[kind.Name] = kindState{
			kind:      kind,
			stages:    new(config.Timing.Stages(kind)),
			metrics:   metrics.ForKind(kind),
			gateClass: s.gate.NewClass(),
			sizes:     new(provenSize),
			caution:   new(caution),
		}
	}
	metrics.InFlightLimit.Set(float64(config.MaxInFlight))

	return s
}

// Wait returns when the work that answered requests have left behind has ended.
// Call it after the last request.
func (s *Service) Wait() { s.background.Wait() }

// Refusal returns the error with which Submit would refuse a request right now
// because too many are in flight, or nil. Callers use it to save themselves
// work, such as reading a body.
func (s *Service) Refusal() error { return s.gate.Refusal() }

// LastRequest returns when the last transaction was submitted.
func (s *Service) LastRequest() time.Time { return s.gate.LastArrival() }

// HasQueue reports whether requests are queueing at the gate or for an ordered
// shard key.
func (s *Service) HasQueue() bool { return s.gate.HasQueue() || s.keyLocks.hasQueue() }

// Get returns the transaction with the id, with StateUnknown while its outcome
// is being found out. Errors are *Error.
func (s *Service) Get(ctx context.Context, id string) (*txn.Transaction, error) {
	// Look for the attempt before the row is read, because an undecided attempt
	// is forgotten only after its row exists.
	undecided := s.deliveries.Find(id)
	t, err := s.store.Find(ctx, id)
	switch {
	case err == nil && (!t.Abandoned || undecided == nil):
		updatePendingReasons(t, s.deliveries)
		s.markResult(t)
		return t, nil
	case undecided != nil:
		return unknownTransaction(undecided), nil
	case errors.Is(err, txn.ErrNotFound):
		return nil, txn.Errorf(txn.CodeNotFound, "no transaction has this id")
	default:
		return nil, databaseError(err)
	}
}

// Redeliver lets a parked message be tried once more, and returns the
// transaction as it is now. It is safe to repeat. Errors are *Error. by names
// who asked, for the history; empty: nobody.
func (s *Service) Redeliver(ctx context.Context, id, by string) (*txn.Transaction, error) {
	t, err := s.Get(ctx, id)
	switch {
	case err != nil:
		return nil, err
	case t.State == txn.StateUnknown:
		return nil, txn.Errorf(txn.CodeConflict, "it is not known yet whether the transaction is committed")
	case t.Abandoned || t.State != txn.StateCommitted:
		return nil, txn.Errorf(txn.CodeConflict, "the transaction is not committed: it has no message to deliver")
	case t.Delivery == txn.DeliveryNone && len(t.Further) == 0:
		return nil, txn.Errorf(txn.CodeConflict, "the message was cancelled, so it is never sent")
	case t.Delivery != txn.DeliveryPending:
		return t, nil
	}

	t, err = s.store.Redeliver(ctx, id, by)
	if err != nil {
		return nil, databaseError(err)
	}

	s.deliveries.WakeAll(t.Waiting())
	updatePendingReasons(t, s.deliveries)
	s.markResult(t)
	return t, nil
}

// markResult sets ResultIsBody if a further message has the result as its body.
// The row tells that only for the transaction's own message. If the kind is no
// longer configured, any further message may have the result.
func (s *Service) markResult(t *txn.Transaction) {
	if known, ok := s.kinds[t.Kind]; len(t.Further) > 0 && (!ok || known.kind.SendsResultFurther()) {
		t.ResultIsBody = true
	}
}

// reached tells a test that the flow has reached a point.
func (s *Service) reached(point string) {
	if s.config.Reached != nil {
		s.config.Reached(point)
	}
}
