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

	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/delivery/groups"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Retired knows the brokers that operators have declared gone for good.
type Retired interface {
	// RetiredBrokers returns the names of the retired brokers without a database query.
	RetiredBrokers() []string
}

// Stranded knows the rows that wait for brokers.
type Stranded interface {
	// MoveAll gives claimed rows other queues; see claimed.Retired.
	MoveAll(ctx context.Context, moves []txn.Move) (map[string]bool, error)
	// Waiting counts the committed messages that wait for each broker, except parked ones.
	Waiting(ctx context.Context) (map[string]int64, error)
}

// retired knows which brokers are retired. A retired broker that does not answer is "gone": its rows are claimed and moved to
// other queues.
type retired struct {
	Stranded

	declared Retired
	evidence *evidence.Evidence
}

// IsRetired implements claimed.Retired.
func (r *retired) IsRetired(broker string) bool {
	return slices.Contains(r.declared.RetiredBrokers(), broker)
}

// IsGone implements claimed.Retired.
func (r *retired) IsGone(broker string) bool {
	return r.IsRetired(broker) && !r.evidence.Answers(broker)
}

// reachable says for which brokers rows can be delivered: brokers that answer and store messages, and brokers that are gone
// for good, because their rows get other queues.
type reachable struct {
	brokers  groups.Brokers
	evidence *evidence.Evidence
	retired  *retired // nil: no broker is retired
}

// Brokers implements groups.Brokers.
func (r reachable) Brokers() []string { return r.with(r.brokers.Brokers()) }

// Claimable returns the known brokers whose rows with half messages can be claimed.
func (r reachable) Claimable(known []string) []string { return r.with(r.evidence.Claimable(known)) }

func (r reachable) with(brokers []string) []string {
	if r.retired == nil {
		return brokers
	}
	for _, broker := range r.retired.declared.RetiredBrokers() {
		if r.isGone(broker) && !slices.Contains(brokers, broker) {
			brokers = append(slices.Clip(brokers), broker)
		}
	}
	return brokers
}

// Stores implements groups.Brokers.
func (r reachable) Stores(broker string) bool { return r.isGone(broker) || r.brokers.Stores(broker) }

// Answering implements groups.Evidence.
func (r reachable) Answering(broker string) bool {
	return r.isGone(broker) || r.evidence.Answering(broker)
}

func (r reachable) isGone(broker string) bool { return r.retired != nil && r.retired.IsGone(broker) }

// sendable is the Availability for published messages. Unlike rows, they cannot be moved to another queue, so sendable excludes
// brokers that are gone for good.
type sendable struct {
	*groups.Availability

	reachable reachable
}

// IsOpen implements publishing.Availability.
func (s sendable) IsOpen(name txn.Group) bool {
	return !s.reachable.isGone(name.Broker) && s.Availability.IsOpen(name)
}

// Brokers implements publishing.Availability.
func (s sendable) Brokers(topic string) []string {
	return slices.DeleteFunc(s.Availability.Brokers(topic), s.reachable.isGone)
}

// stranded finds brokers that do not answer while messages wait for them, even if no name server lists them any more. It provides
// a metric, and a degraded reason for /readyz.
type stranded struct {
	rows     Stranded
	store    Store
	evidence *evidence.Evidence
	timing   txn.Timing
	log      *slog.Logger

	mu      sync.Mutex
	waiting map[string]int64 // by broker
}

var descStranded = prometheus.NewDesc("txsvc_delivery_stranded", "Committed messages that wait for a broker that does not answer.", []string{"broker"}, nil)

// measureAll counts the stranded messages periodically until ctx is done, and writes a pending reason into their rows.
func (s *stranded) measureAll(ctx context.Context) {
	for ctx.Err() == nil {
		start := time.Now()
		s.measure(ctx)
		pause.For(ctx, max(gaugesEvery, 20*time.Since(start)))
	}
}

func (s *stranded) measure(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.timing.CallWithin)
	defer cancel()
	waiting, err := s.rows.Waiting(ctx)
	if err != nil {
		s.log.DebugContext(ctx, "counting what waits for brokers that do not answer", "error", err)
		return
	}
	maps.DeleteFunc(waiting, func(broker string, _ int64) bool { return s.evidence.Answers(broker) })
	s.mu.Lock()
	s.waiting = waiting
	s.mu.Unlock()
	for broker := range waiting {
		if err := s.store.NoteWaiting(ctx, broker, txn.Silent(broker), noteLimit); err != nil {
			s.log.DebugContext(ctx, "noting in rows that their broker does not answer", "broker", broker, "error", err)
		}
	}
}

func (s *stranded) degraded() (list []Degraded) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, broker := range slices.Sorted(maps.Keys(s.waiting)) {
		list = append(list, Degraded{Name: "stranded:" + broker, Detail: fmt.Sprintf("%d committed messages wait for broker %s, which does not answer; "+
			"if it never comes back, txsvc route gone %s sends them to other queues", s.waiting[broker], broker, broker)})
	}
	return list
}

// Describe implements prometheus.Collector.
func (s *stranded) Describe(ch chan<- *prometheus.Desc) { ch <- descStranded }

// Collect implements prometheus.Collector.
func (s *stranded) Collect(ch chan<- prometheus.Metric) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for broker, n := range s.waiting {
		ch <- prometheus.MustNewConstMetric(descStranded, prometheus.GaugeValue, float64(n), broker)
	}
}
