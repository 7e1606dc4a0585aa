package routing

import (
	"context"
	"fmt"
	"hash/fnv"

	"github.com/txsvc/txsvc/internal/txn"
)

// Unread reports whether consumers are known not to read a queue; see
// delivery.Router.
func (r *Router) Unread(topic string, q txn.Queue) bool {
	return r.isRetired(q.Broker) || r.broker.Unread(topic, q)
}

// Removed reports whether a queue was removed for good; see delivery.Router.
func (r *Router) Removed(ctx context.Context, topic string, q txn.Queue) (bool, error) {
	if r.isRetired(q.Broker) {
		return true, nil
	}
	return r.broker.Removed(ctx, topic, q)
}

// Choose picks a live queue for a message whose own queue was removed. It asks
// the selector of the message's kind. The selector gets the payload, but
// neither selector_arg nor a request's headers, because the row lacks them. With
// on_change: refuse, it chooses from the accepted list first, so that later
// messages of the key go to the same queue, and from the live queues if that
// queue is missing. If the selector cannot choose, or the kind is no longer
// configured, Choose hashes the shard key.
func (r *Router) Choose(ctx context.Context, m txn.Message) (txn.Route, error) {
	var live []txn.Queue
	var err error
	if v := r.views[m.Topic]; v != nil {
		live, err = r.liveQueues(ctx, v)
	} else {
		live, err = r.broker.Queues(ctx, m.Topic)
		live = r.withoutRetired(live)
	}
	if err == nil && len(live) == 0 {
		err = txn.BrokerUnavailable(nil, "topic %s has no queue that can be used", m.Topic)
	}
	if err != nil {
		return txn.Route{}, err
	}

	if txn.IsAnyQueue(live) {
		return txn.AnyRoute, nil
	}

	if d, ok := r.destinationOf(&m); ok {
		java := txn.JavaQueues{Queues: live}
		if d.Java {
			java, err = r.broker.JavaQueues(ctx, m.Topic)
		}

		lists := [][]txn.Queue{java.Queues}
		if d.OnChange == txn.OnChangeRefuse && java.Order == "" {
			if v := r.views[m.Topic]; v != nil && v.accepted.Load() != nil {
				lists = [][]txn.Queue{v.accepted.Load().Queues, java.Queues}
			}
		}

		in := txn.SelectorInput{ShardKey: m.ShardKey, Payload: m.Body}
		if m.Kind == txn.PublishKind {
			in.Header = m.Header
		}

		for _, list := range lists {
			if err != nil || len(list) == 0 {
				continue
			}
			route, err := d.Selector.Select(list, in)
			if err == nil && contains(live, route.Queue) {
				return route, nil
			}
		}
	}

	h := fnv.New64a()
	_, _ = h.Write([]byte(m.ShardKey))
	i := h.Sum64() % uint64(len(live))

	return txn.Route{
		Queue:    live[i],
		Selector: "hash",
		Reason:   fmt.Sprintf("fnv1a64(shard_key) mod %d = %d, since its queue was removed", len(live), i),
	}, nil
}

// destinationOf returns the destination of the message's kind, or, for a
// published message, that of its topic.
func (r *Router) destinationOf(m *txn.Message) (txn.Destination, bool) {
	if kind := r.kinds[m.Kind]; kind != nil && kind.Topic == m.Topic {
		return kind.Destination, true
	}

	for _, d := range r.config.Published {
		if m.Kind == txn.PublishKind && d.Topic == m.Topic {
			return d, true
		}
	}
	return txn.Destination{}, false
}
