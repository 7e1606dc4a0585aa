package server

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

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/delivery"
	"github.com/txsvc/txsvc/internal/delivery/inquirer"
	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/http/operator"
	"github.com/txsvc/txsvc/internal/messages"
	"github.com/txsvc/txsvc/internal/participant"
	"github.com/txsvc/txsvc/internal/postgres/scheduled"
	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/routing"
	"github.com/txsvc/txsvc/internal/server/store"
	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/flow"
	"github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/util/cursor"
	"github.com/txsvc/txsvc/internal/util/failpoint"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// generation has the parts of a service that depend on its kinds. After a
// reload, a new generation takes the requests, and the old one stops. The
// database sees them as two replicas, so a reload keeps the same promises as a
// rolling restart.
type generation struct {
	*process
	plan           *Plan
	registry       *registry
	handler        nethttp.Handler
	requestTimeout time.Duration  // the longest time that a request of its kinds may take
	requests       sync.WaitGroup // the requests in flight
	checkbacks     sync.WaitGroup // the check-backs that are being answered
	replaced       chan struct{}  // closed when the next generation takes the requests

	store             *store.Store
	mq                *generationClient
	deadLetters       *deadletters.Service
	router            *routing.Router
	service           *flow.Service
	deliveries        *delivery.Service
	participantClient *participant.Client
	inquirer          *inquirer.Inquirer
	sender            *messages.Service
	sequences         *upkeep.Sequences
	ready             readiness
	readyMetrics      *readyMetrics

	loops          errgroup.Group
	stopBackground context.CancelFunc
}

// generationClient is a generation's RocketMQ client. Each generation has its
// own prefix for message ids, because the database tracks messages by this
// prefix (txn.ProducerOf).
type generationClient struct {
	Messaging
	idPrefix string // replaces the process's random part in message ids; empty for the first generation
}

// These offsets delimit the process's random part in an id from remoting.UniqKey.
const (
	idRandomStart = 12
	idRandomEnd   = 20
)

// NewUniqKey implements txn.Broker.
func (c *generationClient) NewUniqKey() string {
	key := c.Messaging.NewUniqKey()
	if c.idPrefix == "" {
		return key
	}

	return key[:idRandomStart] + c.idPrefix + key[idRandomEnd:]
}

// newClient gives a generation's client a new random prefix for message ids.
// The first generation uses the process's prefix.
func (p *process) newClient(mq Messaging) *generationClient {
	if !p.hasGeneration.Swap(true) {
		return &generationClient{Messaging: mq}
	}

	random := make([]byte, (idRandomEnd-idRandomStart)/2)
	_, _ = rand.Read(random) // never fails
	return &generationClient{Messaging: mq, idPrefix: strings.ToUpper(hex.EncodeToString(random))}
}

// newGeneration builds a generation without connecting it. Call stop if it was
// started, and close otherwise.
func (p *process) newGeneration(plan *Plan) (*generation, error) {
	g := &generation{
		process:        p,
		plan:           plan,
		registry:       newRegistry(),
		requestTimeout: p.timing.AnswerTimeout(plan.Kinds),
		replaced:       make(chan struct{}),
	}

	log := p.log
	timing := p.timing
	kinds := plan.Kinds

	g.store = store.New(p.db, p.residue, plan.Programs, plan.Bodies(), time.Now(), log)
	g.store.Raiser = p.floors
	g.store.ShareTopics(plan.publishedNames())
	store := g.store

	flowConfig := flow.Config{
		MaxInFlight:    p.MaxInFlight,
		MinConcurrency: minConcurrency(store.Pool().Config().MaxConns),
		Timing:         timing,
		Flights:        &p.flights,
		Origins:        store,
		Reached:        failpoint.Hook(),
	}
	ports := delivery.Ports{
		Budget:    store.Budget(),
		Store:     store,
		Published: store,
		Losses:    store,
		Topics:    plan.published,
		Repair:    plan.repairConfig(p.Retention),
		Scheduled: scheduled.New(store.DB),
		Stagger:   pause.RandomPart,
	}
	g.adaptToClient(&flowConfig, &ports)

	g.mq = p.newClient(p.connection.Messaging)
	g.deadLetters = g.newDeadLetters()
	g.router = routing.New(plan.Routes(timing), g.mq, g.store, g.registry, log)

	metrics := metrics.New(instruments.In(g.registry))
	metrics.Tracer = p.tracer
	metrics.Tally = &p.tally

	mq := g.mq
	router := g.router
	flowConfig.Health = mq.Health()
	ports.Health = mq.Health()
	ports.Router = router
	ports.Memory = p.backlogMemory

	var service *flow.Service // set below, because the service and the deliveries refer to each other
	ports.LastRequest = func() time.Time { return service.LastRequest() }
	ports.AreRequestsQueueing = func() bool { return service.HasQueue() }
	g.deliveries = delivery.New(ports, timing, metrics, g.registry, log)
	service = flow.NewService(flowConfig, kinds, router, mq, store, g.deliveries, metrics, log)
	g.service = service

	g.participantClient = participant.New(plan.endpoints, p.allowList, g.registry, log)
	g.inquirer = inquirer.New(store, service, g.participantClient, kinds, timing, ports.Budget,
		g.registry, log)
	g.sender = newMessages(p.Settings, plan.topics, router, mq, metrics, g.registry, log)
	g.sequences = upkeep.NewSequences(store.DB, log)

	g.ready = readiness{
		Dependencies: NewDependencies(store.DB, mq, router, kinds),
		deliveries:   g.deliveries,
		sequences:    g.sequences,
		authChecks:   p.auth.Checks,
		reload:       &p.reloadFailure,
		sql:          &sqlCheck{plan: plan, db: p.db, log: log},
	}
	g.readyMetrics = &readyMetrics{readiness: g.ready, timeout: timing.ConnectTimeout, stopping: p.stopping}
	g.registry.MustRegister(g.readyMetrics)

	var reconciler operator.Reconciler // an interface that holds a nil pointer would not be nil
	if r := g.deliveries.Reconciler(); r != nil {
		reconciler = r
	}

	var err error
	g.handler, err = http.New(http.Config{
		Transactions: service,
		Payloads:     store,
		Records:      flow.NewRecords(store, g.deliveries),
		Cursors:      cursor.NewSealer(store.CursorKey),
		Messages:     g.sender,
		Routes:       router,
		HalfMessages: mq,
		Readiness:    g.ready,
		Kinds:        kinds,
		Timing:       timing,
		Retention:    p.Retention,
		OpenAPI:      p.Code.OpenAPI,
		Gatherer:     prometheus.Gatherers{p.registry, g.registry},
		Registerer:   g.registry,
		Log:          p.requestLog,
		Hosts:        p.hosts(),
		Access:       p.auth.access,
		Audit:        p.auditRecords,
		CORS:         p.CORSOrigins,
		Stopping:     p.stopping,
		Tracer:       p.tracer,
		Consumers:    mq,
		DeadLetters:  g.deadLetters,
		Survey:       p.survey,
		Reconciler:   reconciler,
		Losses:       store,
		Memory:       p.requestMemory,
		Replaced:     g.replaced,
		Overload: http.Overload{
			Keys:         p.limiter,
			Transactions: refuseIfMisconfigured(mq, "nothing was changed", service.Refusal),
			Messages:     refuseIfMisconfigured(mq, "nothing was sent", g.sender.Refusal),
		},
		Activity: p.counts,
		Tally:    &p.tally,
		Topics:   TopicNames(plan.File),
	})
	if err != nil {
		return nil, errors.Join(err, g.close(context.Background()))
	}

	return g, nil
}

// start connects to the brokers, and starts the background work. ctx limits
// only the time to connect.
func (g *generation) start(ctx context.Context) error {
	if err := g.checkTopicTypes(ctx); err != nil {
		return errors.Join(err, g.close(context.WithoutCancel(ctx)))
	}

	// Must precede the first half message; KeepTrack retries.
	_ = g.store.Register(ctx, txn.ProducerOf(g.mq.NewUniqKey()))

	// Must precede the first ordered message; sequences.Run retries.
	_ = g.sequences.Check(ctx)

	// Must precede the first request; deliveries.Run retries.
	_ = g.deliveries.Declare(ctx)

	// Must precede the first request; router.Run retries.
	g.router.Load(ctx)
	g.router.LoadAccepted(ctx)

	err := g.connection.join(ctx, g)
	g.ready.logFailedChecks(ctx, g.log)
	if err != nil {
		return errors.Join(err, g.close(context.WithoutCancel(ctx)))
	}

	g.deliveries.RegisterBrokers(ctx)
	g.survey.Follow(TopicNames(g.plan.File), g.deadLetters)

	g.startLoops(ctx)

	return nil
}

// startLoops starts the background work, which runs until stopBackground is
// called.
func (g *generation) startLoops(ctx context.Context) {
	background, stopBackground := context.WithCancel(context.WithoutCancel(ctx))
	g.stopBackground = stopBackground

	// Cancelled only after the last delivery has ended.
	tracking, stopTracking := context.WithCancel(context.WithoutCancel(ctx))

	g.loops.Go(func() error {
		defer stopTracking()
		g.deliveries.Run(background)
		return nil
	})
	g.loops.Go(func() error { return g.router.Run(background) })

	run := func(ctx context.Context, loop func(context.Context)) {
		g.loops.Go(func() error {
			loop(ctx)
			return nil
		})
	}

	run(background, g.ready.sql.run)
	run(background, g.inquirer.Run)
	run(background, g.readyMetrics.run)
	run(background, g.store.Marks.Write)
	run(background, g.store.Clock.Run)
	run(background, g.sequences.Run)

	run(tracking, g.store.KeepTrack)
	run(tracking, g.store.Log.Write)
}

// closeTimeout limits the time in which a stopping generation unregisters from
// the brokers.
const closeTimeout = 5 * time.Second

// stop sends the messages that wait in memory, leaves the connection, and
// writes the last delivered marks. All requests must have ended. stopStart is when
// the stop began.
func (g *generation) stop(ctx context.Context, stopStart time.Time) error {
	ctx = context.WithoutCancel(ctx)
	g.drain(ctx, g.sender, g.log, stopStart)
	g.service.Wait()
	g.stopBackground()

	return g.close(ctx)
}

func (g *generation) close(ctx context.Context) error {
	closeCtx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()

	err := errors.Join(g.connection.leave(closeCtx, g), g.loops.Wait())
	g.participantClient.Close()
	g.store.Close()

	return err
}
