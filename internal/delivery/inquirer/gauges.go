package inquirer

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/txn"
)

var (
	descPrepared = prometheus.NewDesc("txsvc_prepared",
		"External transactions that wait for the other service's decision. Absent while the database cannot be read.",
		[]string{"kind"}, nil)
	descExpiring = prometheus.NewDesc("txsvc_prepared_expiring",
		"Prepared transactions that expire within a fifth of their allowed time and within 10 minutes, or have expired.",
		[]string{"kind"}, nil)
	descOverdue = prometheus.NewDesc("txsvc_prepared_overdue",
		"Prepared transactions that have expired, were committed with an invalid payload, "+
			"or have no expiry and are older than an hour.",
		[]string{"kind"}, nil)
	descOldest = prometheus.NewDesc("txsvc_prepared_oldest_seconds",
		"Age of the oldest prepared transaction. Absent while the database cannot be read.", []string{"kind"}, nil)
)

// gauges exports the latest counts of prepared transactions as metrics. It
// exports nothing while the counts are unknown.
type gauges struct {
	kinds []*txn.Kind

	mu     sync.Mutex
	counts map[string]txn.PreparedCount // by kind; nil: not known
}

func newGauges(reg prometheus.Registerer, kinds []*txn.Kind) *gauges {
	g := &gauges{kinds: kinds}
	reg.MustRegister(g)

	return g
}

// Describe implements prometheus.Collector.
func (g *gauges) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{descPrepared, descExpiring, descOverdue, descOldest} {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (g *gauges) Collect(ch chan<- prometheus.Metric) {
	g.mu.Lock()
	defer g.mu.Unlock()

	for kind, c := range g.counts {
		for desc, value := range map[*prometheus.Desc]float64{
			descPrepared: float64(c.Count),
			descExpiring: float64(c.Expiring),
			descOverdue:  float64(c.Overdue),
			descOldest:   c.Oldest.Seconds(),
		} {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, kind)
		}
	}
}

// set stores the counts. External kinds of this process without a count get zero.
func (g *gauges) set(counts []txn.PreparedCount, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.counts = nil
	if err != nil {
		return
	}

	g.counts = make(map[string]txn.PreparedCount)
	for _, kind := range g.kinds {
		g.counts[kind.Name] = txn.PreparedCount{}
	}
	for _, c := range counts {
		g.counts[c.Kind] = c
	}
}

// measure counts the prepared transactions, and returns the pause before the
// next count. It pauses the searches of the kinds that have no rows.
func (i *Inquirer) measure(ctx context.Context) time.Duration {
	began := time.Now()
	counts, err := i.rows.CountPrepared(ctx, expiringSoon)
	i.gauges.set(counts, err)

	isEmpty := err == nil && len(counts) == 0
	i.others.setPaused(isEmpty)

	hasRows := make(map[string]bool, len(counts))
	for _, c := range counts {
		hasRows[c.Kind] = true
	}

	// The count of a large table is too costly to be repeated in time.
	throttle := i.budget.Charge("count prepared", time.Since(began))
	replacesSearches := isEmpty || err == nil && throttle <= emptyInterval

	next := max(gaugesInterval, throttle)
	for kind, s := range i.searches {
		isIdle := replacesSearches && !hasRows[kind]
		s.setPaused(isIdle)
		if isIdle {
			next = emptyInterval
		}
	}

	return next
}
