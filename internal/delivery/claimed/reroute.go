package claimed

import (
	"context"

	"github.com/txsvc/txsvc/internal/txn"
)

// Queues knows whether a queue was removed, and picks another one.
type Queues interface {
	// Removed reports whether the queue was removed for good, so that consumers would not find a message in it. An error
	// means that this is not known now.
	Removed(ctx context.Context, topic string, q txn.Queue) (bool, error)
	// Choose picks an existing queue for a message whose own queue was removed.
	Choose(ctx context.Context, m txn.Message) (txn.Route, error)
	// NewUniqKey returns a fresh UNIQ_KEY.
	NewUniqKey() string
}

// Reroute moves a claimed row to another queue if its own was removed. The outbox then sends the message, and the lease is
// released. If the queue exists, Reroute returns false and keeps the lease. It has to be called before a half message is
// ended, because the broker makes half messages visible even in removed queues, where no consumer finds them.
//
// The row gets another UNIQ_KEY. It then no longer names its old half message, so check-backs roll that one back, and a copy in
// the removed queue is not taken for the new message.
func (d *Deliverer) Reroute(ctx context.Context, c txn.Claim, path string) bool {
	removed, err := d.ports.Queues.Removed(ctx, c.Message.Topic, c.Message.Queue)
	if err == nil && !removed {
		return false
	}
	n, route := 0, txn.Route{}
	if err == nil && !c.Outbox && d.ports.Index != nil {
		n, err = d.copies.count(ctx, c, d.ports.Evidence.Indexed(c.Half.Broker))
	}
	if n > 0 && d.ports.Retired.IsRetired(c.Message.Queue.Broker) { // the broker is back, and consumers can read the message there
		return false
	}
	if err == nil {
		route, err = d.ports.Queues.Choose(ctx, c.Message)
	}
	if err != nil {
		d.failed(ctx, c, path, err)
		return true
	}
	why := "queue " + c.Message.Queue.String() + " was removed, or is not read any more"
	if d.ports.Retired.IsRetired(c.Message.Queue.Broker) {
		why = goneForGood(c.Message.Queue.Broker)
	}
	held, err := d.ports.Rows.Reroute(ctx, c.Lease, route, d.ports.Queues.NewUniqKey(), why)
	if err != nil || !held {
		d.log.WarnContext(ctx, "giving a message another queue; it is tried again", "id", c.Message.TxID, "error", err)
		return true
	}
	d.rerouted(ctx, c, path, route, n)
	return true
}

// rerouted logs the move, wakes the part that now delivers the row, and rolls back the half message.
func (d *Deliverer) rerouted(ctx context.Context, c txn.Claim, path string, route txn.Route, copies int) {
	m := &c.Message
	d.metrics.Deliveries.WithLabelValues(path, "rerouted").Inc()
	d.log.WarnContext(ctx, "the queue of a message that waits was removed, or is not read any more; the message goes to another one", "id", m.TxID,
		"topic", m.Topic, "from", m.Queue.String(), "to", route.Queue.String(), "reason", route.Reason)
	d.ports.Wake(txn.Waiting{Topic: m.Topic, Broker: route.Queue.Broker, ShardKey: m.ShardKey, Ordered: c.Ordered})
	switch {
	case copies > 0:
		// The message is visible in the old queue, but it is unknown whether consumers read it there before the queue was
		// removed.
		d.metrics.DuplicatesSuspected.Add(float64(copies))
		d.log.ErrorContext(ctx, "the message is also in the queue that was removed; consumers may have read it there",
			"id", m.TxID, "message_id", m.UniqKey, "copies", copies)
	case !c.Outbox:
		d.Rollback(ctx, c.Half)
	}
}
