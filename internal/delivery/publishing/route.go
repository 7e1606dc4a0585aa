package publishing

import (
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
	without := make(map[string]time.Time) // messages without a queue, by id, and since when
	before := s.lost.swap(topic, without)
	waits := make(map[string]bool) // ordered keys with such a message
	for i := range all {
		p := &all[i]
		route, err := s.choose(ctx, d, p)
		if err == nil {
			if !waits[p.Message.ShardKey] {
				p.Route, p.Message.Queue = route, route.Queue
			}
			continue
		}
		since, known := before[p.Message.TxID]
		if !known {
			since = now
		}
		if txn.CodeOf(err) == txn.CodeInvalidRequest || ctx.Err() == nil && now.Sub(since) > lostAfter {
			p.Refused = "the selector chooses no queue: " + txn.Why(err)
			s.log.WarnContext(ctx, "a published message is parked, because its selector chooses no queue", "id", p.Message.TxID, "topic", topic, "error", err)
			continue
		}
		without[p.Message.TxID], waits[p.Message.ShardKey] = since, p.Ordered
	}
	if len(without) > 0 {
		s.log.DebugContext(ctx, "published messages wait for a queue", "topic", topic, "messages", len(without))
	}
}

// choose asks the selector. Like a message of a kind, p waits for the last known queue if its broker is away. A queue that was removed
// is no choice: p would fail there in each batch, and hold up the other queues.
func (s *Sender) choose(ctx context.Context, d txn.Destination, p *txn.Publication) (txn.Route, error) {
	in := txn.SelectorInput{ShardKey: p.Message.ShardKey, Arg: p.SelectorArg, Payload: p.Message.Body}
	route, unavailable := s.ports.Router.Route(ctx, d, in)
	if txn.CodeOf(unavailable) != txn.CodeBrokerUnavailable {
		return route, unavailable
	}
	route, err := s.ports.Router.RouteKnown(ctx, d, in)
	if err == nil && s.ports.Router.Unread(d.Topic, route.Queue) && s.ports.Availability.IsOpen(txn.Group{Broker: route.Queue.Broker, Topic: d.Topic}) {
		return txn.Route{}, unavailable
	}
	return route, err
}

// lost has the messages for which the selector found no queue, by topic. The zero value is ready.
type lost struct {
	mu      sync.Mutex
	byTopic map[string]map[string]time.Time
}

// swap replaces the lost messages of a topic, and returns the previous ones.
func (l *lost) swap(topic string, next map[string]time.Time) (before map[string]time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byTopic == nil {
		l.byTopic = make(map[string]map[string]time.Time)
	}
	before, l.byTopic[topic] = l.byTopic[topic], next
	return before
}
