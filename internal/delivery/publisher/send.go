package publisher

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/txn"
)

// batch has messages of one topic that were taken together, and their outcomes.
// Those that are neither visible nor moved stay in place.
type batch struct {
	taken       []txn.Publication // after send, only its length and its topic hold
	began       time.Time         // before they were taken
	writeBefore time.Time

	visible  []txn.Publication
	moved    []txn.Moved
	isStored bool // the database has these results

	// isPrompt makes the batch leave the messages of lagging brokers to the dispatcher.
	// A backlog waits for them instead, because moving it would cost more.
	isPrompt bool
	// late waits for the outcomes of the moved messages that are still being sent; nil:
	// there are none.
	late func() []courier.Outcome
}

func (b *batch) topic() string { return b.taken[0].Message.Topic }

// send sends a batch, and fills in its results.
func (pub *Publisher) send(ctx context.Context, b *batch) {
	onlyOwnKeys := pub.topics[b.topic()].Declared.OnlyOwnKeys
	for i := range b.taken {
		b.taken[i].Message.OnlyOwnKeys = onlyOwnKeys
	}

	claims, claimed := pub.chooseSendable(b)

	var outcomes []courier.Outcome
	if b.isPrompt {
		outcomes, b.late = pub.courier.SendPromptly(ctx, claims)
	} else {
		outcomes = pub.courier.Send(ctx, claims)
	}

	b.visible = b.taken[:0] // claimed has the order of b.taken, so no unread message is overwritten
	for i, o := range outcomes {
		switch p := claimed[i]; o.Result {
		case courier.Sent:
			b.visible = append(b.visible, *p)
		case courier.Unconfirmed:
			b.moved = append(b.moved, txn.Moved{Publication: *p, Sent: true})
		case courier.Refused:
			b.moved = append(b.moved, txn.Moved{Publication: *p, Parked: true, Reason: txn.FailureReason(o.Err)})
		}
	}

	pub.metrics.Tally.Committed(countCommits(b.visible, b.moved))
}

// chooseSendable returns the messages that can be sent now, each with its claim. It
// adds the others to b.moved.
//
// The courier keeps the order only within a queue, so an ordered message can be
// sent only if all earlier ones of its key are sent with it, to the same queue.
func (pub *Publisher) chooseSendable(b *batch) (claims []txn.Claim, claimed []*txn.Publication) {
	claims = make([]txn.Claim, 0, len(b.taken))
	claimed = make([]*txn.Publication, 0, len(b.taken))

	// The queue of each ordered key so far, or the zero queue after a message that is
	// not sent.
	queues := make(map[string]txn.Queue)

	var lagging []string
	if b.isPrompt {
		lagging = pub.courier.LaggingBrokers()
	}

	isOpen := make(map[string]bool) // by broker; one yes holds for the whole batch
	for i := range b.taken {
		p := &b.taken[i]
		queue := p.Route.Queue
		earlier, follows := queues[p.Message.ShardKey]
		group := txn.Group{Broker: queue.Broker, Topic: p.Message.Topic}
		held := p.Ordered && !pub.holds.InOrder(group, b.began)
		changesQueue := follows && earlier != queue
		keepsOrder := !p.Behind && !held && !changesQueue

		if !isOpen[queue.Broker] {
			isOpen[queue.Broker] = pub.availability.Accepts(group) && !slices.Contains(lagging, queue.Broker)
		}

		if !keepsOrder || p.Refused != "" || !isOpen[queue.Broker] {
			queue = txn.Queue{}
			b.moved = append(b.moved, txn.Moved{Publication: *p, Parked: p.Refused != "", Reason: p.Refused})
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

	return claims, claimed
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
