package routing

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/patient"
)

// typedBroker is a proxy whose topics all have one type.
type typedBroker struct {
	*fakeBroker
	topicType txn.TopicType
}

func newTypedBroker(t txn.TopicType) typedBroker {
	b := typedBroker{&fakeBroker{queues: list("a", 0, 1)}, t}
	if t == txn.TopicNormal {
		b.queues = []txn.Queue{txn.AnyQueue}
	}
	return b
}

func (b typedBroker) TopicType(string) txn.TopicType { return b.topicType }

// firstQueue is a selector with any name.
type firstQueue string

func (s firstQueue) Name() string { return string(s) }

func (firstQueue) Select(queues []txn.Queue, _ txn.SelectorInput) (txn.Route, error) {
	return txn.Route{Queue: queues[0]}, nil
}

func newKindRouter(d txn.Destination, b Broker, store Store) *Router {
	config := Config{Kinds: []*txn.Kind{{Name: "k", Destination: d}}, Timing: patient.Timing()}
	return New(config, b, store, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
}

// TestTypesRefuseSettings: the check at the start, /readyz and each request
// refuse the settings that a topic's type cannot honour, and no others.
func TestTypesRefuseSettings(t *testing.T) {
	t.Parallel()

	ordered := txn.Destination{Topic: "t", Selector: firstQueue(selector.TypeHash), OrderedSelector: "hash"}
	lanes := txn.Destination{Topic: "t", Selector: firstQueue(selector.TypeLanes)}

	for _, tc := range []struct {
		topicType txn.TopicType
		d         txn.Destination
		want      string
	}{
		{txn.TopicNormal, ordered, "topic t has the type NORMAL, where the proxy picks the queues, so it cannot keep " +
			"an order: remove `ordered` from kind k, or use a topic of the type FIFO"},
		{txn.TopicNormal, lanes, "topic t has the type NORMAL, where the proxy picks the queues, so it cannot have " +
			"lanes: remove the lanes from kind k, or use a topic of the type FIFO"},
		{txn.TopicTransaction, ordered, "topic t has the type TRANSACTION, where the proxy does not wait for commits, " +
			"so it cannot keep an order: remove `ordered` from kind k, or use a topic of the type FIFO"},
		{txn.TopicTransaction, lanes, ""},
		{txn.TopicFIFO, ordered, ""},
		{txn.TopicFIFO, lanes, ""},
		{"", ordered, ""},
	} {
		b := newTypedBroker(tc.topicType)
		r := newKindRouter(tc.d, b, nil)

		_, routeErr := r.Route(t.Context(), tc.d, txn.SelectorInput{})
		_, knownErr := r.RouteKnown(t.Context(), tc.d, txn.SelectorInput{})
		for name, err := range map[string]error{
			"CheckTypes": r.config.CheckTypes(t.Context(), b),
			"Health":     r.Health(t.Context(), "t").Err,
			"Route":      routeErr,
			"RouteKnown": knownErr,
		} {
			if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
				t.Errorf("%s on %q: got %v, want %q", name, tc.topicType, err, tc.want)
			}
		}
	}
}

// TestNormalTopicWhileProxyIsDown: a replica that starts without its proxy knows
// from the database that the proxy picks the queue.
func TestNormalTopicWhileProxyIsDown(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	store := newStore(t)
	d := txn.Destination{Topic: "t", Selector: firstQueue(selector.TypeHash), OnChange: txn.OnChangeRefuse}

	old := newKindRouter(d, newTypedBroker(txn.TopicNormal), store)
	old.watch(ctx)
	old.syncKnown(ctx)

	r := newKindRouter(d, &fakeBroker{}, store)
	r.Load(ctx)
	if got, err := r.RouteKnown(ctx, d, txn.SelectorInput{}); err != nil || got != txn.AnyRoute {
		t.Errorf("got %v, %v, want %v", got, err, txn.AnyRoute)
	}
}
