package repair

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// WatchPorts has everything that a Watch uses.
type WatchPorts struct {
	Store     Store
	Logs      Logs
	Consumers Consumers
	Evidence  Evidence
	Courier   *courier.Courier
	Scheduler *worker.Scheduler
	Memory    *quota.Pool // for the bodies that are read from the database; nil: no limit

	// Behind a proxy, these replace Logs and Consumers.
	Proxy    Proxy
	Receipts ReceiptStore
	Copies   metrics.Counter // counts the messages that may be visible twice

	// Wake makes this replica look for rows to deliver.
	Wake func()
	// WakeAll makes all replicas look for rows to deliver.
	WakeAll func()
}

// NewWatch returns a Watch and registers its metrics.
func NewWatch(ports WatchPorts, config Config, timing txn.Timing, reg prometheus.Registerer, log *slog.Logger) *Watch {
	w := &Watch{
		store:     ports.Store,
		logs:      ports.Logs,
		proxy:     ports.Proxy,
		receipts:  ports.Receipts,
		copies:    ports.Copies,
		evidence:  ports.Evidence,
		scheduler: ports.Scheduler,
		memory:    ports.Memory,
		courier:   ports.Courier,
		holds:     ports.Courier.Holds(),
		wake:      ports.Wake,
		timing:    timing,
		log:       log,
		warnings:  rate.Sometimes{Interval: warnInterval},
		createdAt: time.Now(),
		brokers:   make(map[string]*watchedBroker),
	}
	w.connections = ports.Logs
	if ports.Proxy != nil {
		w.connections = ports.Proxy
	}
	w.registerMetrics(reg)

	w.reconciler = NewReconciler(Ports{
		Store:     ports.Store,
		Logs:      ports.Logs,
		Consumers: ports.Consumers,
		Evidence:  ports.Evidence,
		Lost:      w.lost,
		IsGone:    w.isGone,
		Wake:      ports.WakeAll,
	}, config, timing)

	return w
}

// isGone reports whether a broker is gone for good.
func (w *Watch) isGone(broker string) bool {
	availability := w.courier.Availability()

	// A broker still counts as answering for a moment after its connection has
	// ended.
	return availability.IsGone(broker) || availability.IsRetired(broker) && w.connections.Connection(broker) == 0
}

// Reconciler compares rows with queues. It is nil behind a proxy, and for a nil Watch.
func (w *Watch) Reconciler() *Reconciler {
	if w == nil || w.proxy != nil {
		return nil
	}

	return w.reconciler
}

// Run watches the brokers until ctx is done.
func (w *Watch) Run(ctx context.Context) {
	if w == nil {
		return
	}

	var loops sync.WaitGroup
	loops.Go(func() { pause.Every(ctx, w.timing.PollInterval, nil, w.scheduleSteps) })
	loops.Go(func() { pause.Every(ctx, w.timing.ProbeInterval, nil, w.followLosses) })
	if w.proxy != nil {
		loops.Go(func() { pause.Later(ctx, heartbeatInterval, w.probeLogs) })
	} else {
		loops.Go(func() { pause.Every(ctx, w.timing.ProbeInterval, nil, w.reviewLosses) })
		loops.Go(func() { pause.Later(ctx, heartbeatInterval, w.storeCheckpoints) })
	}
	loops.Wait()
}

func (w *Watch) scheduleSteps(context.Context) {
	for _, broker := range w.connections.Brokers() {
		w.scheduler.Wake(w, txn.Group{Broker: broker})
	}
}

// FollowPending takes the groups that have pending rows. Behind a proxy, rows get other
// queues when their topic has become NORMAL, or is NORMAL no longer. No route may list
// their broker then, so only this call ends its hold.
func (w *Watch) FollowPending(groups []txn.Group) {
	if w == nil || w.proxy == nil {
		return
	}

	for _, g := range groups {
		t := w.proxy.TopicType(g.Topic)
		contradictsType := t != "" && (t == txn.TopicNormal) == txn.IsRealBroker(g.Broker)
		if g.Broker != "" && contradictsType && w.holds.HoldsBroker(g.Broker) {
			w.scheduler.Wake(w, txn.Group{Broker: g.Broker})
		}
	}
}

// RegisterBrokers stores the incarnations of the connected brokers. Call it before
// Run.
func (w *Watch) RegisterBrokers(ctx context.Context) { w.forEachBroker(ctx, w.follow) }

// Stop stores when each broker last answered. Call it after the last step.
func (w *Watch) Stop(ctx context.Context) { w.forEachBroker(ctx, w.recordLastSeen) }

// forEachBroker calls do for all brokers at the same time, and ignores errors.
func (w *Watch) forEachBroker(ctx context.Context, do func(context.Context, string, *watchedBroker) error) {
	if w == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, min(w.timing.LeaseUpdateTimeout, w.timing.CallTimeout))
	defer cancel()

	var all sync.WaitGroup
	for _, broker := range w.connections.Brokers() {
		all.Go(func() { _ = do(ctx, broker, w.stateOf(broker)) })
	}
	all.Wait()
}
