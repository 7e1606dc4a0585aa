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
	// changes has a value whenever the file of kinds is to be read again, which reread does; nil: never.
	changes <-chan os.Signal
	reread  func(ctx context.Context) (*config.File, error)
	taken   func(file *config.File) // is called when what was read again is served; nil: nobody has to know
	// own are keys besides those that are configured; nil: none. With anonymous, a request needs none.
	own       *access.Keyring
	anonymous bool
}

// startTimeout bounds the first attempt to reach all dependencies. The service starts without those that it cannot reach, and goes on trying.
const startTimeout = 10 * time.Second

// listen comes first: an address that is taken is found before anything is started.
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
	timing := txn.DefaultTiming()
	plan, err := s.code.plan(s.file, s.participants, timing)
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

// unless returns the refusal of a request, and refuses all while a configured name server is none. undone is what clients can rely on.
func unless(mq messaging, undone string, refusal func() error) func() error {
	return func() error {
		if err := mq.Misconfigured(); err != nil {
			return txn.Undone(txn.Coded(err, "the service is not configured"), undone)
		}
		return refusal()
	}
}

// registerProgram registers the metrics of the program itself.
func registerProgram(reg prometheus.Registerer) {
	info := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "txsvc_build_info", Help: "Always 1; the version is a label.", ConstLabels: prometheus.Labels{"version": version()},
	})
	info.Set(1)
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), info)
}

// workAtOnce is how many transactions may work at once in any case, for this number of database connections: enough to use what there is, and few
// enough to be fast. They are more than connections, because half of their time they are at the broker, and under load several share a
// connection. docs/benchmark.md has what it comes to.
func workAtOnce(connections int32) int { return max(1, int(connections)*3/2) }
