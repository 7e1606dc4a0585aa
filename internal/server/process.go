package server

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/listener"
	"github.com/txsvc/txsvc/internal/localtx/residue"
	"github.com/txsvc/txsvc/internal/participant"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/activity"
	"github.com/txsvc/txsvc/internal/postgres/apikeys"
	"github.com/txsvc/txsvc/internal/postgres/audit"
	"github.com/txsvc/txsvc/internal/postgres/floors"
	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/survey"
	"github.com/txsvc/txsvc/internal/telemetry/traces"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/flow"
	"github.com/txsvc/txsvc/internal/txn/tally"
	"github.com/txsvc/txsvc/internal/util/quota"
	"github.com/txsvc/txsvc/internal/util/repeats"
)

// process has the parts of a service that survive a reload: the database, the
// RocketMQ client, keys, certificates, and their metrics.
type process struct {
	Settings
	timing        txn.Timing
	log           *slog.Logger // counts repeated warnings
	requestLog    *slog.Logger // has one record for each request
	warnings      *repeats.Handler
	registry      *registry
	db            *postgres.DB
	floors        *floors.Raiser // it outlasts reloads
	residue       *residue.Watcher
	flights       flow.Flights // the running requests of all generations
	connection    *connection
	survey        *survey.Survey // it outlasts reloads, because it compares readings
	databaseKeys  *apikeys.Table
	auditRecords  *audit.Records
	tally         tally.Tally
	counts        *activity.Counts
	auth          *authentication
	tenants       *apikeys.Tenants
	limiter       *access.Limiter
	requestMemory *quota.Pool // the memory for requests
	backlogMemory *quota.Pool // the memory for messages that are read from the database
	allowList     participant.Allow
	stopping      <-chan struct{}
	connections   *listener.Connections // the open connections of HTTP clients
	tracer        *traces.Tracer
	hasGeneration atomic.Bool     // the first generation has been built
	sweeper       *upkeep.Sweeper // nil: transactions are kept for ever
	reloadFailure reloadFailure   // whether the last reload failed
}

// newProcess reads keys and certificates. It does not connect to anything but
// the issuer of tokens.
func newProcess(ctx context.Context, s Settings, timing txn.Timing, requestLog *slog.Logger) (*process, error) {
	allowList, err := s.allowList()
	if err != nil {
		return nil, err
	}

	warnings := repeats.New(requestLog.Handler())
	log := slog.New(warnings)

	p := &process{
		Settings:      s,
		timing:        timing,
		log:           log,
		requestLog:    requestLog,
		warnings:      warnings,
		registry:      newRegistry(),
		limiter:       s.limiter(),
		allowList:     allowList,
		stopping:      ctx.Done(),
		requestMemory: quota.New(quota.Requests),
		backlogMemory: quota.New(quota.Backlogs),
		tracer:        traces.New(ctx, Version(), log),
	}

	p.db, err = OpenDatabase(ctx, s.PoolURL(s.DatabaseURL), timing, log)
	if err != nil {
		p.tracer.Close(ctx)
		return nil, err
	}
	p.floors = floors.New(p.db)
	p.residue = residue.New(p.db, log)
	p.db.Pool().StayPassiveOnCopies()

	p.databaseKeys = apikeys.New(p.db, log)
	p.auditRecords = audit.New(p.db, log)
	p.counts = activity.New(p.db, &p.tally, log)

	p.auth, err = s.AuthOptions.Open(ctx, s.ExtraKeys, p.databaseKeys, log)
	if err != nil {
		p.close(ctx)
		return nil, err
	}

	mq, err := s.Broker.open(log)
	if err != nil {
		p.close(ctx)
		return nil, err
	}
	p.connection = &connection{Messaging: mq}
	p.survey = newSurvey(mq)
	p.registry.MustRegister(consumerMetrics{p.survey})

	p.tenants = apikeys.NewTenants(p.db, p.auth.tenants, log)
	p.auth.access.Anonymous = s.Anonymous
	p.auth.access.Tenants = p.tenants

	if p.auth.access.Authenticator != nil && p.auth.tls == nil && !s.IsLoopback() {
		log.WarnContext(ctx, "TLS is off; API keys and tokens are not encrypted on the network")
	}

	expiries := keyExpiries{list: p.auth.Expiries, log: log}
	p.registry.MustRegister(expiries)
	if s.requiresKey() {
		p.auth.loops = append(p.auth.loops, expiries.Run)
	}

	registerProcessMetrics(p.registry)
	p.registry.MustRegister(p.db.Collector())
	p.connections = listener.NewConnections(s.MaxConnections, timing.IdleTimeout, p.registry)

	if p.Retention > 0 {
		p.sweeper = upkeep.NewSweeper(p.db, p.Retention, p.registry, log)
	}

	return p, nil
}

// close releases the shared parts, after the last generation has stopped.
func (p *process) close(ctx context.Context) {
	p.tracer.Close(ctx)
	p.db.Close()
	p.warnings.Flush()
}

// startFirst reads the API keys from the database, if it is configured to hold any,
// and starts the first generation.
func (p *process) startFirst(ctx context.Context, first *generation) error {
	ctx, cancel := context.WithTimeout(ctx, StartTimeout)
	defer cancel()

	if p.APIKeysDB {
		p.databaseKeys.Read(ctx)
	}
	p.tenants.Update(ctx)

	return first.start(ctx)
}

// run reloads keys, certificates and tenants in the background, watches the database's
// code and the consumer groups, and writes the counts. stop ends that, and waits for it.
func (p *process) run(ctx context.Context) (stop func()) {
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))

	var loops sync.WaitGroup
	for _, loop := range append(p.auth.loops, p.tenants.Run, p.counts.Run, p.residue.Run, p.survey.Run) {
		loops.Go(func() { loop(background) })
	}
	if p.sweeper != nil {
		loops.Go(func() { p.sweeper.Run(background) })
		loops.Go(func() { p.auditRecords.Run(background, max(audit.MinRetention, p.Retention)) })
	}

	return func() {
		cancel()
		loops.Wait()
	}
}
