package producer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
)

// Selector picks the queue of a message. The shipped selectors pick the same
// queues as the service txsvc. With a nil Selector, queues are picked by round robin, as in
// RocketMQ's own producers.
type Selector interface {
	// Select returns one of the queues. The list has all queues that are
	// writable and readable, at least one. It is sorted by broker and id, so it
	// is the same in all programs. Select must be safe for concurrent use, and
	// must not change the message.
	Select(queues []Queue, m *Message, shardKey string) (Queue, error)
}

// SelectorFunc is a function as a Selector.
type SelectorFunc func(queues []Queue, m *Message, shardKey string) (Queue, error)

// Select calls the function.
func (f SelectorFunc) Select(queues []Queue, m *Message, shardKey string) (Queue, error) {
	return f(queues, m, shardKey)
}

// Hash picks by a hash of the shard key, so that all messages of a key are in
// one queue for as long as the topic has the same queues.
func Hash() Selector { return shipped(selector.TypeHash) }

// JavaHash picks the queue that SelectMessageQueueByHash of RocketMQ's Java
// client picks for the shard key as a String.
func JavaHash() Selector { return shipped(selector.TypeJavaHash) }

// Consistent picks by the shard key in such a way that few keys move when the
// topic gets or loses queues.
func Consistent() Selector { return shipped(selector.TypeConsistent) }

// RoundRobin picks one queue after the other, whatever the key.
func RoundRobin() Selector { return shipped(selector.TypeRoundRobin) }

// InQueue always picks the given queue.
func InQueue(q Queue) Selector {
	return SelectorFunc(func(queues []Queue, _ *Message, _ string) (Queue, error) {
		if !slices.Contains(queues, q) {
			return Queue{}, fmt.Errorf("queue %s cannot be used now", q)
		}
		return q, nil
	})
}

// LaneOptions define named sets of queues, and rules that assign messages to
// them. docs/routing.md explains the fields.
type LaneOptions struct {
	// By is the source of the lane's name: "shard_key", "property:NAME", or
	// "payload:/json/pointer" for a JSON body.
	By    string
	Lanes []Lane
	// Within picks the queue within the lane: Hash, JavaHash, Consistent or
	// RoundRobin; nil: Hash.
	Within Selector
}

// Lane is one set of queues.
type Lane struct {
	Name string // "default" takes what no other lane takes
	// Queues belong to the lane. A Queue without a Broker means the queue with
	// this id on every broker.
	Queues []Queue
	// Match has values, and prefixes that end in *. Nil: the lane's own name.
	Match []string
	// Share is this lane's percentage of the shard keys that match no lane.
	Share float64
}

// Lanes picks a lane, and then a queue within it.
func Lanes(o LaneOptions) (Selector, error) {
	within, ok := o.Within.(shipped)
	if !ok && o.Within != nil {
		return nil, errors.New("within lanes, a queue is picked by Hash, JavaHash, Consistent or RoundRobin")
	}

	by := o.By
	if name, ok := strings.CutPrefix(by, "property:"); ok {
		by = "header:" + name
	} else if by != "shard_key" && !strings.HasPrefix(by, "payload:") {
		return nil, errors.New("by must be shard_key, property:NAME or payload:/json/pointer")
	}

	spec := &selector.Lanes{By: by, Within: selector.Spec{Type: string(within)}}
	for _, l := range o.Lanes {
		lane := selector.Lane{Name: l.Name, Match: l.Match, Share: l.Share}
		for _, q := range l.Queues {
			lane.Queues = append(lane.Queues, selector.QueueRef(q))
		}
		spec.Lanes = append(spec.Lanes, lane)
	}

	inner, err := selector.New(selector.Spec{Type: selector.TypeLanes, Lanes: spec})
	if err != nil {
		return nil, fmt.Errorf("lanes: %w", err)
	}

	return lanes{inner, within == selector.TypeJavaHash}, nil
}

// shipped names one of the service's selectors. Each topic gets its own
// instance, because selectors cache results for their list of queues.
type shipped string

func (s shipped) new() txn.Selector {
	inner, err := selector.New(selector.Spec{Type: string(s)})
	if err != nil {
		panic(err) // there are no options that could be wrong
	}
	return inner
}

// Select implements Selector, for tests and for selectors that choose among others.
func (s shipped) Select(queues []Queue, m *Message, shardKey string) (Queue, error) {
	return selectInternal(s.new(), queues, m, shardKey)
}

type lanes struct {
	txn.Selector
	java bool
}

// Select implements Selector.
func (l lanes) Select(queues []Queue, m *Message, shardKey string) (Queue, error) {
	return selectInternal(l.Selector, queues, m, shardKey)
}

func selectInternal(s txn.Selector, queues []Queue, m *Message, shardKey string) (Queue, error) {
	list := make([]txn.Queue, len(queues))
	for i, q := range queues {
		list[i] = txn.Queue(q)
	}

	route, err := s.Select(list, selectorInput(m, shardKey))
	return Queue(route.Queue), err
}

func selectorInput(m *Message, shardKey string) txn.SelectorInput {
	return txn.SelectorInput{
		ShardKey: shardKey,
		Payload:  m.Body,
		Header:   func(name string) string { return m.Properties[name] },
	}
}

// topic has the shipped selectors of one topic.
type topic struct{ selectors map[shipped]txn.Selector }

func newTopic() *topic {
	t := &topic{make(map[shipped]txn.Selector)}
	for _, s := range []shipped{
		selector.TypeHash, selector.TypeJavaHash, selector.TypeConsistent, selector.TypeRoundRobin,
	} {
		t.selectors[s] = s.new()
	}
	return t
}

// topicOf returns the topic's selectors.
func (p *Producer) topicOf(name string) *topic {
	if t, ok := (*p.topics.Load())[name]; ok {
		return t
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	known := *p.topics.Load()
	if t, ok := known[name]; ok {
		return t
	}

	updated := make(map[string]*topic, len(known)+1)
	maps.Copy(updated, known)
	updated[name] = newTopic()

	p.topics.Store(&updated)
	return updated[name]
}

// route picks the message's queue. Without a selector it keeps away from the
// given broker, if there is another one.
func (p *Producer) route(ctx context.Context, m *Message, s Selector, shardKey, avoid string) (txn.Route, error) {
	live, err := p.mq.Queues(ctx, m.Topic)
	if err != nil {
		return txn.Route{}, err
	}

	var inner txn.Selector
	in := txn.SelectorInput{ShardKey: shardKey}
	java := false
	switch s := s.(type) {
	case nil:
		inner = p.topicOf(m.Topic).selectors[selector.TypeRoundRobin]
	case shipped:
		inner = p.topicOf(m.Topic).selectors[s]
		java = s == selector.TypeJavaHash
	case lanes:
		inner = s.Selector
		java = s.java
		in = selectorInput(m, shardKey)
	default:
		return selectCustom(s, live, m, shardKey)
	}

	list := live
	if java {
		queues, err := p.mq.JavaQueues(ctx, m.Topic)
		if err != nil {
			return txn.Route{}, err
		}
		list = queues.Queues
	}

	route, err := inner.Select(list, in)
	for i := 0; s == nil && err == nil && route.Queue.Broker == avoid && i < len(list); i++ {
		route, err = inner.Select(list, in)
	}

	if err == nil && java && !contains(live, route.Queue) {
		err = noQueueError("queue %s of topic %s, which producers in Java choose for this key, cannot be used now",
			route.Queue, m.Topic)
	}

	return route, err
}

// reroute picks a queue after the first one has refused the message.
func (p *Producer) reroute(
	ctx context.Context, m *Message, s Selector, shardKey string, first txn.Route, refused error,
) (txn.Route, error) {
	route, err := p.route(ctx, m, s, shardKey, first.Queue.Broker)
	if err != nil {
		return route, errors.Join(refused, err)
	}
	return route, nil
}

// selectCustom calls a user's selector, with a copy of the queues so that it cannot
// change them.
func selectCustom(s Selector, live []txn.Queue, m *Message, shardKey string) (route txn.Route, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			route = txn.Route{}
			err = fmt.Errorf("the selector panicked: %v", cause)
		}
	}()

	queues := make([]Queue, len(live))
	for i, q := range live {
		queues[i] = Queue(q)
	}

	q, err := s.Select(queues, m, shardKey)
	if err != nil {
		return txn.Route{}, fmt.Errorf("the selector picked no queue: %w", err)
	}
	if !contains(live, txn.Queue(q)) {
		return txn.Route{}, fmt.Errorf("the selector picked %s, which is none of the %d queues it was given",
			q, len(live))
	}

	return txn.Route{Queue: txn.Queue(q)}, nil
}

func contains(sorted []txn.Queue, q txn.Queue) bool {
	_, found := slices.BinarySearchFunc(sorted, q, txn.Queue.Compare)
	return found
}

func noQueueError(format string, args ...any) error {
	return &txn.SendError{Outcome: txn.Unsent, Reason: txn.ReasonNoQueue, Detail: fmt.Sprintf(format, args...)}
}
