package routing

import (
	"context"

	"github.com/txsvc/txsvc/internal/txn"
)

// remember stores the live queues for RouteKnown. The caller passes no empty list.
func (v *view) remember(live []txn.Queue) {
	// An equal list from the database is replaced too, because comparing it costs more.
	if last := v.last.Load(); last == nil || !sameSlice(*last, live) {
		kept := live
		v.last.Store(&kept)
	}
}

// javaQueues returns the list of Java producers, and stores it for RouteKnown.
func (r *Router) javaQueues(ctx context.Context, v *view) (txn.JavaQueues, error) {
	java, err := r.broker.JavaQueues(ctx, v.topic)
	if txn.ReasonOf(err) == txn.ReasonSettings {
		v.lastJava.Store(&txn.JavaQueues{})
	}
	if err != nil {
		return java, err
	}

	if last := v.lastJava.Load(); last == nil || !sameJava(*last, java) {
		kept := java
		v.lastJava.Store(&kept)
	}

	return java, nil
}

// RouteKnown implements txn.Routing. It is like Route, but uses the last known
// live queues, or the accepted ones, even if they cannot be written now.
func (r *Router) RouteKnown(ctx context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error) {
	v := r.views[d.Topic]
	if v == nil {
		return txn.Route{}, txn.BrokerUnavailable(nil, "topic %s is not configured", d.Topic)
	}
	if unfit := v.settingsErr.Load(); unfit != nil {
		return txn.Route{}, *unfit
	}

	last := v.last.Load()
	if last != nil && txn.IsAnyQueue(*last) {
		if err := v.needs.check(v.topic, txn.TopicNormal); err != nil {
			return txn.Route{}, txn.ToClientError(err, queuesUnknown)
		}
		return txn.AnyRoute, nil
	}

	if java := v.lastJava.Load(); d.Java && java != nil && len(java.Queues) > 0 {
		route, _, err := r.chooseFrom(ctx, v, d, in, nil, *java)
		return route, err
	}

	if d.OnChange == txn.OnChangeRefuse || d.Java {
		route, _, err := r.choose(ctx, v, d, in, nil)
		return route, err
	}

	if last == nil {
		return txn.Route{}, txn.BrokerUnavailable(nil, "no queue of topic %s is known", d.Topic)
	}
	return d.Selector.Select(*last, in)
}

// Inherit takes over what the router of an earlier configuration knows: the
// retired brokers, and the live and accepted queues of the topics that both
// have. r could not find that out while name servers or the database are down.
// Call Inherit before r is used.
func (r *Router) Inherit(old *Router) {
	r.retired.Store(old.retired.Load())

	for topic, v := range r.views {
		known := old.views[topic]
		if known == nil {
			continue
		}

		v.live.Store(known.live.Load())
		v.last.Store(known.last.Load())
		if v.java { // otherwise nothing would keep the list up to date
			v.lastJava.Store(known.lastJava.Load())
		}
		v.settingsErr.Store(known.settingsErr.Load())
		v.anyQueueLogged.Store(known.anyQueueLogged.Load())
		if v.refuses { // otherwise nothing would keep the list up to date
			v.accepted.Store(known.accepted.Load())
		}
	}
}
