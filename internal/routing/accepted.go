package routing

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Accepted returns the topic's accepted queues from memory, or nil. The caller
// must not change the list.
func (r *Router) Accepted(topic string) []txn.Queue {
	if v := r.views[topic]; v != nil && v.accepted.Load() != nil {
		return v.accepted.Load().Queues
	}
	return nil
}

// guardedAcceptance returns the topic's accepted queues. For ordered messages, it
// fails unless the destination's selector is accepted and in effect; see
// acceptance.guard.
func (r *Router) guardedAcceptance(
	ctx context.Context, v *view, d txn.Destination, live []txn.Queue, order string,
) (*acceptance, error) {
	selector := OrderedSelector(d, order)
	a, err := r.loadAcceptance(ctx, v, live, selector)
	if err != nil || selector == "" {
		return a, err
	}
	return a, a.guard(v.topic, selector, time.Now())
}

// OrderedSelector returns a text that changes when the selector of ordered
// messages changes. For java_hash it includes the topic's orderTopicConf,
// because that decides about queues, too.
func OrderedSelector(d txn.Destination, order string) string {
	if d.OrderedSelector == "" || order == "" {
		return d.OrderedSelector
	}
	return d.OrderedSelector + " over " + order
}

// loadAcceptance returns the topic's accepted list. The first use of a topic
// without a list records the live queues, if no broker of the topic is missing.
// The first use of a list without a selector of ordered messages records that
// selector. One caller at a time asks the database, and the others share the
// answer.
func (r *Router) loadAcceptance(ctx context.Context, v *view, live []txn.Queue, selector string) (*acceptance, error) {
	if a := v.accepted.Load(); a != nil && (selector == "" || a.Selector != "") {
		return a, nil
	}

	a, err := r.acceptedReads.Do(ctx, v.topic+" "+selector, func(ctx context.Context) (*acceptance, error) {
		ctx, cancel := context.WithTimeout(ctx, r.config.Timing.AcceptedQueryTimeout)
		defer cancel()
		return r.readOrRecord(ctx, v, live, selector)
	})
	if err != nil && errors.Is(err, ctx.Err()) {
		return nil, acceptedUnknownError(v.topic, ctx.Err())
	}

	return a, err
}

func (r *Router) readOrRecord(ctx context.Context, v *view, live []txn.Queue, selector string) (*acceptance, error) {
	lists, err := r.store.AcceptedQueues(ctx, []string{v.topic})
	if err != nil {
		return nil, acceptedUnknownError(v.topic, err)
	}

	list, ok := lists[v.topic]
	if ok && (selector == "" || list.Selector != "") {
		return r.adopt(ctx, v, list), nil
	}

	if !ok {
		if err := r.checkComplete(ctx, v.topic, live); err != nil {
			return nil, err
		}
	}

	list, err = r.store.AcceptFirst(ctx, v.topic, live, selector)
	if err != nil {
		return nil, acceptedUnknownError(v.topic, err)
	}

	r.log.InfoContext(ctx, "recorded the first accepted list of a topic",
		"topic", v.topic, "version", list.Version, "queues", Describe(list.Queues))
	return r.adopt(ctx, v, list), nil
}

func acceptedUnknownError(topic string, err error) error {
	return txn.DatabaseUnavailable(err,
		"cannot read the accepted queues of topic %s from the database (on_change: refuse)", topic)
}

// checkComplete returns an error if the topic has no live queue, or one of its
// brokers is missing. Such a partial list must not become the accepted list.
func (r *Router) checkComplete(ctx context.Context, topic string, live []txn.Queue) error {
	if len(live) == 0 {
		return txn.BrokerUnavailable(nil,
			"topic %s has no queue that can be used, and no accepted list (on_change: refuse)", topic)
	}

	layout, err := r.broker.Topic(ctx, topic)
	if err != nil {
		return err
	}
	if len(layout.Absent) > 0 {
		return txn.BrokerUnavailable(nil,
			"topic %s has no accepted list of queues yet (on_change: refuse), and none is made while %s has no master",
			topic, strings.Join(layout.Absent, ", "))
	}
	return nil
}

// adopt starts to use this list, unless the router knows a newer one.
func (r *Router) adopt(ctx context.Context, v *view, list txn.AcceptedQueues) *acceptance {
	next := &acceptance{AcceptedQueues: list, pauseEnd: time.Now().Add(list.Pause)}
	for {
		known := v.accepted.Load()
		if known != nil && !next.supersedes(known) {
			return known
		}

		if !v.accepted.CompareAndSwap(known, next) {
			continue
		}

		if known == nil && list.Pause <= 0 { // the first list that this process reads is no change to log
			return next
		}
		r.log.InfoContext(ctx, "accepted queues of a topic have changed", "topic", v.topic, "version", list.Version,
			"queues", Describe(list.Queues), "before", Describe(list.Previous), "pause", list.Pause)
		return next
	}
}

// supersedes reports whether the list has a later version than known, or adds
// the selector to the same version.
func (a *acceptance) supersedes(known *acceptance) bool {
	if a.Version != known.Version {
		return a.Version > known.Version
	}
	return known.Selector == "" && a.Selector != ""
}

// poll reloads the accepted lists and the retired brokers from the database.
func (r *Router) poll(ctx context.Context) {
	// The retired brokers are read first and set last. So a router that knows
	// of a retirement also knows the lists that were accepted with it.
	brokers, retiredErr := r.readRetired(ctx)
	r.LoadAccepted(ctx)
	if retiredErr == nil {
		r.setRetired(ctx, brokers)
	}
}

// LoadAccepted reads the accepted lists of all topics at once. Without it, the first
// use of each topic asks the database.
func (r *Router) LoadAccepted(ctx context.Context) {
	var topics []string
	before := make(map[string]*acceptance)
	for _, topic := range r.topics {
		if v := r.views[topic]; v.refuses {
			topics = append(topics, topic)
			before[topic] = v.accepted.Load()
		}
	}
	if len(topics) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, r.config.Timing.AcceptedQueryTimeout)
	defer cancel()

	lists, err := r.store.AcceptedQueues(ctx, topics)
	if err != nil {
		r.log.DebugContext(ctx, "failed to read the accepted queues; retrying", "error", err)
		return
	}

	for topic, known := range before {
		list, stored := lists[topic]
		switch v := r.views[topic]; {
		case known != nil && !stored:
			r.restoreList(ctx, v, known)
		case known != nil && list.Version <= known.Version && !list.AcceptedAt.Equal(known.AcceptedAt):
			r.replaceLost(ctx, v, known, list)
		case stored:
			r.adopt(ctx, v, list)
		}
	}
}

// restoreList records a list again that the database has lost, so that its keys
// keep their queues in replicas that start later. A first list has no pause, so
// restoreList waits for the end of one.
func (r *Router) restoreList(ctx context.Context, v *view, known *acceptance) {
	if known.pausing(time.Now()) {
		return
	}

	list, err := r.store.AcceptFirst(ctx, v.topic, known.Queues, known.Selector)
	if err != nil || len(list.Queues) == 0 {
		r.log.DebugContext(ctx, "failed to restore the accepted queues; retrying",
			"topic", v.topic, "error", err)
		return
	}

	r.replaceLost(ctx, v, known, list)
}

// replaceLost uses the database's list in place of one that the database has
// lost. Versions begin again after a reset, so adopt would ignore this list and
// later ones as outdated.
func (r *Router) replaceLost(ctx context.Context, v *view, lost *acceptance, list txn.AcceptedQueues) {
	if v.accepted.CompareAndSwap(lost, &acceptance{AcceptedQueues: list, pauseEnd: time.Now().Add(list.Pause)}) {
		r.log.WarnContext(ctx, "the database had lost the accepted queues of a topic, as after a reset",
			"topic", v.topic, "version", list.Version,
			"queues", Describe(list.Queues), "before", Describe(lost.Queues))
	}
}
