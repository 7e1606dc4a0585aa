package courier

import (
	"context"
	"slices"

	"github.com/txsvc/txsvc/internal/txn"
)

// reroute moves a claimed row to another queue if its own was removed. The
// outbox then sends the message, and the lease is released. If the queue
// exists, reroute returns false and keeps the lease. It has to be called before
// a half message is ended, because the broker makes half messages visible even
// in removed queues, where no consumer finds them.
//
// The row keeps its UNIQ_KEY, so that an inbox recognizes the copy. Check-backs
// roll the old half message back, because its queue is no longer the row's.
func (d *Courier) reroute(ctx context.Context, c txn.Claim, by string) bool {
	m := &c.Message
	removed, err := d.router.Removed(ctx, m.Topic, m.Queue)
	if err == nil && !removed {
		return false
	}

	var copies txn.Copies
	retired := d.availability.IsRetired(m.Queue.Broker)
	if err == nil && !c.Outbox && d.index != nil {
		copies, err = d.countCopies(ctx, c, d.evidence.Indexed(c.Half.Broker))
	}
	if copies.Whole > 0 && retired { // the broker is back, and consumers can read the message there
		return false
	}

	var route txn.Route
	if err == nil {
		route, err = d.router.Choose(ctx, *m)
	}
	if err != nil {
		d.handleFailure(ctx, c, by, err)
		return true
	}

	why := "queue " + m.Queue.String() + " was removed, or is not read any more"
	if retired {
		why = goneForGood(m.Queue.Broker)
	}
	move := txn.Move{Lease: c.Lease, To: route, Why: why}
	if moved := d.move(ctx, []txn.Claim{c}, []txn.Move{move}, by); len(moved) == 0 {
		return true
	}
	d.log.WarnContext(ctx, "the queue of a pending message was removed, or is not read any more; "+
		"moving the message to another queue",
		"id", m.TxID, "topic", m.Topic, "from", m.Queue.String(), "to", route.Queue.String(), "reason", route.Reason)

	switch {
	case copies.Whole > 0: // it is unknown whether consumers read the message before its queue was removed
		d.metrics.DuplicatesSuspected.Add(float64(copies.Whole))
		d.log.ErrorContext(ctx, "the message is also in the queue that was removed; consumers may have read it there",
			"id", m.TxID, "message_id", m.UniqKey, "copies", copies.Whole)
	case !c.Outbox:
		d.RollBack(ctx, c.Half)
	}

	return true
}

// goneForGood is the reason in a transaction's history why its message has left
// a broker.
func goneForGood(broker string) string { return "broker " + broker + " was declared gone for good" }

// RerouteGone moves claims whose broker is gone for good to other queues,
// releases their leases, and returns the other claims. Nobody can find out what
// that broker has executed. If an earlier holder may have made a message
// visible there, it counts as a suspected duplicate; both copies have the same
// ids. If the broker comes back after all, it asks about its half messages, and
// they are rolled back, because their rows name other queues.
func (d *Courier) RerouteGone(ctx context.Context, claims []txn.Claim, by string) (rest []txn.Claim) {
	if len(d.router.RetiredBrokers()) == 0 {
		return claims
	}

	var moves []txn.Move
	var leaving, stuck []txn.Claim
	var why error
	for _, c := range claims {
		if !d.availability.IsGone(c.Message.Queue.Broker) {
			rest = append(rest, c)
			continue
		}

		route, err := d.router.Choose(ctx, c.Message)
		if err != nil {
			stuck = append(stuck, c)
			why = err
			continue
		}

		detail := goneForGood(c.Message.Queue.Broker)
		if c.IsInDoubt() {
			detail += "; it may have made the message visible before"
		}
		moves = append(moves, txn.Move{Lease: c.Lease, To: route, Why: detail})
		leaving = append(leaving, c)
	}

	if len(stuck) > 0 {
		d.log.WarnContext(ctx, "failed to find another queue for messages of a retired broker; retrying",
			"messages", len(stuck), "error", why)
		d.GiveBack(ctx, stuck, d.timing.MaxBackoff, why)
	}

	if moved := d.move(ctx, leaving, moves, by); len(moved) > 0 {
		suspected := len(slices.DeleteFunc(slices.Clone(moved), func(c txn.Claim) bool { return !c.IsInDoubt() }))
		d.metrics.DuplicatesSuspected.Add(float64(suspected))
		d.log.WarnContext(ctx, "moving the messages of a retired broker to other queues",
			"messages", len(moved), "maybe_visible_there", suspected)
	}

	return rest
}

// move stores the move of each claim, and wakes the workers of the new queues.
// It returns the claims that have moved.
func (d *Courier) move(ctx context.Context, claims []txn.Claim, moves []txn.Move, by string) (moved []txn.Claim) {
	if len(moves) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, d.timing.CallTimeout)
	defer cancel()

	held, err := d.store.Reroute(ctx, moves)
	if err != nil {
		d.log.WarnContext(ctx, "failed to move messages to other queues; retrying",
			"messages", len(moves), "error", err)
	}

	for i, c := range claims {
		if held[c.Lease.ID] {
			moved = append(moved, c)
			d.metrics.Deliveries.WithLabelValues(by, "rerouted").Inc()
			d.wake(txn.Waiting{
				Topic:    c.Message.Topic,
				Broker:   moves[i].To.Queue.Broker,
				ShardKey: c.Message.ShardKey,
				Ordered:  c.Ordered,
			})
		}
	}

	return moved
}
