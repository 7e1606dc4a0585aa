package proxy

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file gets a message into its queue, although a proxy picks the queue by
// a route that can change at any time, and does not say which queue it has
// picked:
//
//  1. The route is read just before the message is sent.
//  2. The message's group leads to its queue with and without each other
//     broker, where such a group exists.
//  3. Messages wait while a change that would mislead them is foreseeable.
//  4. The route is read again afterwards. If the group now leads elsewhere, or
//     may lead to another broker, the message counts as unconfirmed.

const (
	// maxRouteAge is the age up to which a route is used to send.
	maxRouteAge = 20 * time.Millisecond
	// A proxy answers the first query after its route has expired with the old
	// route, and reloads the route in the background. So an answer counts only
	// after queries for routeSettleTime, with less than maxQueryGap between them.
	routeSettleTime = 20 * time.Millisecond
	maxQueryGap     = 100 * time.Millisecond
	// brokerDownPeriod is how long a proxy may still list a broker that is down: its
	// topicRouteServiceCacheRefreshSeconds (20 by default), refreshInterval,
	// and a margin.
	brokerDownPeriod = 25 * time.Second
)

// SetAcceptedQueues tells the client where to find a topic's accepted queues.
// The client expects their brokers to come back, even if it has never seen
// them.
func (p *Client) SetAcceptedQueues(accepted func(topic string) []txn.Queue) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.accepted = accepted
}

func (p *Client) acceptedQueues(topic string) []txn.Queue {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.accepted(topic)
}

// sendOne sends a message with a message group.
type sendOne func(m *txn.Message, group string) (receipt, error)

// sendAll sends messages of one topic one by one, because a proxy would choose
// the queue of a batch itself.
func (p *Client) sendAll(ctx context.Context, list []*txn.Message, send sendOne) error {
	if len(list) > 0 && list[0].Queue == txn.AnyQueue {
		return p.sendToAnyQueue(ctx, list, send)
	}

	groups := make([]string, 0, len(list)) // of the messages that may be stored
	var receipts []receipt
	var last *knownRoute
	var failure error

	for i, m := range list {
		route, err := p.currentRoute(ctx, m.Topic)
		if err != nil {
			failure = batchError(i, err)
			break
		}

		if route != last {
			last = route
			if err := p.checkQueues(ctx, route, list, groups); err != nil {
				return err
			}
		}

		group, err := p.groupFor(route, m)
		if err == nil {
			var r receipt
			r, err = send(m, group)
			receipts = append(receipts, r)
		}
		if err == nil || txn.IsMaybeSent(err) {
			groups = append(groups, group)
		}
		if err != nil {
			failure = batchError(i, err)
			break
		}
	}

	if len(groups) == 0 {
		return failure
	}

	doubt := p.confirmQueues(ctx, last, list, groups)
	if doubt == nil { // otherwise the offsets may be those of other queues
		for _, r := range receipts {
			p.receipts.add(r)
		}
	}

	return cmp.Or(failure, doubt)
}

// sendToAnyQueue sends messages of a NORMAL topic. They have no group, and need
// no route.
func (p *Client) sendToAnyQueue(ctx context.Context, list []*txn.Message, send sendOne) error {
	for i, m := range list {
		r, err := send(m, "")
		if err != nil {
			return batchError(i, err)
		}
		p.addNormalReceipt(ctx, m.Topic, r)
	}

	return nil
}

// confirmQueues reads the route again after messages were sent by the route
// before. It returns an error if one of them may be in another queue.
func (p *Client) confirmQueues(ctx context.Context, before *knownRoute, list []*txn.Message, groups []string) error {
	topic := list[0].Topic
	route, queryErr := p.routeSince(ctx, topic, time.Now())
	if queryErr != nil { // other queries may have seen a change meanwhile
		route = cmp.Or(p.cachedRoute(topic), before)
	}

	if err := p.checkQueues(ctx, route, list, groups); err != nil {
		return err
	}

	// With one broker, only an operator changes the route. That is too rare to
	// justify the certain copy from sending the messages again.
	if queryErr == nil || !p.hasSeveralBrokers(route, topic) {
		return nil
	}

	return &txn.SendError{
		Outcome: txn.MaybeSent,
		Reason:  txn.ReasonSilent,
		Detail:  "the proxy stored the message, but did not tell its route, so the message may be in another queue",
		Cause:   queryErr,
	}
}

// hasSeveralBrokers reports whether the topic has more than one broker. It counts
// those that are away, even if they left before this process started.
func (p *Client) hasSeveralBrokers(route *knownRoute, topic string) bool {
	if len(route.Brokers)+len(route.away) > 1 {
		return true
	}

	return slices.ContainsFunc(p.acceptedQueues(topic), func(q txn.Queue) bool { return !route.isWritable(q.Broker) })
}

// currentRoute returns the route by which the proxy is about to pick queues.
func (p *Client) currentRoute(ctx context.Context, topic string) (*knownRoute, error) {
	route, err := p.routeSince(ctx, topic, time.Now().Add(-maxRouteAge))
	if err != nil || !p.hasSeveralBrokers(route, topic) || route.at.Sub(route.watchedSince) >= routeSettleTime {
		return route, err
	}

	pause.For(ctx, routeSettleTime)
	return p.routeSince(ctx, topic, time.Now())
}

// routeSince returns a route from a query that began at the given time or
// later. Concurrent callers share queries.
func (p *Client) routeSince(ctx context.Context, topic string, since time.Time) (*knownRoute, error) {
	for {
		if route := p.cachedRoute(topic); route != nil && !route.at.Before(since) {
			return route, nil
		}
		if err := p.Refresh(ctx, topic); err != nil {
			return nil, err
		}
	}
}

// checkQueues returns an error if the route leads one of the groups to another
// queue than that of its message, and logs each such message. The proxy may have
// had this route already when the message arrived.
func (p *Client) checkQueues(ctx context.Context, route *knownRoute, list []*txn.Message, groups []string) error {
	var err error
	for i, group := range groups {
		m := list[i]
		if place, writable := route.Place(m.Queue.Broker, m.Queue.ID); writable && place.Receives(group) {
			continue
		}

		p.log.WarnContext(ctx, "the proxy's route changed while a message was sent: a copy may be in another queue",
			"id", m.TxID, "message_id", m.UniqKey, "topic", m.Topic, "queue", m.Queue.String())
		err = &txn.SendError{
			Outcome: txn.MaybeSent,
			Reason:  txn.ReasonFailed,
			Answer:  "OK (while the proxy's route changed, so the message may be in another queue)",
			Detail:  "the proxy's route changed while the message was sent, so the message may be in another queue",
		}
	}

	return err
}

// groupFor returns the message group that leads to the message's queue, or an
// error if the message has to wait.
func (p *Client) groupFor(route *knownRoute, m *txn.Message) (string, error) {
	if err := route.checkMode(m.Topic); err != nil {
		return "", err
	}

	place, writable := route.Place(m.Queue.Broker, m.Queue.ID)
	if !writable {
		return "", rocketmq.NoQueueError(nil, "queue %s of the topic cannot be written now", m.Queue)
	}

	places := []wire.Place{place}
	foreseen, possible := p.routeChanges(route, m.Topic)
	for i, change := range slices.Concat(foreseen, possible) {
		nextPlace, stays := route.With(change).Place(m.Queue.Broker, m.Queue.ID)
		extended := append(places, nextPlace) //nolint:gocritic // places grows only if all of them fit
		switch {
		case stays && wire.Fit(extended...):
			places = extended
		case i < len(foreseen):
			return "", &txn.SendError{
				Outcome: txn.Unsent,
				Reason:  txn.ReasonUnreachable,
				Detail: "broker " + change.Broker +
					" is away, so the proxy might put the message into another queue than " + m.Queue.String(),
			}
		}
	}

	return wire.GroupFor(m.ShardKey, places...), nil
}

// routeChanges returns the shares that brokers may have in the proxy's next route.
// Two changes are foreseen: a broker that is down leaves, and a broker with
// accepted queues comes back. Any other broker may possibly leave or come back.
func (p *Client) routeChanges(route *knownRoute, topic string) (foreseen, possible []wire.Share) {
	for _, s := range route.Brokers {
		gone := wire.Share{Broker: s.Broker}
		if !p.isDown(s.Broker) {
			possible = append(possible, gone)
		} else {
			foreseen = append(foreseen, gone)
		}
	}

	accepted := p.acceptedQueues(topic)
	for i, q := range accepted {
		// The list is sorted: look at each broker's last queue.
		if i+1 < len(accepted) && accepted[i+1].Broker == q.Broker || route.isWritable(q.Broker) {
			continue
		}

		back := wire.Share{Broker: q.Broker, Writable: q.ID + 1}
		if at := slices.IndexFunc(route.away, func(s wire.Share) bool { return s.Broker == q.Broker }); at >= 0 {
			back = route.away[at] // it may have had more queues than were accepted
		}
		foreseen = append(foreseen, back)
	}

	return foreseen, append(possible, route.away...)
}

// markDown stops the messages of a broker to which the proxy cannot connect. A
// retry could arrive just after the proxy has dropped the broker, and would
// then be stored on another one.
func (p *Client) markDown(ctx context.Context, m *txn.Message) {
	if route := p.cachedRoute(m.Topic); route == nil || !p.hasSeveralBrokers(route, m.Topic) {
		return
	}

	if !p.isDown(m.Queue.Broker) {
		p.log.WarnContext(ctx, "the proxy failed to connect to a broker; delaying its messages",
			"broker", m.Queue.Broker, "at_least", brokerDownPeriod.String())
	}

	p.health.Suspend(m.Queue.Broker, brokerDownPeriod)
}

// isDown is true for brokerDownPeriod after the proxy has failed to connect to
// the broker.
func (p *Client) isDown(broker string) bool {
	_, isSuspended := p.health.Outage(broker)
	return isSuspended
}
