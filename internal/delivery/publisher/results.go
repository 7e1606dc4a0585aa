package publisher

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/stepsize"
)

// storeResults tries once to store what has become of the batches' messages.
func (pub *Publisher) storeResults(ctx context.Context, batches ...*batch) error {
	// A backlog has one large batch, which is not copied.
	first := batches[0]
	topics, visible, moved := []string{first.topic()}, slices.Clip(first.visible), slices.Clip(first.moved)
	for _, b := range batches[1:] {
		topics = append(topics, b.topic())
		visible = append(visible, b.visible...)
		moved = append(moved, b.moved...)
	}

	if err := pub.store.FinishPublished(ctx, topics, visible, time.Now(), moved); err != nil {
		return err
	}

	for _, b := range batches {
		b.isStored = true
	}
	pub.wakeMoved(moved)

	return nil
}

// storeAlone stores the results of one batch. While the database does not answer, it
// tries again until other processes may take over.
func (pub *Publisher) storeAlone(ctx context.Context, b *batch, permit *worker.Permit) {
	leaseEnd := b.writeBefore.Add(pub.timing.Lease() - pub.timing.WriteTimeout)

	var err error
	permit.Store(len(b.visible)+len(b.moved), func() { err = pub.storeResults(ctx, b) })
	for err != nil && time.Now().Before(leaseEnd) {
		pause.For(ctx, pub.timing.FirstBackoff)
		err = pub.storeResults(ctx, b)
	}
	if err == nil {
		return
	}

	if stepsize.IsTimeout(err) {
		pub.obstacles.shrink(b.topic(), len(b.taken))
	}
	pub.log.WarnContext(ctx, "failed to mark published messages delivered; they will be looked up",
		"topic", b.topic(), "messages", len(b.taken), "error", err)
}

// wakeMoved wakes the dispatcher for the moved messages that can be claimed now,
// once for each broker or ordered key.
func (pub *Publisher) wakeMoved(moved []txn.Moved) {
	woken := make(map[txn.Waiting]bool)
	for i := range moved {
		m := &moved[i]
		w := txn.Waiting{Topic: m.Message.Topic, Broker: m.Route.Queue.Broker, Ordered: m.Ordered}
		if m.Ordered {
			w.ShardKey = m.Message.ShardKey
		}

		if !m.Parked && !m.Sent && !woken[w] {
			woken[w] = true
			pub.wake(w)
		}
	}
}
