package model

import (
	"context"
	"hash/fnv"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/delivery"
	"github.com/txsvc/txsvc/internal/delivery/inquirer"
	"github.com/txsvc/txsvc/internal/delivery/publisher"
	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/flow"
	"github.com/txsvc/txsvc/internal/txn/health"
	txnmetrics "github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/util/budget"
	"github.com/txsvc/txsvc/test/model/broker"
	"github.com/txsvc/txsvc/test/model/world"
)

// Store combines the interfaces through which the service's code uses the database.
type Store interface {
	txn.Store
	delivery.Store
	inquirer.Rows
	publisher.Store
	repair.Store
}

// Broker combines the interfaces through which the service's code uses the brokers.
type Broker interface {
	txn.Broker
	delivery.Broker
	delivery.Index
	repair.Logs
	repair.Consumers
}

// parts are the parts of a process that a mutant can replace. If evidence is
// nil, the process gathers its own.
type parts struct {
	store    Store
	broker   Broker
	evidence func(delivery.Evidence) delivery.Evidence
}

// process is a replica of the service.
type process struct {
	life       *world.Life
	service    *flow.Service
	deliveries *delivery.Service
	stop       context.CancelFunc
}

// metrics are shared by all processes, because nobody reads them.
var metrics = sync.OnceValue(func() *txnmetrics.Metrics {
	return txnmetrics.New(instruments.In(prometheus.NewRegistry()))
})

// nopRegisterer is a registry that ignores registrations.
type nopRegisterer struct{ prometheus.Registerer }

func (nopRegisterer) MustRegister(...prometheus.Collector) {}

// start creates a process and starts its work.
func (m *model) start() *process {
	m.started++
	number := m.started
	life := world.NewLife(m.w, "p"+strconv.Itoa(number))
	client := m.cluster.Connect(life, number)
	prefix := txn.ProducerOf(client.NewUniqKey())
	rows := m.database.Connect(life)

	p := &process{life: life}
	used := parts{store: rows, broker: client}
	if m.mutant != nil {
		used = m.mutant(m, rows, client)
	}

	routing := &routes{w: m.w, life: life, cluster: m.cluster, client: client}
	log := slog.New(slog.DiscardHandler)
	if m.w.Tracing() {
		log = slog.New(&traceHandler{w: m.w, who: life.Name})
	}

	board := health.NewBoard(m.timing)
	ports := delivery.Ports{
		Health:      board,
		Budget:      new(budget.Time),
		Store:       used.store,
		Broker:      used.broker,
		Index:       used.broker,
		Tamper:      used.evidence,
		Published:   used.store,
		Router:      routing,
		Topics:      m.topics,
		LastRequest: func() time.Time { return p.service.LastRequest() },
	}
	if m.repair != nil {
		ports.Logs = used.broker
		ports.Consumers = used.broker
		ports.Losses = used.store
		ports.Repair = *m.repair
	}
	p.deliveries = delivery.New(ports, m.timing, metrics(), nopRegisterer{}, log)

	config := flow.Config{MaxInFlight: 1024, Timing: m.timing, Health: board}
	p.service = flow.NewService(config, m.kinds, routing, used.broker, used.store, p.deliveries, metrics(), log)
	asking := inquirer.New(used.store, p.service, m.asker(life), m.kinds, m.timing, ports.Budget,
		nopRegisterer{}, log)
	client.Checkback = func(message txn.Message, h txn.Half) {
		p.deliveries.Checkback(context.Background(), message, h)
	}

	ctx, cancel := context.WithCancel(context.Background())
	p.stop = cancel
	go p.deliveries.Run(ctx)
	if m.kinds[0].IsExternal() {
		go asking.Run(ctx)
	}
	go func() {
		_ = rows.Register(ctx, prefix) // after an error, KeepTrack registers again
		rows.KeepTrack(ctx)
	}()

	m.w.Trace(life.Name, "starts")
	return p
}

// kill ends the process like SIGKILL.
func (p *process) kill() {
	p.life.Kill()
	p.stop()
}

// traceHandler is a log handler that writes to the trace.
type traceHandler struct {
	w   *world.World
	who string
}

// Enabled implements slog.Handler.
func (*traceHandler) Enabled(context.Context, slog.Level) bool { return true }

// Handle implements slog.Handler.
func (t *traceHandler) Handle(_ context.Context, r slog.Record) error {
	text := r.Message
	r.Attrs(func(a slog.Attr) bool {
		text += " " + a.String()
		return true
	})

	t.w.Trace(t.who, "logs: %s", text)
	return nil
}

// WithAttrs implements slog.Handler.
func (t *traceHandler) WithAttrs([]slog.Attr) slog.Handler { return t }

// WithGroup implements slog.Handler.
func (t *traceHandler) WithGroup(string) slog.Handler { return t }

// routes is a process's view of the topic's queues. It is some time behind the
// brokers.
type routes struct {
	w       *world.World
	life    *world.Life
	cluster *broker.Cluster
	client  *broker.Client

	mu                 sync.Mutex
	readable, writable []txn.Queue
	at                 time.Time
}

// refreshInterval is how often a process asks the name servers on its own.
const refreshInterval = 2 * time.Second

func (r *routes) queues() (readable, writable []txn.Queue) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.readable == nil || time.Since(r.at) > refreshInterval {
		r.readable, r.writable = r.cluster.Queues()
		r.at = time.Now()
	}
	return r.readable, r.writable
}

func (r *routes) refresh(ctx context.Context, op, subject string) error {
	if !world.Sleep(ctx, r.w.Roll(r.life.Name, op, subject).Within(5*time.Millisecond)) {
		return ctx.Err()
	}
	r.life.Pass(op + subject)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.readable, r.writable = r.cluster.Queues()
	r.at = time.Now()
	return nil
}

// isReadable reports whether consumers read the queue, as far as this process knows.
func (r *routes) isReadable(q txn.Queue) bool {
	readable, _ := r.queues()
	return slices.Contains(readable, q)
}

// Route implements txn.Router.
func (r *routes) Route(_ context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error) {
	_, writable := r.queues()
	return d.Selector.Select(writable, in)
}

// RouteKnown implements txn.Routing.
func (r *routes) RouteKnown(ctx context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error) {
	return r.Route(ctx, d, in)
}

// Refresh implements txn.QueueWatch.
func (r *routes) Refresh(ctx context.Context, topic string) { _ = r.refresh(ctx, "refresh", topic) }

// Readable implements txn.QueueWatch.
func (r *routes) Readable(_ string, q txn.Queue) bool { return r.isReadable(q) }

// Unread implements delivery.Router.
func (r *routes) Unread(_ string, q txn.Queue) bool { return !r.isReadable(q) }

// Removed implements delivery.Router.
func (r *routes) Removed(ctx context.Context, _ string, q txn.Queue) (bool, error) {
	if err := r.refresh(ctx, "removed", q.String()); err != nil {
		return false, err
	}
	return !r.isReadable(q), nil
}

// Choose implements delivery.Router.
func (r *routes) Choose(_ context.Context, m txn.Message) (txn.Route, error) {
	_, writable := r.queues()
	return byKey{}.Select(writable, txn.SelectorInput{ShardKey: m.ShardKey})
}

// RetiredBrokers implements delivery.Router.
func (*routes) RetiredBrokers() []string { return nil }

// byKey is a selector that uses the shard key alone.
type byKey struct{}

// Name implements txn.Selector.
func (byKey) Name() string { return "key" }

// Select implements txn.Selector.
func (byKey) Select(queues []txn.Queue, in txn.SelectorInput) (txn.Route, error) {
	h := fnv.New32a()
	_, _ = h.Write([]byte(in.ShardKey))
	return txn.Route{Queue: queues[int(h.Sum32()%uint32(len(queues)))], Selector: "key"}, nil
}
