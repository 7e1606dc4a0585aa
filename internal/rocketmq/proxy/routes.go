package proxy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/txn"
)

const textNotProxied = txn.UnknownTopicPrefix + "%s exists, because the proxy lists no broker for it or for another topic"

// refreshInterval is the time between two refreshes of a topic's route.
const refreshInterval = 2 * time.Second

// knownRoute is a topic as a proxy shows it. It is never changed.
type knownRoute struct {
	*wire.Route
	queues       []txn.Queue  // the queues that are both writable and readable, sorted
	away         []wire.Share // the last shares of brokers that had writable queues, and have none now
	at           time.Time    // when the query for this route began
	watchedSince time.Time    // since when queries have followed one another within maxQueryGap
}

// refreshAll refreshes the routes of the configured topics, and all other known ones.
func (p *Client) refreshAll(ctx context.Context) {
	p.mu.RLock()
	topics := slices.AppendSeq(slices.Clone(p.topics), maps.Keys(p.routes))
	p.mu.RUnlock()

	slices.Sort(topics)
	for _, topic := range slices.Compact(topics) {
		if err := p.Refresh(ctx, topic); err != nil {
			p.log.DebugContext(ctx, "failed to refresh the topic's route from the proxy", "topic", topic, "error", err)
		}
	}
}

// Refresh asks the proxy for the topic's queues now. If the proxy does not
// answer, or fails, the cached route stays.
func (p *Client) Refresh(ctx context.Context, topic string) error {
	_, err := p.inflight.Do(ctx, topic, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, p.fetchRoute(ctx, topic)
	})
	if e, ok := errors.AsType[*wire.StatusError](err); ok && e.Code == wire.CodeTopicNotFound {
		return p.notFoundError(topic, err)
	}
	if err != nil {
		return &txn.SendError{
			Outcome: txn.Unsent,
			Reason:  txn.ReasonUnreachable,
			Detail:  "the proxy does not tell where topic " + topic + " is",
			Cause:   err,
		}
	}

	return nil
}

// notFoundError returns the error for a topic that the proxy does not know. A proxy
// gives the same answer while the topic's brokers are down, and only the route
// of another topic shows that any broker runs.
func (p *Client) notFoundError(topic string, err error) error {
	if len(p.Brokers()) == 0 {
		return rocketmq.NoQueueError(err, textNotProxied, topic)
	}
	return rocketmq.NoQueueError(err, rocketmq.TextNoTopic, topic)
}

// fetchRoute asks the proxy for a route and stores it.
func (p *Client) fetchRoute(ctx context.Context, topic string) error {
	ctx, cancel := context.WithTimeout(ctx, p.timing.ReplyTimeout)
	defer cancel()

	began := time.Now()
	route, err := p.remote.Route(ctx, topic)
	p.recordAnswer(err)
	answer, answered := errors.AsType[*wire.StatusError](err)

	p.mu.Lock()
	defer p.mu.Unlock()

	switch {
	case err == nil:
		p.replaceRoute(topic, newKnownRoute(route, p.routes[topic], began))
	case answered && answer.Code < wire.CodeTooManyRequests: // the topic is missing or forbidden
		p.replaceRoute(topic, nil)
	default:
		return err
	}

	if !p.answered[topic] {
		p.answered[topic] = true
		p.heardSince = time.Now() // the topic's check-backs could not come earlier
	}

	return err
}

// replaceRoute stores or, with nil, removes a topic's route. The caller holds mu.
func (p *Client) replaceRoute(topic string, next *knownRoute) {
	if old := p.routes[topic]; old != nil {
		delete(p.routes, topic)
		for _, broker := range old.brokerNames() {
			p.topicCounts[broker]--
		}
	}

	if next != nil {
		p.routes[topic] = next
		for _, broker := range next.brokerNames() {
			p.topicCounts[broker]++
		}
	}

	maps.DeleteFunc(p.topicCounts, func(_ string, topics int) bool { return topics == 0 })
}

func newKnownRoute(route *wire.Route, before *knownRoute, at time.Time) *knownRoute {
	next := &knownRoute{Route: route, at: at, watchedSince: at}
	for _, s := range route.Brokers {
		next.queues = rocketmq.AppendQueues(next.queues, s.Broker, min(s.Readable, s.Writable))
	}
	slices.SortFunc(next.queues, txn.Queue.Compare)

	if before == nil {
		return next
	}

	if slices.Equal(before.queues, next.queues) {
		next.queues = before.queues
	}
	if at.Sub(before.at) < maxQueryGap {
		next.watchedSince = before.watchedSince
	}

	// A proxy also reports no type while the broker that it has asked is down.
	if route.Accepts(wire.TypeUnspecified) {
		route.Types = before.Types
	}

	next.away = slices.DeleteFunc(slices.Concat(before.away, before.Brokers), func(s wire.Share) bool {
		return s.Writable == 0 || next.isWritable(s.Broker)
	})
	route.IsLocal = route.IsLocal || before.IsLocal && len(next.away) > 0

	return next
}

// checkMode returns an error if the proxy would store messages on another broker
// than that of their queue. A NORMAL topic promises no queue.
func (r *knownRoute) checkMode(topic string) error {
	if !r.IsLocal || len(r.Brokers)+len(r.away) < 2 || r.topicType() == txn.TopicNormal {
		return nil
	}

	return rocketmq.SettingsError(nil, "topic %s is on several brokers, and the proxy runs in Local mode (--enable-proxy), "+
		"so it stores every message in its own broker: use a proxy in Cluster mode, or TXSVC_NAMESERVERS", topic)
}

// topicType returns the type under which the service uses the topic. A topic of
// the type MIXED takes all messages, and counts as FIFO.
func (r *knownRoute) topicType() txn.TopicType {
	switch {
	case r.Accepts(wire.TypeFIFO):
		return txn.TopicFIFO
	case r.Accepts(wire.TypeTransaction):
		return txn.TopicTransaction
	case r.Accepts(wire.TypeNormal):
		return txn.TopicNormal
	case r.Accepts(wire.TypeDelay):
		return txn.TopicDelay
	default:
		return ""
	}
}

// brokerNames returns the brokers for which the topic's messages can wait.
func (r *knownRoute) brokerNames() (names []string) {
	for _, s := range r.Brokers {
		names = append(names, s.Broker)
	}
	if r.topicType() == txn.TopicNormal {
		names = append(names, txn.AnyQueue.Broker)
	}

	return names
}

// isWritable reports whether the broker has writable queues.
func (r *knownRoute) isWritable(broker string) bool {
	_, writable := r.Place(broker, 0)
	return writable
}

// cachedRoute returns the topic's cached route, or nil.
func (p *Client) cachedRoute(topic string) *knownRoute {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.routes[topic]
}

// loadRoute returns the topic's route, and asks the proxy if none is cached.
func (p *Client) loadRoute(ctx context.Context, topic string) (*knownRoute, error) {
	if known := p.cachedRoute(topic); known != nil {
		return known, nil
	}

	err := p.Refresh(ctx, topic)
	if known := p.cachedRoute(topic); known != nil {
		return known, nil
	}

	return nil, err
}

// TopicType implements routing.Broker.
func (p *Client) TopicType(topic string) txn.TopicType {
	known := p.cachedRoute(topic)
	if known == nil {
		return ""
	}
	return known.topicType()
}

// ForeignBrokers returns nil, because a proxy shows only the brokers of the
// topics that the client asks for.
func (*Client) ForeignBrokers() []string { return nil }

// anyQueue is the list of queues of every NORMAL topic.
var anyQueue = []txn.Queue{txn.AnyQueue}

// Queues implements routing.Broker. A NORMAL topic has only txn.AnyQueue.
func (p *Client) Queues(ctx context.Context, topic string) ([]txn.Queue, error) {
	known, err := p.loadRoute(ctx, topic)
	if err != nil {
		return nil, err
	}

	switch wrongMode := known.checkMode(topic); {
	case known.Accepts(wire.TypeUnspecified): // not a fault of the settings, so the outbox goes on
		return nil, &txn.SendError{
			Outcome: txn.Unsent,
			Reason:  txn.ReasonUnreachable,
			Detail:  "the proxy does not know the type of topic " + topic + " (UNSPECIFIED), as when a broker is down",
		}
	case known.topicType() == "":
		return nil, rocketmq.SettingsError(nil,
			"topic %s has a type that txsvc cannot send to: use a NORMAL, FIFO, TRANSACTION or DELAY topic", topic)
	case wrongMode != nil:
		return nil, wrongMode
	case len(known.queues) == 0:
		return nil, rocketmq.NoQueueError(nil, "topic %s has no queue that can be written and is read by consumers", topic)
	case known.topicType() == txn.TopicNormal:
		return anyQueue, nil
	default:
		return known.queues, nil
	}
}

// JavaQueues implements routing.Broker. It ignores a fixed list of queues in
// the name servers (orderTopicConf), because a proxy does not show that list.
func (p *Client) JavaQueues(ctx context.Context, topic string) (txn.JavaQueues, error) {
	known, err := p.loadRoute(ctx, topic)
	if err != nil {
		return txn.JavaQueues{}, err
	}

	if known.topicType() == txn.TopicNormal {
		return txn.JavaQueues{Queues: anyQueue}, nil
	}
	if err := known.checkMode(topic); err != nil {
		return txn.JavaQueues{}, err
	}

	var java txn.JavaQueues
	for _, s := range known.Brokers {
		java.Queues = rocketmq.AppendQueues(java.Queues, s.Broker, s.Writable)
	}

	if len(java.Queues) == 0 {
		return java, rocketmq.NoQueueError(nil, "topic %s has no queue that producers in Java would choose", topic)
	}
	return java, nil
}

// Topic implements routing.Broker.
func (p *Client) Topic(ctx context.Context, topic string) (txn.TopicLayout, error) {
	known, err := p.loadRoute(ctx, topic)
	if err != nil {
		return txn.TopicLayout{}, err
	}

	layout := txn.TopicLayout{Absent: known.Absent}
	for _, s := range known.Brokers {
		layout.Brokers = append(layout.Brokers, txn.BrokerLayout{
			Broker:   s.Broker,
			Read:     s.Readable,
			Write:    s.Writable,
			Writable: s.Writable,
			Readable: s.Readable,
		})
	}

	return layout, nil
}

// Brokers implements delivery.Broker. It returns the brokers of all known topics.
func (p *Client) Brokers() []string {
	p.mu.RLock()
	defer p.mu.RUnlock()

	return slices.Sorted(maps.Keys(p.topicCounts))
}

// Lists implements routing.Broker.
func (p *Client) Lists(broker string) bool { return slices.Contains(p.Brokers(), broker) }

// Answers implements routing.Broker. It reports whether the proxy answered its
// last request and lists the broker.
func (p *Client) Answers(broker string) bool {
	p.mu.RLock()
	lastErr := p.lastErr
	p.mu.RUnlock()
	return lastErr == nil && p.Lists(broker)
}

// Readable implements txn.QueueWatch.
func (p *Client) Readable(topic string, q txn.Queue) bool {
	s, ok := p.shareOf(topic, q.Broker)
	return ok && q.ID < s.Readable
}

// Unread implements delivery.Router.
func (p *Client) Unread(topic string, q txn.Queue) bool {
	s, ok := p.shareOf(topic, q.Broker)
	return ok && q.ID >= s.Readable || p.contradictsType(topic, q)
}

// contradictsType reports whether a message cannot keep its queue in a topic of
// this type. Its row dates from before a change of the type, or from when the
// service reached the brokers directly.
func (p *Client) contradictsType(topic string, q txn.Queue) bool {
	t := p.TopicType(topic)
	return t != "" && (t == txn.TopicNormal) != (q == txn.AnyQueue)
}

func (p *Client) shareOf(topic, broker string) (wire.Share, bool) {
	known := p.cachedRoute(topic)
	if known == nil {
		return wire.Share{}, false
	}

	i := slices.IndexFunc(known.Brokers, func(s wire.Share) bool { return s.Broker == broker })
	if i < 0 {
		return wire.Share{}, false
	}
	return known.Brokers[i], true
}

// Removed implements delivery.Router. If a proxy does not list a broker, it
// does not say whether the broker is only down or removed for good.
func (p *Client) Removed(ctx context.Context, topic string, q txn.Queue) (bool, error) {
	if known := p.cachedRoute(topic); known == nil || time.Since(known.at) > p.timing.RefreshAfter {
		if err := p.Refresh(ctx, topic); err != nil {
			return false, err
		}
	}

	if p.contradictsType(topic, q) {
		return true, nil
	}
	if q == txn.AnyQueue {
		return false, nil
	}

	s, ok := p.shareOf(topic, q.Broker)
	if !ok {
		err := fmt.Errorf("the proxy does not list the broker %s", q.Broker)
		return false, rocketmq.QueryError(err, "asking for the brokers")
	}
	if s.Readable == 0 {
		return false, rocketmq.SettingsError(nil, "consumers must not read topic %s on broker %s now", topic, q.Broker)
	}

	return q.ID >= s.Readable, nil
}
