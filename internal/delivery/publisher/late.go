package publisher

import (
	"context"
	"slices"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/txn"
)

// storeLate waits for the answers that a finished batch has not waited for, and
// stores them in the rows. Each of these rows is in doubt, and keeps the lease of the
// batch. So if anything fails here, the row's next holder looks for its message.
func (pub *Publisher) storeLate(ctx context.Context, b *batch) {
	outcomes := b.late()

	ids := make([]string, len(outcomes))
	for i, o := range outcomes {
		ids[i] = o.Message.TxID
	}
	stored, err := pub.store.MessageIDs(ctx, ids)
	if err != nil {
		pub.log.DebugContext(ctx, "failed to store a lagging broker's answers; the messages will be looked up",
			"topic", b.topic(), "error", err)
		return
	}

	outcomes = slices.DeleteFunc(outcomes, func(o courier.Outcome) bool {
		// A transaction may have taken a generated id, and the message's row has another.
		isRenamed := stored[o.Message.TxID] != o.Message.UniqKey
		return isRenamed || !pub.holds.InOrder(courier.GroupOf(&o.Message), b.began)
	})
	pub.courier.StoreLate(ctx, outcomes)

	for _, o := range outcomes {
		if m := &o.Message; o.Ordered || !o.IsVisible() {
			pub.wake(txn.Waiting{Topic: m.Topic, Broker: m.Queue.Broker, ShardKey: m.ShardKey, Ordered: o.Ordered})
		}
	}
}
