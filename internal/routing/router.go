package routing

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/flight"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Broker is the part of RocketMQ that the router needs.
type Broker interface {
	// Queues returns the topic's live queues, sorted. It returns the same slice
	// as long as the queues do not change. For a known topic, the answer comes
	// from memory, which is refreshed in the background. The error is a
	// *txn.SendError, with txn.ReasonNoQueue if the topic certainly has no
	// queue.
	Queues(ctx context.Context, topic string) ([]txn.Queue, error)
	// JavaQueues returns the list from which Java producers choose, even if
	// some of its queues cannot be used. It returns the same slice as long as
	// the queues do not change. The error is a *txn.SendError.
	JavaQueues(ctx context.Context, topic string) (txn.JavaQueues, error)
	// Topic returns the topic's brokers, as name servers know them. Errors are
	// like those of Queues.
	Topic(ctx context.Context, topic string) (txn.TopicLayout, error)
	// TopicType returns the topic's type from memory, after Queues has answered.
	TopicType(topic string) txn.TopicType
	// Refresh fetches the topic's route from a name server now.
	Refresh(ctx context.Context, topic string) error
	// Answers reports, from memory, whether the broker is connected and has
	// answered lately. Lists reports whether the broker is known at all.
	Answers(broker string) bool
	Lists(broker string) bool
	// Readable is described in txn.QueueWatch.
	Readable(topic string, q txn.Queue) bool
	// Unread and Removed are described in delivery.Router.
	Unread(topic string, q txn.Queue) bool
	Removed(ctx context.Context, topic string, q txn.Queue) (bool, error)
}

// Store stores the accepted lists and the last known queues.
type Store interface {
	// AcceptedQueues returns the accepted lists of the topics. A topic without
	// one is missing in the result.
	AcceptedQueues(ctx context.Context, topics []string) (map[string]txn.AcceptedQueues, error)
	// AcceptFirst records a list for a topic that has none. It also records the
	// selector of the topic's ordered messages, if it is not empty and none is
	// recorded. It returns the recorded list.
	AcceptFirst(ctx context.Context, topic string, queues []txn.Queue, selector string) (txn.AcceptedQueues, error)
	// KnownQueues returns the last known queues of the topics that have any.
	KnownQueues(ctx context.Context, topics []string) (map[string]txn.KnownQueues, error)
	// SaveKnownQueues replaces the last known queues of the topics.
	SaveKnownQueues(ctx context.Context, topics []string, known txn.KnownQueues) error
	Retirements
}

// watchInterval is the interval at which the live queues are checked for changes.
const watchInterval = time.Second

// Config has the topics, and the destinations of all kinds.
type Config struct {
	Topics map[string]txn.Destination // configured topics, by name
	Kinds  []*txn.Kind
	// Published are the destinations of messages that are published in SQL.
	Published []txn.Destination
	Timing    txn.Timing
}

// Router implements txn.Routing. It is safe for concurrent use.
type Router struct {
	broker        Broker
	store         Store
	log           *slog.Logger
	views         map[string]*view // by topic; the map never changes
	topics        []string         // sorted
	kinds         map[string]*txn.Kind
	config        Config
	acceptedReads flight.Calls[*acceptance] // reads accepted lists, by topic
	// retired are the brokers that are gone for good, sorted; nil: none. The
	// slice is replaced, and never changed.
	retired atomic.Pointer[[]string]
	// loadedAt is when Load last succeeded. Only Load and syncKnown use it.
	loadedAt time.Time

	changes *prometheus.CounterVec
	missing *prometheus.GaugeVec

	changeWarnings *rate.Limiter
}

// New returns a Router and registers its metrics. The Router only notices
// changes while Run is running.
func New(config Config, broker Broker, store Store, reg prometheus.Registerer, log *slog.Logger) *Router {
	r := &Router{
		changeWarnings: rate.NewLimiter(1, maxChangeWarnings),
		broker:         codedBroker{broker},
		store:          store,
		log:            log,
		config:         config,
		views:          make(map[string]*view),
		kinds:          make(map[string]*txn.Kind),
		changes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "txsvc_route_changes_total",
			Help: "Changes of a topic's usable queues. A change moves or refuses shard keys.",
		}, []string{"topic"}),
		missing: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "txsvc_route_queues_missing",
			Help: "Accepted queues that are not writable or not readable. Their shard keys are refused.",
		}, []string{"topic"}),
	}
	reg.MustRegister(r.changes, r.missing)

	for topic, d := range config.Topics {
		r.addDestination(topic, d)
	}
	for _, kind := range config.Kinds {
		r.kinds[kind.Name] = kind
		r.addDestination(kind.Topic, kind.Destination)
	}
	for _, d := range config.Published {
		r.addDestination(d.Topic, d)
	}
	r.topics = slices.Sorted(maps.Keys(r.views))

	for _, kind := range config.Kinds {
		r.views[kind.Topic].recordGuarded(kind.Destination)
	}
	for _, d := range config.Published {
		r.views[d.Topic].recordGuarded(d)
	}
	for topic, needs := range config.typeNeeds() {
		r.views[topic].needs = needs
	}

	return r
}

// addDestination creates the topic's view, or adds a destination to it.
func (r *Router) addDestination(topic string, d txn.Destination) {
	v := r.views[topic]
	if v == nil {
		v = &view{topic: topic}
		r.views[topic] = v
		r.changes.WithLabelValues(topic) // export the counter at 0, so that Prometheus sees its first increase
	}

	v.java = v.java || d.Java
	v.remaps = v.remaps || d.OnChange != txn.OnChangeRefuse
	if d.OnChange == txn.OnChangeRefuse && !v.refuses {
		v.refuses = true
		r.missing.WithLabelValues(topic)
	}
}

// Topics returns the names of all topics, sorted.
func (r *Router) Topics() []string { return slices.Clone(r.topics) }

// Route implements txn.Router.
func (r *Router) Route(ctx context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error) {
	route, _, err := r.route(ctx, d, in)
	return route, err
}

// route is like Route, and also returns the number of queues from which the
// selector chose.
func (r *Router) route(ctx context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, int, error) {
	v := r.views[d.Topic]
	if v == nil {
		return txn.Route{}, 0, fmt.Errorf("topic %s is not configured", d.Topic)
	}

	live, err := r.liveQueues(ctx, v)
	if err != nil && (d.OnChange != txn.OnChangeRefuse || txn.ReasonOf(err) != txn.ReasonNoQueue) {
		return txn.Route{}, 0, err
	}
	if txn.IsAnyQueue(live) {
		return txn.AnyRoute, 1, nil
	}

	route, n, err := r.choose(ctx, v, d, in, live)
	switch {
	case err != nil:
		return txn.Route{}, 0, err
	case contains(live, route.Queue):
		return route, n, nil
	case d.OnChange == txn.OnChangeRefuse:
		return txn.Route{}, 0, txn.BrokerUnavailable(nil,
			"queue %s of topic %s cannot be used now, and the selector keeps its keys (on_change: refuse)",
			route.Queue, d.Topic)
	default:
		return txn.Route{}, 0, txn.BrokerUnavailable(nil,
			"queue %s of topic %s, which producers in Java choose for this key, cannot be used now",
			route.Queue, d.Topic)
	}
}

// choose asks the selector to choose from the list of the destination: live
// queues, accepted queues, or those of Java producers. It does not check
// whether the queue can be used. n is the size of the list.
func (r *Router) choose(
	ctx context.Context, v *view, d txn.Destination, in txn.SelectorInput, live []txn.Queue,
) (route txn.Route, n int, err error) {
	java := txn.JavaQueues{Queues: live}
	if d.Java {
		java, err = r.javaQueues(ctx, v)
		if err != nil {
			return txn.Route{}, 0, err
		}
	}

	return r.chooseFrom(ctx, v, d, in, live, java)
}

// chooseFrom is choose with a given list of Java producers. For other
// destinations, java has the live queues.
func (r *Router) chooseFrom(
	ctx context.Context, v *view, d txn.Destination, in txn.SelectorInput, live []txn.Queue, java txn.JavaQueues,
) (route txn.Route, n int, err error) {
	if d.OnChange != txn.OnChangeRefuse {
		route, err = d.Selector.Select(java.Queues, in)
		return route, len(java.Queues), err
	}

	accepted, err := r.guardedAcceptance(ctx, v, d, live, java.Order)
	if err != nil {
		return txn.Route{}, 0, err
	}

	if java.Order != "" { // the list of an order topic is fixed, even if brokers are missing
		route, err = d.Selector.Select(java.Queues, in)
		return route, len(java.Queues), err
	}
	return accepted.choose(d.Selector, in, time.Now())
}

// liveQueues returns the topic's live queues without those of retired brokers. It
// logs and counts each change of the list.
func (r *Router) liveQueues(ctx context.Context, v *view) ([]txn.Queue, error) {
	live, err := r.usableQueues(ctx, v)
	if txn.ReasonOf(err) == txn.ReasonSettings {
		v.settingsErr.Store(new(err))
	} else if err == nil {
		v.settingsErr.Store(nil)
	}

	if err != nil && txn.ReasonOf(err) != txn.ReasonNoQueue {
		return nil, err // the queues are unknown, which does not count as a change
	}

	live = r.withoutRetired(live)
	if err == nil && len(live) == 0 {
		err = txn.ToClientError(&txn.SendError{
			Outcome: txn.Unsent,
			Reason:  txn.ReasonNoQueue,
			Detail:  "topic " + v.topic + " has queues only on brokers that were declared gone for good",
		}, queuesUnknown)
	}

	if err == nil {
		v.remember(live)
	}

	if before, changed := v.updateLive(live, time.Now()); changed {
		r.changes.WithLabelValues(v.topic).Inc()
		r.logChange(ctx, v.topic, before, live)
	}

	return live, err
}

// maxChangeWarnings is the number of warnings about changed queues that may come at once.
// A broker's restart changes all its topics, so the further lines have the level debug.
const maxChangeWarnings = 50

func (r *Router) logChange(ctx context.Context, topic string, before, after []txn.Queue) {
	level := slog.LevelDebug
	if r.changeWarnings.Allow() {
		level = slog.LevelWarn
	}
	if !r.log.Enabled(ctx, level) {
		return
	}

	r.log.Log(ctx, level, "the queues of a topic have changed",
		"topic", topic, "before", Describe(before), "after", Describe(after))
}

// Refresh implements txn.QueueWatch.
func (r *Router) Refresh(ctx context.Context, topic string) {
	if err := r.broker.Refresh(ctx, topic); err != nil {
		r.log.InfoContext(ctx, "failed to refresh the queues of a topic", "topic", topic, "error", err)
	}
}

// Readable implements txn.QueueWatch.
func (r *Router) Readable(topic string, q txn.Queue) bool { return r.broker.Readable(topic, q) }

// Run keeps the live, the accepted and the last known queues, and the retired
// brokers, up to date until ctx is done.
func (r *Router) Run(ctx context.Context) error {
	var watchers sync.WaitGroup
	watchers.Go(func() { pause.Later(ctx, watchInterval, r.watch) })
	watchers.Go(func() { pause.Every(ctx, watchInterval, nil, r.syncKnown) })
	pause.Every(ctx, r.config.Timing.AcceptedPollInterval, nil, r.poll)

	watchers.Wait()
	return nil
}

// watch checks the live queues of all topics, so that changes show even without
// traffic. It updates the gauge of missing queues.
func (r *Router) watch(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.config.Timing.AcceptedQueryTimeout)
	defer cancel()

	for _, topic := range r.topics {
		v := r.views[topic]
		live, err := r.liveQueues(ctx, v)
		if err == nil && v.java {
			_, _ = r.javaQueues(ctx, v) // only to remember the list; /readyz reports errors
		}

		switch accepted := v.accepted.Load(); {
		case accepted == nil, txn.IsAnyQueue(live):
		case err != nil && txn.ReasonOf(err) != txn.ReasonNoQueue:
			r.missing.DeleteLabelValues(topic) // the number of missing queues is unknown now
		default:
			r.missing.WithLabelValues(topic).Set(float64(v.missing.count(accepted.inEffect(time.Now()), live)))
		}
	}
}

// missingQueues remembers how many of a topic's accepted queues are not live, because
// the lists rarely change. The zero value is ready.
type missingQueues struct {
	accepted, live []txn.Queue
	n              int
}

func (m *missingQueues) count(accepted, live []txn.Queue) int {
	if !sameQueues(accepted, m.accepted) || !sameQueues(live, m.live) {
		m.n = len(without(accepted, live))
	}
	m.accepted = accepted
	m.live = live

	return m.n
}

// without returns the queues that are not in the sorted list.
func without(queues, list []txn.Queue) []txn.Queue {
	if sameQueues(queues, list) {
		return nil
	}

	var rest []txn.Queue
	for _, q := range queues {
		if !contains(list, q) {
			rest = append(rest, q)
		}
	}
	return rest
}

func contains(list []txn.Queue, q txn.Queue) bool {
	_, found := slices.BinarySearchFunc(list, q, txn.Queue.Compare)
	return found
}
