package publisher

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/txn"
)

// partSize is the number of messages that are sent at once. With eight queues,
// each gets one full request.
const partSize = 2000

// batch has messages of one topic that were taken together, and their outcomes.
// Those that are neither visible nor moved stay in place.
type batch struct {
	taken       []txn.Publication
	began       time.Time // before they were taken
	writeBefore time.Time
	visible     int
	moved       []txn.Moved

	// isPrompt makes the batch leave the messages of slow brokers to the dispatcher.
	// A backlog waits for them instead, because moving it would cost more.
	isPrompt bool
	// late waits for the outcomes of the moved messages that are still being sent; nil:
	// there are none.
	late func() []courier.Outcome
}

func (b *batch) topic() string { return b.taken[0].Message.Topic }

// sendInParts sends a batch, and hands the visible messages to the archive. The
// batch ends when a message fails at the broker, so that no later message of
// the same key overtakes it.
func (pub *Publisher) sendInParts(ctx context.Context, b *batch, a *archive) {
	pub.lastTaken.Store(time.Now().UnixNano())

	onlyOwnKeys := pub.topics[b.topic()].Declared.OnlyOwnKeys
	for i := range b.taken {
		b.taken[i].Message.OnlyOwnKeys = onlyOwnKeys
	}

	queues := make(map[string]txn.Queue)
	for part := range slices.Chunk(b.taken, partSize) {
		visible, moved, failed := pub.sendPart(ctx, b, part, queues)
		b.visible += len(visible)
		b.moved = append(b.moved, moved...)
		pub.metrics.Tally.Committed(countCommits(visible, moved))

		if len(b.taken) > partSize {
			a.start(ctx, visible)
		} else {
			a.keep(visible) // saves a database transaction
		}

		if failed {
			return
		}
	}
}

// sendPart sends messages. It returns the visible ones, and the ones that have
// to wait as rows. All others were not sent, and stay in place. failed means
// that a message was tried and is not known to be visible.
//
// The courier keeps the order only within a queue, so an ordered message can be
// sent only if all earlier ones of its key are sent with it, to the same queue.
// queues has the queue of each ordered key in the batch so far, or the zero
// queue after a message that is not sent.
func (pub *Publisher) sendPart(
	ctx context.Context, b *batch, taken []txn.Publication, queues map[string]txn.Queue,
) (visible []txn.Publication, moved []txn.Moved, failed bool) {
	claims := make([]txn.Claim, 0, len(taken))
	claimed := make([]*txn.Publication, 0, len(taken))

	var slow []string
	if b.isPrompt {
		slow = pub.courier.LaggingBrokers()
	}

	for i := range taken {
		p := &taken[i]
		queue := p.Route.Queue
		earlier, follows := queues[p.Message.ShardKey]
		group := txn.Group{Broker: queue.Broker, Topic: p.Message.Topic}
		held := p.Ordered && !pub.holds.InOrder(group, b.began)
		changesQueue := follows && earlier != queue
		keepsOrder := !p.Behind && !held && !changesQueue
		isOpen := pub.availability.Accepts(group) && !slices.Contains(slow, queue.Broker)

		if !keepsOrder || p.Refused != "" || !isOpen {
			queue = txn.Queue{}
			moved = append(moved, txn.Moved{Publication: *p, Parked: p.Refused != "", Reason: p.Refused})
		} else {
			claims = append(claims, txn.Claim{
				Lease:       txn.Lease{ID: p.Message.TxID, WriteBefore: b.writeBefore},
				Message:     p.Message,
				Outbox:      true,
				Ordered:     p.Ordered,
				CommittedAt: p.CreatedAt,
			})
			claimed = append(claimed, p)
		}

		if p.Ordered {
			queues[p.Message.ShardKey] = queue
		}
	}

	var outcomes []courier.Outcome
	if b.isPrompt {
		outcomes, b.late = pub.courier.SendPromptly(ctx, claims)
	} else {
		outcomes = pub.courier.Send(ctx, claims)
	}

	failed = slices.ContainsFunc(outcomes, func(o courier.Outcome) bool { return o.Fate != courier.Sent })
	if !failed && len(moved) == 0 {
		return taken, nil, false
	}

	for i, o := range outcomes {
		switch p := *claimed[i]; o.Fate {
		case courier.Sent:
			visible = append(visible, p)
		case courier.Unconfirmed:
			moved = append(moved, txn.Moved{Publication: p, Sent: true})
		case courier.Refused:
			moved = append(moved, txn.Moved{Publication: p, Parked: true, Reason: txn.FailureReason(o.Err)})
		}
	}

	return visible, moved, failed
}

// countCommits counts the messages that leave txsvc.published, except further
// messages, whose transactions have counted already.
func countCommits(visible []txn.Publication, moved []txn.Moved) (n int) {
	for i := range visible {
		if visible[i].Message.Parent == "" {
			n++
		}
	}
	for i := range moved {
		if moved[i].Message.Parent == "" {
			n++
		}
	}

	return n
}
