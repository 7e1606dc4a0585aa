package flow

import (
	"cmp"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// updatePendingReasons replaces the stored reasons of a transaction's pending
// messages with the present ones. A stored reason is from the last attempt,
// which may be long ago, because nobody tries a message while its broker is
// silent or its key is blocked.
func updatePendingReasons(t *txn.Transaction, deliveries txn.Deliveries) {
	if t.Delivery == txn.DeliveryPending && !t.Parked {
		t.PendingReason = currentReason(deliveries, t.Waiting(), t.PendingReason, t.Blocker)
	}
	if t.Delivery == txn.DeliveryScheduled {
		t.PendingReason = whyOverdue(deliveries, t.Topic, t.CreatedAt, t.DeliverAt)
	}

	for i := range t.Further {
		f := &t.Further[i]
		if f.Delivery == txn.DeliveryScheduled {
			f.PendingReason = whyOverdue(deliveries, f.Topic, t.CreatedAt, f.DeliverAt)
		}
		if f.Delivery == txn.DeliveryPending && !f.Parked {
			w := txn.Waiting{Topic: f.Topic, Broker: f.Queue.Broker, ShardKey: f.ShardKey, Ordered: f.Ordered}
			f.PendingReason = currentReason(deliveries, w, f.PendingReason, f.Blocker)
		}
	}
}

// currentReason returns why a message waits. A blocked message waits for the
// same reason as its blocker.
func currentReason(deliveries txn.Deliveries, w txn.Waiting, stored string, blocker *txn.Blocker) string {
	switch {
	case blocker == nil:
		return deliveries.Explain(w, stored)
	case blocker.Parked:
		return ""
	default:
		w.Broker = blocker.Broker
		return deliveries.Explain(w, blocker.Reason)
	}
}

// maxUsualLateness is the time after which a due message needs an explanation.
const maxUsualLateness = 10 * time.Second

// whyOverdue returns why a scheduled message is late, or "" if it is not.
func whyOverdue(deliveries txn.Deliveries, topic string, createdAt, deliverAt time.Time) string {
	why := deliveries.Explain(txn.Waiting{Topic: topic}, "")

	// A time that was already past counts from the call, unless the topic has a problem.
	isNew := time.Since(createdAt) < maxUsualLateness && why == ""
	if isNew || time.Since(deliverAt) < maxUsualLateness {
		return ""
	}

	return "the message is overdue: " + cmp.Or(why,
		"an open transaction holds its shard key or is cancelling it, or many messages were due at once")
}
