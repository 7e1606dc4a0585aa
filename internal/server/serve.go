// Package server wires the other packages into a running service: its settings,
// its start and stop, the reload of its configuration, and its readiness.
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/http/listener"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// Settings has everything that a running service needs to know.
type Settings struct {
	Code Code
	Database
	Broker
	Options
	File *config.File

	// ReloadSignals signals that ReadConfig should be called; nil: the
	// configuration is never reloaded.
	ReloadSignals <-chan os.Signal
	ReadConfig    func(ctx context.Context) (*config.File, error)
	OnReload      func(file *config.File) // called after each successful reload; may be nil

	ExtraKeys *access.Keyring // keys in addition to the configured ones; may be nil
	Anonymous bool            // requests need no key
}

// StartTimeout limits the first attempt to reach the dependencies. After it,
// the service starts anyway and keeps trying.
const StartTimeout = 10 * time.Second

// Listener opens the port. It is called before anything else starts, so that an
// address in use is reported at once.
func (s Options) Listener(ctx context.Context) (net.Listener, error) {
	socket, err := listener.Listen(ctx, s.Listen)
	if err != nil {
		return nil, fmt.Errorf("TXSVC_LISTEN=%s: %w", s.Listen, err)
	}

	return socket, nil
}

// Serve runs the service until ctx is done, and then stops it in an order that
// loses nothing: accept no requests, finish those in flight, send the messages
// that wait in memory, unregister from the brokers, write the last delivered
// marks. onStarted is called when requests are accepted. The listener is closed
// in any case.
func Serve(ctx context.Context, socket net.Listener, s Settings, log *slog.Logger, onStarted func()) error {
	defer socket.Close()

	for _, warning := range s.File.Warnings {
		log.WarnContext(ctx, "possible mistake in the configuration", "place", warning.String())
	}

	timing := failpoint.Tune(txn.DefaultTiming())
	plan, err := s.planFor(s.File, timing)
	if err != nil {
		return err
	}

	p, err := newProcess(ctx, s, timing, log)
	if err != nil {
		return err
	}
	defer p.close(ctx)

	first, err := p.newGeneration(plan)
	if err != nil {
		return err
	}
	if err := p.startFirst(ctx, first); err != nil {
		return err
	}
	p.residue.Start(ctx)

	log.InfoContext(ctx, "serving", "address", socket.Addr().String(), "kinds", len(plan.Kinds), "version", Version())
	if onStarted != nil {
		onStarted()
	}

	stopRunning := p.run(ctx)
	reloader := newReloader(p, first)
	reloading := reloader.reloadOnSignal(ctx)

	stopping := make(chan time.Time, 1)
	context.AfterFunc(ctx, func() {
		stopping <- time.Now()
		log.InfoContext(ctx, "stopping",
			"listener_closes_in", s.DrainDelay.String(), "requests_end_within", s.ShutdownTimeout.String())
	})

	transport := listener.Transport{TLS: p.auth.tls, H2C: s.H2C, Connections: p.connections}
	server := listener.NewServer(reloader, transport, log, timing, plan.Kinds)
	err = listener.Serve(ctx, server, transport.Connections.Listener(socket), listener.Stop{
		DrainDelay: s.DrainDelay,
		Timeout:    s.ShutdownTimeout,
	})

	stopStart := time.Now()
	if ctx.Err() != nil {
		stopStart = <-stopping
	}

	err = errors.Join(err, reloader.stop(ctx, reloading, stopStart))
	stopRunning()

	log.InfoContext(ctx, "stopped")
	return err
}

// refuseIfMisconfigured wraps refusal, which says why a request is refused. The
// result also refuses all requests while a configured name server turns out to
// be another type of server. undone is the text that tells clients that the
// request had no effect.
func refuseIfMisconfigured(mq Messaging, undone string, refusal func() error) func() error {
	return func() error {
		if err := mq.Misconfigured(); err != nil {
			return txn.WithNote(txn.ToClientError(err, "the service is not configured"), undone)
		}
		return refusal()
	}
}

// registerProcessMetrics registers the metrics of the Go runtime, the process
// and the build.
func registerProcessMetrics(reg prometheus.Registerer) {
	info := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "txsvc_build_info",
		Help:        "Always 1; the version is a label.",
		ConstLabels: prometheus.Labels{"version": Version()},
	})
	info.Set(1)

	reg.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		info,
	)
}

// minConcurrency returns how many transactions may always run at once. That is more
// than there are database connections, because transactions spend half of their
// time at the broker, and share connections under load. At one transaction per
// connection or fewer, an overloaded service falls below 0.9 of its capacity
// (bench -overload). A larger number raises latency.
func minConcurrency(connections int32) int { return max(1, int(connections)*3/2) }
