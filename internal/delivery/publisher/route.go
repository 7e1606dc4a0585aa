package publisher

import (
	"context"
	"errors"

	"github.com/txsvc/txsvc/internal/txn"
)

// route chooses the queue of each message by its topic's selector. An ordered
// message gets none while an earlier one of its key has none. A message is
// refused only if the selector finds the message itself invalid; after any
// other error, it waits. route returns false if the whole topic has no queue
// now.
func (pub *Publisher) route(ctx context.Context, topic string, all []txn.Publication) (open bool) {
	defer pub.obstacles.dropRouted(topic, all)

	d := pub.topics[topic].Destination
	selector := &spySelector{Selector: d.Selector}
	d.Selector = selector

	removed := make(map[txn.Queue]bool)
	waits := make(map[string]bool) // keys with a message that has no queue; true if the key is ordered
	for i := range all {
		p := &all[i]
		p.Waits = waits[p.Message.ShardKey]
		if p.Waits {
			continue
		}

		selector.asked = false
		route, err := pub.choose(ctx, d, p, removed)
		switch {
		case err == nil:
			p.Route = route
			p.Message.Queue = route.Queue
			continue
		case txn.CodeOf(err) == txn.CodeInvalidRequest && !errors.Is(err, txn.ErrBrokerAbsent):
			p.Refused = "the selector refuses the message: " + txn.FailureReason(err)
			pub.log.WarnContext(ctx, "a published message is parked, because its selector refuses it",
				"id", p.Message.TxID, "topic", topic, "error", err)
			continue
		case len(waits) == 0 && pub.obstacles.addUnrouted(topic, p.Seq, unroutedReason(err)):
			pub.log.WarnContext(ctx, "failed to choose a queue for published messages; retrying",
				"topic", topic, "error", err)
		}

		if !selector.asked { // the error is not about this message, so the rest would get it, too
			return i > 0
		}
		p.Waits = true
		waits[p.Message.ShardKey] = p.Ordered
	}

	return true
}

// unroutedReason returns the reason for /readyz. The text of an invalid message
// may quote its selector_arg.
func unroutedReason(err error) string {
	if errors.Is(err, txn.ErrBrokerAbsent) {
		return txn.ErrBrokerAbsent.Error()
	}

	return txn.FailureReason(err)
}

// spySelector is a selector that records whether the router has asked it.
type spySelector struct {
	txn.Selector
	asked bool
}

// Select implements txn.Selector.
func (w *spySelector) Select(queues []txn.Queue, in txn.SelectorInput) (txn.Route, error) {
	w.asked = true
	return w.Selector.Select(queues, in)
}

// choose asks the selector. Like a message of a kind, p waits for the last
// known queue if its broker is away. A queue that was removed is no choice: p
// would fail there in each batch, and hold up the other queues. removed
// remembers answers about queues.
func (pub *Publisher) choose(
	ctx context.Context, d txn.Destination, p *txn.Publication, removed map[txn.Queue]bool,
) (txn.Route, error) {
	in := txn.SelectorInput{
		ShardKey: p.Message.ShardKey,
		Arg:      p.SelectorArg,
		Payload:  p.Message.Body,
		Header:   p.Message.Header,
	}
	route, unavailable := pub.router.Route(ctx, d, in)
	if txn.CodeOf(unavailable) != txn.CodeBrokerUnavailable {
		return route, unavailable
	}

	route, err := pub.router.RouteKnown(ctx, d, in)
	if err != nil { // the last known queues may be out of date, so they are no reason to refuse a message
		return txn.Route{}, unavailable
	}
	if !pub.availability.Accepts(txn.Group{Broker: route.Queue.Broker, Topic: d.Topic}) {
		return route, nil
	}

	if _, asked := removed[route.Queue]; !asked && pub.router.Unread(d.Topic, route.Queue) {
		gone, err := pub.router.Removed(ctx, d.Topic, route.Queue)
		removed[route.Queue] = gone && err == nil
	}
	if removed[route.Queue] {
		return txn.Route{}, unavailable
	}

	return route, nil
}
