package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/txsvc/txsvc/internal/access"
	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/failpoint"
	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/txn"
)

type serveCommand struct {
	database
	broker
	server
}

var errNoConfig = errors.New("TXSVC_CONFIG is not set: it names the YAML file of kinds (see docs/configuration.md)")

// Run serves until a signal comes.
func (c *serveCommand) Run(ctx context.Context, code Code, out output) error {
	if err := errors.Join(c.server.validate(false), c.database.validate(), c.broker.validate()); err != nil {
		return err
	}
	if out.json {
		c.LogFormat = "json"
	}
	if c.Config == "" {
		return errNoConfig
	}
	file, err := config.Load(c.Config, code.Selectors)
	if err != nil {
		return err
	}
	listener, err := c.listen(ctx)
	if err != nil {
		return err
	}
	changes := make(chan os.Signal, 1)
	signal.Notify(changes, syscall.SIGHUP)
	defer signal.Stop(changes)
	return serve(ctx, listener, settings{
		code: code, database: c.database, broker: c.broker, server: c.server, file: file,
		changes: changes, reread: func(context.Context) (*config.File, error) { return config.Load(c.Config, code.Selectors) },
	}, c.logger(out.stderr), nil)
}

// settings is all that a running service needs to know.
type settings struct {
	code Code
	database
	broker
	server
	file *config.File
	// changes signals that reread should be called; nil: the configuration is never reloaded.
	changes <-chan os.Signal
	reread  func(ctx context.Context) (*config.File, error)
	taken   func(file *config.File) // called after each successful reload; may be nil
	// own has keys in addition to the configured ones, or is nil. If anonymous is set, requests need no key.
	own       *access.Keyring
	anonymous bool
}

// startTimeout limits the first attempt to reach the dependencies. After it, the service starts anyway and keeps trying.
const startTimeout = 10 * time.Second

// listen runs before anything else starts, so that an address in use is reported at once.
func (s server) listen(ctx context.Context) (net.Listener, error) {
	listener, err := http.Listen(ctx, s.Listen)
	if err != nil {
		return nil, fmt.Errorf("TXSVC_LISTEN=%s: %w", s.Listen, err)
	}
	return listener, nil
}

// serve runs the service until ctx is done, and then stops it in an order that loses nothing: accept no requests, finish those
// in flight, send the messages that wait in memory, unregister from the brokers, write the last delivered marks.
// started is called when requests are accepted. The listener is closed in any case.
func serve(ctx context.Context, listener net.Listener, s settings, log *slog.Logger, started func()) error {
	defer listener.Close()
	for _, odd := range s.file.Warnings {
		log.WarnContext(ctx, "odd in the configuration", "place", odd.String())
	}
	timing := failpoint.Tune(txn.DefaultTiming())
	plan, err := s.planFor(s.file, timing)
	if err != nil {
		return err
	}
	p, err := newProcess(ctx, s, timing, log)
	if err != nil {
		return err
	}
	defer p.close(ctx)
	first, err := p.generation(plan)
	if err != nil {
		return err
	}
	if err := p.begin(ctx, first); err != nil {
		return err
	}
	log.InfoContext(ctx, "serving", "address", listener.Addr().String(), "kinds", len(plan.kinds), "version", version())
	if started != nil {
		started()
	}
	stopRunning := p.run(ctx)
	exchange := newExchange(p, first)
	exchanged := exchange.follow(ctx)
	stopping := make(chan time.Time, 1)
	context.AfterFunc(ctx, func() {
		stopping <- time.Now()
		log.InfoContext(ctx, "stopping", "listener_closes_in", s.DrainDelay.String(), "requests_end_within", s.ShutdownTimeout.String())
	})
	transport := http.Transport{TLS: p.guard.tls, H2C: s.H2C, Connections: p.connections}
	err = http.Serve(ctx, http.NewServer(exchange, transport, log, timing, plan.kinds), transport.Connections.Listener(listener), http.Stop{DrainDelay: s.DrainDelay, Timeout: s.ShutdownTimeout})
	began := time.Now()
	if ctx.Err() != nil {
		began = <-stopping
	}
	err = errors.Join(err, exchange.stop(ctx, exchanged, began))
	stopRunning()
	log.InfoContext(ctx, "stopped")
	return err
}

// unless wraps refusal, which says why a request is refused. The result also refuses all requests while a configured name server
// turns out to be another sort of server. undone is the text that tells clients that the request had no effect.
func unless(mq messaging, undone string, refusal func() error) func() error {
	return func() error {
		if err := mq.Misconfigured(); err != nil {
			return txn.Undone(txn.Coded(err, "the service is not configured"), undone)
		}
		return refusal()
	}
}

// registerProgram registers the metrics of the Go runtime, the process and the build.
func registerProgram(reg prometheus.Registerer) {
	info := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "txsvc_build_info", Help: "Always 1; the version is a label.", ConstLabels: prometheus.Labels{"version": version()},
	})
	info.Set(1)
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), info)
}

// workAtOnce returns how many transactions may always run at once. That is more than there are database connections, because
// transactions spend half of their time at the broker, and share connections under load. docs/benchmark.md shows how the number
// trades throughput for latency.
func workAtOnce(connections int32) int { return max(1, int(connections)*3/2) }
