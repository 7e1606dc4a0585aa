// Package metrics defines the metrics and the tracer that requests and
// deliveries share. It depends on neither Prometheus nor OpenTelemetry: the
// packages in internal/telemetry implement its interfaces.
package metrics

import (
	"strconv"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/tally"
)

// Metrics are the instruments of requests and deliveries. The comments on the
// fields list the labels, which never hold ids or keys.
type Metrics struct {
	Transactions        Counters  // kind, outcome
	Stage               Observers // kind, stage; seconds
	Checkbacks          Counters  // kind, answer
	Fallbacks           Counters  // kind
	Deliveries          Counters  // path, result
	Decisions           Counters  // kind, decision, by
	QueueMessages       Counters  // topic, broker, queue
	DuplicatesSuspected Counter
	InFlight            Gauge
	InFlightLimit       Gauge
	Gate                *Gate
	Tracer              Tracer       // never nil
	Tally               *tally.Tally // never nil

	// Cached series, because a lookup by labels costs more than the count.
	delivered map[string]Counter // of Deliveries, by path; never changed
	mu        sync.Mutex
	queues    map[topicQueue]Counter // of QueueMessages
}

type topicQueue struct {
	topic string
	queue txn.Queue
}

// KindSeries are the series of one kind that each request needs. Each function
// creates its series at the first call.
type KindSeries struct {
	Route, Half, Local, End, Total func() Observer
	Outcomes                       map[string]func() Counter
}

// New creates the instruments.
func New(in Instruments) *Metrics {
	m := &Metrics{
		Transactions: in.Counters("txsvc_transactions_total",
			"Transactions by outcome: committed, rolled_back, rejected, unknown, failed, replayed, "+
				"prepared (external kinds only).",
			"kind", "outcome"),
		Stage: in.Histograms("txsvc_stage_seconds",
			"Time spent in a stage of a transaction: route, half, local, end, total.",
			[]float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}, "kind", "stage"),
		Checkbacks: in.Counters("txsvc_checkbacks_total",
			"Check-backs by answer: commit, rollback, unknown, prepared (another service has not decided yet), "+
				"foreign (the half message belongs to another installation), "+
				"other_producer (behind a proxy, it belongs to another producer of the topic), "+
				"passed_on (somebody has sent a received message again, with TRAN_MSG).",
			"kind", "answer"),
		Fallbacks: in.Counters("txsvc_fallbacks_total",
			"Transactions that fell back to the outbox because no half message could be stored.", "kind"),
		Deliveries: in.Counters("txsvc_deliveries_total",
			"Delivery attempts by path (half, checkback, resolver, relay) "+
				"and result (delivered, found, rerouted, unconfirmed, failed).",
			"path", "result"),
		Decisions: in.Counters("txsvc_decisions_total",
			"Commits and rollbacks of external transactions, by who decided: api, operator, check, expiry.",
			"kind", "decision", "by"),
		QueueMessages: in.Counters("txsvc_queue_messages_total",
			"Messages confirmed visible, by queue.", "topic", "broker", "queue"),
		DuplicatesSuspected: in.Counter("txsvc_duplicates_suspected_total",
			"Messages that may be visible more than once, with the same transaction id."),
		InFlight: in.Gauge("txsvc_in_flight", "Transactions in progress."),
		InFlightLimit: in.Gauge("txsvc_in_flight_limit",
			"Limit of txsvc_in_flight. Beyond it, requests are refused as overloaded."),
		Gate:      NewGate(in, "txsvc_", "transactions"),
		Tracer:    untraced{},
		Tally:     new(tally.Tally),
		delivered: make(map[string]Counter),
		queues:    make(map[topicQueue]Counter),
	}

	// Create these series now, because rate() does not see the first event of a
	// new series.
	m.Checkbacks.WithLabelValues("", "foreign") // "foreign": the kind is not configured here
	for path, results := range map[string][]string{
		"half":      {"delivered", "unconfirmed"},
		"checkback": deliveryResults,
		"resolver":  deliveryResults,
		"relay":     deliveryResults,
	} {
		for _, result := range results {
			m.Deliveries.WithLabelValues(path, result)
		}
		m.delivered[path] = m.Deliveries.WithLabelValues(path, "delivered")
	}

	return m
}

// outcomes are the values of the label outcome.
var outcomes = []string{"committed", "rolled_back", "rejected", "unknown", "failed", "replayed", "prepared"}

// ForKind returns the series of a kind that each request needs. Series whose
// increase triggers an alert exist from the start, because rate() does not see
// the first event of a new series. The others appear with their first use,
// because they would be a hundred for each kind.
func (m *Metrics) ForKind(kind *txn.Kind) *KindSeries {
	stage := func(name string) func() Observer {
		return sync.OnceValue(func() Observer { return m.Stage.WithLabelValues(kind.Name, name) })
	}
	k := &KindSeries{
		Route:    stage("route"),
		Half:     stage("half"),
		Local:    stage("local"),
		End:      stage("end"),
		Total:    stage("total"),
		Outcomes: make(map[string]func() Counter, len(outcomes)),
	}

	for _, outcome := range outcomes {
		k.Outcomes[outcome] = sync.OnceValue(func() Counter {
			return m.Transactions.WithLabelValues(kind.Name, outcome)
		})
	}

	for _, alerting := range []string{"unknown", "failed"} {
		k.Outcomes[alerting]()
	}
	m.Checkbacks.WithLabelValues(kind.Name, "unknown")
	if kind.IsExternal() {
		for _, decision := range []txn.Decision{txn.DecisionCommit, txn.DecisionRollback} {
			m.Decisions.WithLabelValues(kind.Name, string(decision), string(txn.ByExpiry))
		}
	}
	if kind.Fallback == txn.FallbackOutbox {
		m.Fallbacks.WithLabelValues(kind.Name)
	}

	return k
}

var deliveryResults = []string{"delivered", "found", "rerouted", "unconfirmed", "failed"}

// Observe records the time of a stage that began at since, and returns the
// stage's end.
func Observe(stage func() Observer, since time.Time) time.Time {
	now := time.Now()
	stage().Observe(now.Sub(since).Seconds())
	return now
}

// Delivered counts a message that the broker confirmed to be visible.
func (m *Metrics) Delivered(path, topic string, q txn.Queue) {
	m.delivered[path].Inc()
	m.QueueMessage(topic, q)
}

// QueueMessage counts a message that is known to be visible in the queue.
func (m *Metrics) QueueMessage(topic string, q txn.Queue) {
	m.mu.Lock()
	counter, ok := m.queues[topicQueue{topic, q}]
	if !ok {
		counter = m.QueueMessages.WithLabelValues(topic, q.Broker, strconv.Itoa(q.ID))
		m.queues[topicQueue{topic, q}] = counter
	}
	m.mu.Unlock()

	counter.Inc()
}
