package delivery

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/delivery/publisher"
	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// New returns a Service and registers its gauges. It answers check-backs at
// once; all other work needs Run.
func New(
	ports Ports, timing txn.Timing, metrics *metrics.Metrics, reg prometheus.Registerer, log *slog.Logger,
) *Service {
	gathered := evidence.New(timing)
	s := &Service{
		store:       ports.Store,
		broker:      ports.Broker,
		evidence:    gathered,
		health:      ports.Health,
		proxied:     ports.Index == nil,
		timing:      timing,
		stagger:     ports.Stagger,
		log:         log,
		scheduler:   worker.NewScheduler(),
		backlogs:    worker.NewBacklogs(ports.AreRequestsQueueing, timing),
		poller:      worker.NewPoller(timing.PollInterval, timing),
		budget:      ports.Budget,
		lastRequest: ports.LastRequest,
		hadWorkAt:   time.Now(),
		mustNotify:  make(chan struct{}, 1),
	}
	if ports.Tamper != nil {
		s.evidence = ports.Tamper(gathered)
	}
	if len(ports.Topics) > 0 {
		s.published = ports.Published
	}

	var connection func(broker string) uint64
	if ports.Logs != nil {
		connection = ports.Logs.Connection
	} else if ports.Proxy != nil {
		connection = ports.Proxy.Connection
	}
	s.courier = courier.New(courier.Ports{
		Store:      ports.Store,
		Broker:     ports.Broker,
		Index:      ports.Index,
		Router:     ports.Router,
		Evidence:   s.evidence,
		Health:     ports.Health,
		Connection: connection,
		Wake:       s.Wake,
	}, timing, metrics, log)
	s.availability = s.courier.Availability()
	s.prober = evidence.NewProber(gathered, ports.Health, ports.Broker, ports.Index, s.courier.RollBack, log)
	if connection != nil {
		s.watch = s.newWatch(ports, gathered, metrics.DuplicatesSuspected, reg)
	}

	s.publisher = publisher.New(publisher.Ports{
		Store:       ports.Published,
		Scheduled:   ports.Scheduled,
		Broker:      ports.Broker,
		Router:      ports.Router,
		Courier:     s.courier,
		Scheduler:   s.scheduler,
		Backlogs:    s.backlogs,
		Memory:      ports.Memory,
		Budget:      ports.Budget,
		Topics:      ports.Topics,
		LastRequest: ports.LastRequest,
		Stagger:     ports.Stagger,
		Wake:        s.Wake,
	}, timing, metrics, log)

	s.addParts(ports, metrics)
	reg.MustRegister(s.gauges)

	return s
}

func (s *Service) newWatch(
	ports Ports, gathered *evidence.Evidence, copies metrics.Counter, reg prometheus.Registerer,
) *repair.Watch {
	return repair.NewWatch(repair.WatchPorts{
		Store:     ports.Losses,
		Logs:      ports.Logs,
		Consumers: ports.Consumers,
		Proxy:     ports.Proxy,
		Receipts:  ports.Receipts,
		Copies:    copies,
		Evidence:  gathered,
		Courier:   s.courier,
		Scheduler: s.scheduler,
		Memory:    ports.Memory,
		Wake:      s.poller.Wake,
		WakeAll: func() {
			s.poller.Wake()
			pause.Wake(s.mustNotify)
		},
	}, ports.Repair, s.timing, reg, s.log)
}

// addParts creates the parts that belong to this package.
func (s *Service) addParts(ports Ports, metrics *metrics.Metrics) {
	s.dispatcher = &dispatcher{
		store:        ports.Store,
		broker:       ports.Broker,
		evidence:     s.evidence,
		courier:      s.courier,
		availability: s.availability,
		scheduler:    s.scheduler,
		backlogs:     s.backlogs,
		memory:       ports.Memory,
		timing:       s.timing,
		log:          s.log,
		groups:       make(map[txn.Group]*groupWork),
	}

	s.checkbacks = &checkbacks{
		store:            ports.Store,
		broker:           ports.Broker,
		index:            ports.Index,
		evidence:         s.evidence,
		courier:          s.courier,
		timing:           s.timing,
		metrics:          metrics,
		log:              s.log,
		foreignWarnings:  rate.Sometimes{Interval: foreignReportTime},
		passedOnWarnings: rate.Sometimes{Interval: foreignReportTime},
	}

	s.attempts = &attempts{
		store:   ports.Store,
		courier: s.courier,
		wake:    s.Wake,
		timing:  s.timing,
		metrics: metrics,
		byID:    make(map[string][]*txn.Attempt),
	}

	s.gauges = &gauges{
		store:          ports.Store,
		router:         ports.Router,
		health:         ports.Health,
		budget:         ports.Budget,
		proxied:        s.proxied,
		timing:         s.timing,
		metrics:        metrics,
		log:            s.log,
		reasonsCleared: make(map[string]bool),
		countedAt:      time.Now(),
	}
}
