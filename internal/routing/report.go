package routing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Preview returns the queue to which a message would go now, without sending
// anything. Errors are *txn.Error, including the ones that the message would
// get.
func (r *Router) Preview(ctx context.Context, q txn.RouteQuery) (txn.RoutePreview, error) {
	d, ok := r.topicDestination(q.Topic)
	if q.Kind != "" {
		kind := r.kinds[q.Kind]
		if kind == nil {
			return txn.RoutePreview{}, txn.Errorf(txn.CodeUnknownKind, "no kind has the name %q", q.Kind)
		}
		d = kind.Destination
		ok = true
	}
	if !ok {
		return txn.RoutePreview{}, errNoSuchTopic
	}

	route, n, err := r.route(ctx, d, q.SelectorInput)
	return txn.RoutePreview{Topic: d.Topic, Route: route, Queues: n}, err
}

// topicDestination returns how the topic routes the messages that are published to it.
func (r *Router) topicDestination(topic string) (txn.Destination, bool) {
	for _, d := range r.config.Published {
		if d.Topic == topic && d.OrderedSelector != "" {
			return d, true
		}
	}

	d, ok := r.config.Topics[topic]
	return d, ok
}

var errNoSuchTopic = txn.Errorf(txn.CodeNotFound, "the configuration has no topic with this name")

// TopicQueues returns the topic's queues as selectors see them. Errors are
// *txn.Error.
func (r *Router) TopicQueues(ctx context.Context, topic string) (txn.TopicQueues, error) {
	v := r.views[topic]
	d, _ := r.topicDestination(topic)
	if v == nil || d.Selector == nil {
		return txn.TopicQueues{}, errNoSuchTopic
	}

	live, err := r.liveQueues(ctx, v)
	if err != nil && txn.ReasonOf(err) != txn.ReasonNoQueue {
		return txn.TopicQueues{}, err
	}

	layout, err := r.broker.Topic(ctx, topic)
	if err != nil && txn.ReasonOf(err) != txn.ReasonNoQueue {
		return txn.TopicQueues{}, err
	}

	report := txn.TopicQueues{Topic: topic, Selector: d.Selector.Name(), OnChange: d.OnChange, Kinds: r.kindsOf(topic)}
	if seen := v.live.Load(); seen != nil {
		report.ChangedAt = seen.changedAt
	}

	var accepted []txn.Queue
	if txn.IsAnyQueue(live) {
		report.Selector = txn.AnyRoute.Selector
	} else if v.refuses {
		a, err := r.loadAcceptance(ctx, v, live, "")
		// This code only means that no list is accepted yet.
		if err != nil && txn.CodeOf(err) != txn.CodeBrokerUnavailable {
			return txn.TopicQueues{}, err
		}
		if a != nil {
			accepted = a.inEffect(time.Now())
			report.Version = a.Version
			report.AcceptedAt = a.AcceptedAt
			report.Pause = max(time.Until(a.pauseEnd), 0)
		}
	}

	report.Queues = queueStates(layout, accepted)
	for i := range report.Queues {
		report.Queues[i].Silent = !r.broker.Answers(report.Queues[i].Broker)
	}

	return report, nil
}

func (r *Router) kindsOf(topic string) []txn.KindRouting {
	var list []txn.KindRouting
	for _, name := range slices.Sorted(maps.Keys(r.kinds)) {
		if k := r.kinds[name]; k.Topic == topic {
			list = append(list, txn.KindRouting{
				Kind:     name,
				Selector: k.Selector.Name(),
				OnChange: cmp.Or(k.OnChange, txn.OnChangeRemap),
			})
		}
	}
	return list
}

// queueStates merges the answers of name servers and the accepted list, queue
// by queue.
func queueStates(layout txn.TopicLayout, accepted []txn.Queue) []txn.QueueState {
	byQueue := make(map[txn.Queue]*txn.QueueState)
	stateOf := func(q txn.Queue) *txn.QueueState {
		if byQueue[q] == nil {
			byQueue[q] = &txn.QueueState{Queue: q}
		}
		return byQueue[q]
	}

	for _, b := range layout.Brokers {
		for id := range max(b.Read, b.Write) {
			state := stateOf(txn.Queue{Broker: b.Broker, ID: id})
			state.Writable = id < b.Writable
			state.Readable = id < b.Readable
		}
	}

	for _, q := range accepted {
		stateOf(q).Accepted = true
	}

	list := make([]txn.QueueState, 0, len(byQueue))
	for _, state := range byQueue {
		list = append(list, *state)
	}
	slices.SortFunc(list, func(a, b txn.QueueState) int { return a.Compare(b.Queue) })
	return list
}

// Health is the state of one topic, for /readyz.
type Health struct {
	// Err says that no message can be routed. Its text is safe to show to clients.
	Err error
	// Degraded is true if some keys are refused, or if the topic has unused queues.
	Degraded bool
	Detail   string
}

// Health checks a configured topic. A topic can be used as long as one message
// can be routed. For selectors with on_change: refuse, the accepted queues
// count, and the text names the missing ones.
func (r *Router) Health(ctx context.Context, topic string) Health {
	h := r.queueHealth(ctx, r.views[topic])
	h = r.javaHealth(ctx, r.views[topic], h)

	layout, err := r.broker.Topic(ctx, topic)
	if txn.ReasonOf(err) == txn.ReasonNoQueue && !strings.HasPrefix(txn.DetailOf(err), txn.UnknownTopicPrefix) {
		if broker := r.absentBroker(ctx, r.views[topic]); broker != "" {
			return Health{Err: txn.BrokerUnavailable(err, "%s", txn.UnknownTopicReason(topic, broker))}
		}
	}
	if err != nil {
		return h
	}

	for _, b := range layout.Brokers {
		if why := b.Unread(); why != "" {
			h = h.degrade(why)
		}
	}
	return h
}

// absentBroker returns a broker that last had queues of the topic and does not
// answer, or "". A process that has started since the broker went down knows it
// only from the database.
func (r *Router) absentBroker(ctx context.Context, v *view) string {
	var queues []txn.Queue
	if last := v.last.Load(); last != nil {
		queues = *last
	} else if saved, err := r.store.KnownQueues(ctx, []string{v.topic}); err == nil {
		queues = saved[v.topic].Live
	}

	for _, q := range r.withoutRetired(queues) {
		if !r.broker.Answers(q.Broker) {
			return q.Broker
		}
	}
	return ""
}

func errorDetail(err error) string {
	if words := txn.DetailOf(err); words != "" {
		return words
	}
	return err.Error()
}

// degrade adds a reason why the topic is degraded.
func (h Health) degrade(why string) Health {
	h.Degraded = true

	if e, ok := errors.AsType[*txn.Error](h.Err); ok {
		extended := *e
		extended.Detail += "; " + why
		h.Err = &extended
		return h
	}

	h.Detail += "; " + why
	return h
}

// javaHealth adds a degraded reason if keys are refused because Java producers
// would choose an unusable queue for them.
func (r *Router) javaHealth(ctx context.Context, v *view, h Health) Health {
	live := v.live.Load()
	if !v.java || live == nil || len(live.queues) == 0 {
		return h
	}

	java, err := r.javaQueues(ctx, v)
	if err != nil {
		return h.degrade(errorDetail(err))
	}

	missing := without(java.Queues, live.queues)
	// With an accepted list, queueHealth has already reported the missing queues.
	if len(missing) == 0 || v.refuses && java.Order == "" {
		return h
	}
	return h.degrade(fmt.Sprintf("producers in Java choose among %s, of which %s cannot be used now",
		Describe(java.Queues), Describe(missing)))
}

func (r *Router) queueHealth(ctx context.Context, v *view) Health {
	live, err := r.liveQueues(ctx, v)
	if err != nil {
		return Health{Err: err}
	}

	if txn.IsAnyQueue(live) {
		return Health{Detail: "type NORMAL: the proxy picks the queues"}
	}

	changed := changedText(v.live.Load(), time.Now())
	if !v.refuses {
		return Health{Detail: fmt.Sprintf("%d queues%s", len(live), changed)}
	}

	a, err := r.loadAcceptance(ctx, v, live, "")
	if err != nil {
		return Health{Err: err}
	}

	h := r.acceptedHealth(a, live, v.remaps, changed)
	if v.guarded == nil {
		return h
	}

	var java txn.JavaQueues
	if v.guarded.Java {
		java, err = r.javaQueues(ctx, v)
		if err != nil {
			return Health{Err: err}
		}
	}

	if _, err := r.guardedAcceptance(ctx, v, *v.guarded, live, java.Order); err != nil {
		return h.degrade(errorDetail(err))
	}

	return h
}

func (r *Router) acceptedHealth(a *acceptance, live []txn.Queue, remaps bool, changed string) Health {
	accepted := a.inEffect(time.Now())
	missing := without(accepted, live)
	extra := without(live, accepted)

	h := Health{Degraded: len(missing) > 0}
	if len(missing) == 0 {
		h.Detail = fmt.Sprintf("%d queues", len(accepted))
	} else {
		h.Detail = fmt.Sprintf("%d of %d accepted queues can be used; missing %s",
			len(accepted)-len(missing), len(accepted), Describe(missing))
	}
	if len(extra) > 0 {
		h.Detail += fmt.Sprintf("; not accepted: %s", Describe(extra))
	}
	h.Detail += changed

	if len(missing) == len(accepted) && !remaps {
		h.Err = txn.BrokerUnavailable(nil, "%s", h.Detail)
	}
	return h
}

// changedText says when the live queues last changed, for /readyz. It is empty
// if they have not changed since the start.
func changedText(seen *liveSnapshot, now time.Time) string {
	if seen == nil || seen.changedAt.IsZero() {
		return ""
	}
	return fmt.Sprintf("; changed %s ago, from %d queues",
		now.Sub(seen.changedAt).Round(time.Second), seen.previousCount)
}
