package delivery

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/txn/tally"
	"github.com/txsvc/txsvc/internal/util/budget"
)

// gauges counts the pending rows for the metrics and /readyz. While the
// database cannot be read, the counts are absent, because nobody knows them.
// But the age of the oldest row keeps growing, so that an alert on it fires: as
// far as known, that row is still pending, and there may be others.
type gauges struct {
	store   Store
	router  Router
	health  Health
	proxied bool
	timing  txn.Timing
	metrics *metrics.Metrics
	log     *slog.Logger
	budget  *budget.Time

	reasonsCleared map[string]bool // brokers that answer, and whose rows do not say otherwise; only measure uses it

	mu        sync.Mutex
	last      *txn.Pending // nil before the first count
	countedAt time.Time    // time of the last count, or of the start
	failed    bool         // the last count failed
	// Messages that wait for each broker that does not answer, even if no name
	// server lists it any more.
	stranded map[string]int64
}

var (
	descPending = prometheus.NewDesc("txsvc_delivery_pending",
		"Committed messages that are not yet known to be visible. Large backlogs are estimated. "+
			"Absent while the database cannot be read.", nil, nil)
	descParked = prometheus.NewDesc("txsvc_delivery_parked",
		"Pending messages that the broker refused for good, and that wait for an operator. "+
			"Absent while the database cannot be read.", nil, nil)
	descOldest = prometheus.NewDesc("txsvc_delivery_oldest_pending_seconds",
		"Age of the oldest pending message. While the database cannot be read, this is a growing upper bound.",
		nil, nil)
	descFailed = prometheus.NewDesc("txsvc_delivery_reading_failed",
		"1 while the pending messages cannot be counted in the database.", nil, nil)
	descStranded = prometheus.NewDesc("txsvc_delivery_stranded",
		"Committed messages that wait for a broker that does not answer.", []string{"broker"}, nil)
	descLate = prometheus.NewDesc("txsvc_scheduled_late_seconds",
		"How long the most overdue scheduled message has waited to be published. "+
			"Absent while the database cannot be read.", nil, nil)
)

const (
	gaugesInterval = 5 * time.Second // the usual time between two counts
	reasonLimit    = 500             // rows of one broker that get a pending reason after each count
)

// Describe implements prometheus.Collector.
func (m *gauges) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{descPending, descParked, descOldest, descFailed, descStranded, descLate} {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (m *gauges) Collect(ch chan<- prometheus.Metric) {
	m.mu.Lock()
	defer m.mu.Unlock()

	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}

	failed := 0.0
	oldest := time.Duration(0)
	if m.failed {
		failed = 1
		oldest = time.Since(m.countedAt)
	}
	if m.last != nil && m.last.Count > 0 {
		oldest = m.last.Oldest + time.Since(m.countedAt)
	}
	gauge(descFailed, failed)
	gauge(descOldest, oldest.Seconds())

	if !m.failed && m.last != nil {
		gauge(descPending, float64(m.last.Count))
		gauge(descParked, float64(m.last.Parked))
		gauge(descLate, m.last.Overdue.Seconds())
	}

	for broker, n := range m.stranded {
		gauge(descStranded, float64(n), broker)
	}
}

// measure counts the pending rows, and returns the pause before the next count.
func (m *gauges) measure(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, m.timing.CallTimeout)
	defer cancel()

	began := time.Now()
	p, err := m.store.Pending(ctx)

	m.mu.Lock()
	m.failed = err != nil
	if !m.failed {
		m.last = &p
		m.countedAt = began
		m.metrics.Tally.SetBacklog(tally.Backlog{Pending: p, At: began})
	}
	m.mu.Unlock()

	if err == nil {
		err = m.findStranded(ctx, p)
	}
	if err != nil {
		m.log.DebugContext(ctx, "failed to count pending deliveries", "error", err)
		return gaugesInterval
	}

	return max(gaugesInterval, m.budget.Charge("count pending", time.Since(began)))
}

// findStranded counts the rows of brokers that do not answer, and keeps the
// pending reasons in the rows up to date.
func (m *gauges) findStranded(ctx context.Context, p txn.Pending) (err error) {
	var waiting map[string]int64
	if p.Count > 0 {
		if waiting, err = m.store.Waiting(ctx); err != nil {
			return err
		}
	}

	brokers := slices.Sorted(maps.Keys(waiting))
	maps.DeleteFunc(waiting, func(broker string, _ int64) bool { return m.health.State(broker).Answers() })

	m.mu.Lock()
	m.stranded = waiting
	m.mu.Unlock()

	for _, broker := range brokers {
		if err := m.updateReasons(ctx, broker, waiting[broker] > 0); err != nil {
			return err
		}
	}

	return nil
}

// updateReasons writes into the rows of a silent broker why they wait, and removes that
// reason when the broker answers again. No delivery does either, because nobody
// claims the rows of a silent broker, or those behind a parked message.
func (m *gauges) updateReasons(ctx context.Context, broker string, silent bool) error {
	switch {
	case silent && !slices.Contains(m.router.RetiredBrokers(), broker):
		delete(m.reasonsCleared, broker)
		return m.store.SetPendingReason(ctx, broker, silentReason(broker, m.proxied), reasonLimit)
	case m.reasonsCleared[broker]:
		return nil
	}

	n, err := m.store.ClearPendingReason(ctx, broker, silentReason(broker, m.proxied), reasonLimit)
	m.reasonsCleared[broker] = n == 0 && err == nil

	return err
}

func (m *gauges) strandedReasons() map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()

	reasons := make(map[string]string)
	for broker, n := range m.stranded {
		if m.proxied {
			reasons[broker] = fmt.Sprintf("%d committed messages wait for broker %s, because %s",
				n, broker, silentProxy)
			continue
		}
		reasons[broker] = fmt.Sprintf("%d committed messages wait for broker %[2]s, which does not answer; "+
			"if it never comes back, txsvc route gone %[2]s sends them to other queues", n, broker)
	}

	return reasons
}
