package broker

import (
	"context"
	"sort"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file implements repair.Logs.

// queue returns the messages of a queue, by offset. The caller holds the mutex.
func (b *broker) queue(q txn.Queue) []*Copy {
	var queued []*Copy
	for _, m := range b.copies {
		// A broker fills its queues from the log before it accepts connections.
		if m.Queue == q && (!m.queuedAt.After(time.Now()) || m.storedAt.Before(b.startedAt)) {
			queued = append(queued, m)
		}
	}

	return queued
}

func (b *broker) incarnation() txn.Incarnation {
	return txn.Incarnation{Started: b.startedAt, Oldest: time.Unix(0, 0)}
}

// Incarnations returns the id of each broker's present incarnation.
func (c *Cluster) Incarnations() map[string]string {
	c.mu.Lock()
	defer c.mu.Unlock()

	incarnations := make(map[string]string)
	for name, b := range c.brokers {
		incarnations[name] = b.incarnation().ID()
	}

	return incarnations
}

// ask sends a request whose execution cannot fail.
func ask[T any](ctx context.Context, c *Client, to, op string, execute func(b *broker) T) (T, error) {
	a, err := c.query(ctx, to, op, "", func(b *broker) (answer, error) { return answer{value: execute(b)}, nil })
	value, _ := a.value.(T)

	return value, err
}

// Connection implements repair.Logs.
func (c *Client) Connection(name string) uint64 {
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()

	if b := c.cluster.brokers[name]; !b.down {
		return c.connection(b)
	}
	return 0
}

// Incarnation implements repair.Logs.
func (c *Client) Incarnation(ctx context.Context, name string) (txn.Incarnation, error) {
	return ask(ctx, c, name, "incarnation", (*broker).incarnation)
}

// Offset implements repair.Logs.
func (c *Client) Offset(ctx context.Context, _ string, q txn.Queue, at time.Time) (int64, error) {
	return ask(ctx, c, q.Broker, "offset in "+q.String(), func(b *broker) int64 {
		queue := b.queue(q)
		return int64(sort.Search(len(queue), func(i int) bool { return !at.IsZero() && !queue[i].storedAt.Before(at) }))
	})
}

// Read implements repair.Logs.
func (c *Client) Read(ctx context.Context, _ string, q txn.Queue, from, to int64, visit func(txn.Queued)) error {
	if from >= to {
		return nil
	}

	queue, err := ask(ctx, c, q.Broker, "read "+q.String(), func(b *broker) []*Copy { return b.queue(q) })
	for offset := from; offset < min(to, int64(len(queue))); offset++ {
		m := queue[offset]
		visit(txn.Queued{UniqKey: m.UniqKey, TxID: m.TxID, Own: m.TxID != "", Offset: offset, At: m.storedAt})
	}

	return err
}

// Locate implements repair.Logs.
func (c *Client) Locate(ctx context.Context, _ string, q txn.Queue, uniqKey string) (txn.Located, error) {
	return ask(ctx, c, q.Broker, "locate "+uniqKey, func(b *broker) txn.Located {
		for _, m := range b.queue(q) {
			if m.UniqKey == uniqKey && c.cluster.isIndexed(b, m.position) {
				return txn.Located{InQueue: true, LoggedAt: m.storedAt}
			}
		}
		return txn.Located{}
	})
}

// AllQueues implements repair.Logs.
func (c *Client) AllQueues(context.Context, string) ([]txn.Queue, error) {
	readable, _ := c.cluster.Queues()
	return readable, nil
}

// SendForeign stores a message of another producer, unless the broker is down.
func (c *Cluster) SendForeign(q txn.Queue) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if b := c.brokers[q.Broker]; !b.down {
		c.w.Trace(q.Broker, "stores a message of another producer in %s", q)
		b.copies = append(b.copies, &Copy{Queue: q, position: c.append(b)})
	}
}
