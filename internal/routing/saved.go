package routing

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// rereadInterval is the time between two reads of the saved queues, after which
// the router replaces rows that are missing or out of date.
const rereadInterval = 30 * time.Second

// Load reads the last known queues from the database, so that RouteKnown works
// in a replica that starts while brokers or name servers are down. Call it
// before Run. If the database does not answer, Run tries again.
func (r *Router) Load(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.config.Timing.AcceptedQueryTimeout)
	defer cancel()

	lists, err := r.store.KnownQueues(ctx, r.topics)
	if err != nil {
		r.log.DebugContext(ctx, "failed to read the last known queues; retrying", "error", err)
		return
	}
	r.loadedAt = time.Now()

	// This process's own sightings take precedence over saved ones.
	for topic, v := range r.views {
		saved := lists[topic]
		v.saved = saved

		if len(saved.Live) > 0 {
			v.last.CompareAndSwap(nil, &saved.Live)
		}
		if v.java && len(saved.Java.Queues) > 0 {
			v.lastJava.CompareAndSwap(nil, &saved.Java)
		}
	}
}

// syncKnown saves the last known queues that have changed. It rarely reads the
// database while all topics have queues, to keep an idle service cheap.
func (r *Router) syncKnown(ctx context.Context) {
	if time.Since(r.loadedAt) >= rereadInterval || r.lacksQueues() {
		r.Load(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, r.config.Timing.AcceptedQueryTimeout)
	defer cancel()

	for _, change := range r.unsavedChanges() {
		if err := r.store.SaveKnownQueues(ctx, change.topics, change.known); err != nil {
			r.log.DebugContext(ctx, "failed to save the last known queues; retrying",
				"topic", change.topics[0], "error", err)
			return
		}

		for _, topic := range change.topics {
			r.views[topic].saved = change.known
		}
	}
}

// knownChange has topics that now have the same queues. A broker that comes or goes
// changes all its topics, but leaves only a few different lists.
type knownChange struct {
	topics []string
	known  txn.KnownQueues
}

// unsavedChanges returns the last known queues that the database should get.
func (r *Router) unsavedChanges() (changes []knownChange) {
	for _, topic := range r.topics {
		v := r.views[topic]
		known, ok := v.worthSaving()
		if !ok {
			continue
		}
		if sameKnown(known, v.saved) {
			v.saved = known // the same slices are compared faster next time
			continue
		}

		i := slices.IndexFunc(changes, func(c knownChange) bool { return sameKnown(c.known, known) })
		if i < 0 {
			i = len(changes)
			changes = append(changes, knownChange{known: known})
		}
		changes[i].topics = append(changes[i].topics, topic)
	}

	return changes
}

func sameKnown(a, b txn.KnownQueues) bool {
	return sameQueues(a.Live, b.Live) && sameJava(a.Java, b.Java)
}

// lacksQueues reports whether a topic has no last known queues.
func (r *Router) lacksQueues() bool {
	for _, v := range r.views {
		if v.last.Load() == nil {
			return true
		}
	}
	return false
}

// worthSaving returns the last known queues, unless the database may have newer ones.
func (v *view) worthSaving() (txn.KnownQueues, bool) {
	last := v.last.Load()
	if last == nil {
		return txn.KnownQueues{}, false
	}

	// Without live queues, this replica's list may be older than the saved one.
	live := v.live.Load()
	if len(v.saved.Live) > 0 && (live == nil || len(live.queues) == 0) {
		return txn.KnownQueues{}, false
	}

	// Keep the saved Java list, which another configuration may need.
	known := txn.KnownQueues{Live: *last, Java: v.saved.Java}
	if java := v.lastJava.Load(); java != nil {
		known.Java = *java
	}

	return known, true
}
