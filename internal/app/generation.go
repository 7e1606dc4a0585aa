package app

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	nethttp "net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/cursor"
	"github.com/txsvc/txsvc/internal/delivery"
	parties "github.com/txsvc/txsvc/internal/delivery/participants"
	"github.com/txsvc/txsvc/internal/failpoint"
	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/instruments"
	"github.com/txsvc/txsvc/internal/messages"
	"github.com/txsvc/txsvc/internal/participant"
	"github.com/txsvc/txsvc/internal/postgres/sequences"
	"github.com/txsvc/txsvc/internal/routing"
	"github.com/txsvc/txsvc/internal/txn"
)

// generation is all of a service that depends on its kinds, with connections of its own to the brokers. When the kinds change, a new
// generation takes the requests, and the old one ends as a replica does that stops. To the database and the brokers the two are two replicas, so
// every promise that holds while replicas are exchanged holds here, too.
type generation struct {
	*process
	plan     *plan
	registry *registry
	handler  nethttp.Handler
	requests sync.WaitGroup // that this generation has begun

	store      *store
	mq         *client
	router     *routing.Router
	deliveries *delivery.Service
	asker      *participant.Client
	undecided  *parties.Participants
	sender     *messages.Service
	places     *sequences.Keeper
	ready      readiness
	readyShown *readyMetrics

	loops          errgroup.Group
	stopBackground context.CancelFunc
}

// client is a generation's client of RocketMQ. The ids of its messages begin differently from those of other generations, because the
// database keeps track of messages by how their ids begin (txn.ProducerOf).
type client struct {
	messaging
	own string // in place of the constant that all ids of the process have; empty: that one, for the first generation
}

// The constant of the process in an id, as remoting.UniqKey makes it: behind address and process id.
const ownBegins, ownEnds = 12, 20

// NewUniqKey implements txn.Broker.
func (c *client) NewUniqKey() string {
	key := c.messaging.NewUniqKey()
	if c.own == "" {
		return key
	}
	return key[:ownBegins] + c.own + key[ownEnds:]
}

// ownClient wraps the client of a generation. The first one of a process keeps its ids.
func (p *process) ownClient(mq messaging) *client {
	if !p.served.Swap(true) {
		return &client{messaging: mq}
	}
	own := make([]byte, (ownEnds-ownBegins)/2)
	_, _ = rand.Read(own) // never fails
	return &client{mq, strings.ToUpper(hex.EncodeToString(own))}
}

// generation makes a generation, which connects to nothing before it is started. It has to be closed, or stopped once it was started.
func (p *process) generation(plan *plan) (*generation, error) {
	g := &generation{process: p, plan: plan, registry: newRegistry()}
	log, timing, kinds := p.log, p.timing, plan.kinds
	g.store = newStore(p.db, plan.programs, retainedBodies(kinds), log)
	store := g.store
	flow := txn.Config{MaxInFlight: p.MaxInFlight, WorkAtOnce: workAtOnce(store.Pool().Config().MaxConns), Timing: timing, Reached: failpoint.Hook()}
	ports := delivery.Ports{
		Store: store, History: store, Published: store, Stranded: store, Topics: plan.published,
	}
	opened, err := p.broker.open(kinds, &flow, &ports, g.registry, log)
	if err != nil {
		g.store.Close()
		return nil, err
	}
	g.mq = p.ownClient(opened)
	g.router = routing.New(plan.routes(timing), g.mq, g.store, g.registry, log)
	metrics := txn.NewMetrics(instruments.In(g.registry))
	metrics.Tracer = p.tracer
	mq, router := g.mq, g.router
	ports.Queues, ports.Router, ports.Retired = router, router, router
	var service *txn.Service // it needs the deliveries, and they ask it only after their start
	ports.LastRequest = func() time.Time { return service.LastRequest() }
	g.deliveries = delivery.New(ports, timing, metrics, g.registry, log)
	service = txn.NewService(flow, kinds, router, mq, store, g.deliveries, metrics, log)
	g.asker = participant.New(plan.endpoints, p.allow, g.registry, log)
	g.undecided = parties.New(store, service, g.asker, kinds, timing, g.registry, log)
	g.sender = newMessages(p.settings, plan.topics, router, mq, metrics, g.registry, log)
	g.places = sequences.New(store.DB, log)
	g.ready = readiness{dependencies{store.DB, mq, router, spares(kinds)}, g.deliveries, p.guard.checks, &p.refusal}
	g.readyShown = &readyMetrics{readiness: g.ready, within: timing.ReadyWithin, stopping: p.stopping}
	g.registry.MustRegister(g.readyShown)
	g.handler, err = http.New(http.Config{
		Transactions: service, Payloads: store, Records: txn.NewRecords(store, g.deliveries), Cursors: cursor.NewSealer(store.CursorKey), Messages: g.sender, Routes: router, HalfMessages: mq,
		Readiness: g.ready, Kinds: kinds, Timing: timing, Retention: p.Retention, OpenAPI: p.code.OpenAPI, Gatherer: prometheus.Gatherers{p.registry, g.registry}, Registerer: g.registry,
		Log: log, Hosts: p.hosts(), Access: p.guard.access, Audit: p.actions, CORS: p.CORSOrigins, Stopping: p.stopping, Tracer: p.tracer,
		Overload: http.Overload{Keys: p.limiter, Transactions: unless(mq, "nothing was changed", service.Refusal), Messages: unless(mq, "nothing was sent", g.sender.Refusal)},
	})
	if err != nil {
		return nil, errors.Join(err, g.close(context.Background()))
	}
	return g, nil
}

// start connects to the brokers, as long as ctx allows, and begins the work in the background, which goes on until stop.
func (g *generation) start(ctx context.Context) error {
	_ = g.store.Register(ctx, txn.ProducerOf(g.mq.NewUniqKey())) // before there are half messages; KeepTrack tries again
	_ = g.places.Look(ctx)                                       // before there are ordered messages; Run tries again
	err := g.mq.Start(ctx, g.router.Topics(), g.deliveries.Checkback)
	g.ready.logMissing(ctx, g.log)
	if err != nil {
		return errors.Join(err, g.close(context.WithoutCancel(ctx)))
	}
	background, stopBackground := context.WithCancel(context.WithoutCancel(ctx))
	tracking, stopTracking := context.WithCancel(context.WithoutCancel(ctx)) // until the last delivery has ended
	g.stopBackground = stopBackground
	g.loops.Go(func() error { defer stopTracking(); return g.deliveries.Run(background) })
	g.loops.Go(func() error { return g.router.Run(background) })
	for _, loop := range []func(context.Context){
		g.undecided.Run, g.readyShown.run, g.store.Marks.Write, g.store.residue.Run, g.store.clock.Run, g.places.Run,
	} {
		g.loops.Go(func() error { loop(background); return nil })
	}
	for _, loop := range []func(context.Context){g.store.KeepTrack, g.store.Log.Write} {
		g.loops.Go(func() error { loop(tracking); return nil })
	}
	return nil
}

// closeWithin bounds what a generation still tells brokers when it ends.
const closeWithin = 5 * time.Second

// stop sends the messages that wait in memory, unregisters from the brokers, and writes the last delivered marks. No request is in flight any
// more. The stop has begun at the time.
func (g *generation) stop(ctx context.Context, began time.Time) error {
	ctx = context.WithoutCancel(ctx)
	g.drain(ctx, g.sender, g.log, began)
	g.stopBackground()
	return g.close(ctx)
}

func (g *generation) close(ctx context.Context) error {
	closing, cancel := context.WithTimeout(ctx, closeWithin)
	defer cancel()
	err := errors.Join(g.mq.Close(closing), g.loops.Wait())
	g.asker.Close()
	g.store.Close()
	return err
}
