package server

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// readinessInterval is the pause between two readiness checks for the metrics.
const readinessInterval = 5 * time.Second

// readyMetrics exports the checks of /readyz. It runs them in the background,
// because a scrape must not wait for a silent dependency.
type readyMetrics struct {
	readiness http.Readiness
	timeout   time.Duration // the same time limit as in /readyz
	stopping  <-chan struct{}

	mu        sync.Mutex
	checks    []http.Check
	hasResult bool
}

var (
	descReady = prometheus.NewDesc("txsvc_ready",
		"1 while /readyz answers 200. It is 0 during startup and shutdown, and while an essential dependency is down.",
		nil, nil)
	descCheck = prometheus.NewDesc("txsvc_check_ok",
		"1 while this check of /readyz passes, 0 while it fails or is degraded.", []string{"check"}, nil)
)

// run repeats the readiness checks every readinessInterval until ctx is done.
func (m *readyMetrics) run(ctx context.Context) {
	pause.Staggered(ctx, pause.RandomPart, pause.Periodic(readinessInterval, m.refresh))
}

func (m *readyMetrics) refresh(ctx context.Context) {
	checkCtx, cancel := context.WithTimeout(ctx, m.timeout)
	defer cancel()

	checks := m.readiness.Ready(checkCtx)
	if ctx.Err() != nil { // the checks failed only because the service stops
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	m.checks = checks
	m.hasResult = true
}

// Describe implements prometheus.Collector.
func (m *readyMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- descReady
	ch <- descCheck
}

// Collect implements prometheus.Collector.
func (m *readyMetrics) Collect(ch chan<- prometheus.Metric) {
	m.mu.Lock()
	defer m.mu.Unlock()

	ready := m.hasResult && http.CanServe(m.checks)
	select {
	case <-m.stopping:
		ready = false
	default:
	}

	ch <- prometheus.MustNewConstMetric(descReady, prometheus.GaugeValue, boolToFloat(ready))
	for _, c := range m.checks {
		ch <- prometheus.MustNewConstMetric(descCheck, prometheus.GaugeValue, boolToFloat(c.OK), c.Name)
	}
}

func boolToFloat(value bool) float64 {
	if value {
		return 1
	}
	return 0
}
