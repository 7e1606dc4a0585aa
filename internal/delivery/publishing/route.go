package publishing

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// lostAfter is how long a message waits if its selector finds no queue although the topic accepts messages. Then it is
// parked, so that other messages of the topic no longer have to pass it.
const lostAfter = 30 * time.Second

// route chooses the queue of each message by its topic's selector. An ordered message gets none while an earlier one of its key
// has none.
func (s *Sender) route(ctx context.Context, topic string, all []txn.Publication) {
	ctx, cancel := context.WithTimeout(ctx, s.timing.RouteWithin)
	defer cancel()
	d, now := s.topics[topic].Destination, time.Now()
	// Times are kept by reason, not by message, because more messages may lack a queue than a batch holds.
	without := make(map[string]time.Time)
	removed := make(map[txn.Queue]bool)
	before := s.lost.swap(topic, without)
	waits := make(map[string]bool) // ordered keys with a message that has no queue
	for i := range all {
		p := &all[i]
		route, err := s.choose(ctx, d, p, removed)
		if err == nil {
			if !waits[p.Message.ShardKey] {
				p.Route, p.Message.Queue = route, route.Queue
			}
			continue
		}
		why := txn.Why(err)
		without[why] = cmp.Or(before[why], now)
		if txn.CodeOf(err) == txn.CodeInvalidRequest || ctx.Err() == nil && min(now.Sub(without[why]), now.Sub(p.CreatedAt)) > lostAfter {
			p.Refused = "the selector chooses no queue: " + why
			s.log.WarnContext(ctx, "a published message is parked, because its selector chooses no queue", "id", p.Message.TxID, "topic", topic, "error", err)
			continue
		}
		waits[p.Message.ShardKey] = p.Ordered
	}
	if len(waits) > 0 {
		s.log.DebugContext(ctx, "published messages wait for a queue", "topic", topic, "keys", len(waits))
	}
}

// choose asks the selector. Like a message of a kind, p waits for the last known queue if its broker is away. A queue that was removed
// is no choice: p would fail there in each batch, and hold up the other queues. removed remembers answers about queues.
func (s *Sender) choose(ctx context.Context, d txn.Destination, p *txn.Publication, removed map[txn.Queue]bool) (txn.Route, error) {
	in := txn.SelectorInput{ShardKey: p.Message.ShardKey, Arg: p.SelectorArg, Payload: p.Message.Body}
	route, unavailable := s.ports.Router.Route(ctx, d, in)
	if txn.CodeOf(unavailable) != txn.CodeBrokerUnavailable {
		return route, unavailable
	}
	route, err := s.ports.Router.RouteKnown(ctx, d, in)
	if err != nil || !s.ports.Availability.IsOpen(txn.Group{Broker: route.Queue.Broker, Topic: d.Topic}) {
		return route, err
	}
	if _, asked := removed[route.Queue]; !asked && s.ports.Router.Unread(d.Topic, route.Queue) {
		gone, err := s.ports.Router.Removed(ctx, d.Topic, route.Queue)
		removed[route.Queue] = gone && err == nil
	}
	if removed[route.Queue] {
		return txn.Route{}, unavailable
	}
	return route, nil
}

// lost has, by topic, the reasons why the selector finds no queue, and since when. The zero value is ready.
type lost struct {
	mu      sync.Mutex
	byTopic map[string]map[string]time.Time
}

// swap replaces the reasons of a topic, and returns the previous ones.
func (l *lost) swap(topic string, next map[string]time.Time) (before map[string]time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byTopic == nil {
		l.byTopic = make(map[string]map[string]time.Time)
	}
	before, l.byTopic[topic] = l.byTopic[topic], next
	return before
}
