package routing

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// view is what the router knows about one topic.
type view struct {
	topic   string
	remaps  bool // there is a destination with OnChangeRemap
	refuses bool // there is a destination with OnChangeRefuse
	java    bool // there is a destination that chooses like Java producers
	// guarded is a destination of ordered messages with OnChangeRefuse, or nil. All
	// ordered messages of a topic have one selector.
	guarded *txn.Destination
	needs   typeNeeds

	anyQueueLogged atomic.Bool // the log has said that the proxy picks the queues

	live        atomic.Pointer[liveSnapshot]
	accepted    atomic.Pointer[acceptance]
	settingsErr atomic.Pointer[error] // why the topic's settings allow no message, whatever its queue

	last     atomic.Pointer[[]txn.Queue]    // last live queues that were not empty
	lastJava atomic.Pointer[txn.JavaQueues] // last list of Java producers; empty: the settings allow none
	saved    txn.KnownQueues                // what the database has; only Load and syncKnown use it
	missing  missingQueues                  // only watch uses it
}

func (v *view) recordGuarded(d txn.Destination) {
	if d.OrderedSelector != "" && d.OnChange == txn.OnChangeRefuse {
		v.guarded = &d
	}
}

// liveSnapshot is a list of live queues, with the time at which it replaced the
// previous list.
type liveSnapshot struct {
	queues        []txn.Queue
	changedAt     time.Time // zero for the first list
	previousCount int       // length of the previous list
}

// updateLive stores the list. If it has changed, updateLive returns the previous one,
// but only to one of several concurrent callers.
func (v *view) updateLive(queues []txn.Queue, now time.Time) (before []txn.Queue, changed bool) {
	for {
		known := v.live.Load()
		if known != nil && sameQueues(known.queues, queues) {
			return nil, false
		}

		next := &liveSnapshot{queues: queues}
		if known != nil {
			next.changedAt = now
			next.previousCount = len(known.queues)
		}

		if v.live.CompareAndSwap(known, next) {
			if known == nil {
				return nil, false
			}
			return known.queues, true
		}
	}
}

// sameQueues reports whether two lists are equal. It is fast if both are the
// same slice.
func sameQueues(a, b []txn.Queue) bool {
	return sameSlice(a, b) || slices.Equal(a, b)
}

func sameSlice(a, b []txn.Queue) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

func sameJava(a, b txn.JavaQueues) bool { return a.Order == b.Order && sameQueues(a.Queues, b.Queues) }

// acceptance is the accepted list of a topic, as this process has read it. A
// new list takes effect after a pause, in which all replicas learn of it.
type acceptance struct {
	txn.AcceptedQueues
	pauseEnd time.Time // end of the pause, on this process's clock
}

// inEffect returns the list in effect: the previous one during the pause, then the
// new one.
func (a *acceptance) inEffect(inEffect time.Time) []txn.Queue {
	if a.pausing(inEffect) {
		return a.Previous
	}
	return a.Queues
}

func (a *acceptance) pausing(now time.Time) bool {
	return now.Before(a.pauseEnd) && len(a.Previous) > 0
}

// pauseLeft returns the rest of the pause, rounded up to whole seconds.
func (a *acceptance) pauseLeft(now time.Time) time.Duration {
	return (a.pauseEnd.Sub(now) + time.Second - 1).Truncate(time.Second)
}

// guard refuses all ordered messages of a topic while their selector is not the
// accepted one, and during the pause after an acceptance. So no two replicas
// send one key to different queues at the same time.
func (a *acceptance) guard(topic, selector string, now time.Time) error {
	switch {
	case a.Selector != selector:
		return txn.BrokerUnavailable(nil,
			"the selector of ordered messages of topic %s differs from the accepted selector, and would move keys: "+
				"txsvc route accept %s accepts it", topic, topic)
	case a.pausing(now) && a.PreviousSelector != "" && a.PreviousSelector != a.Selector:
		left := a.pauseLeft(now)
		e := txn.BrokerUnavailable(nil,
			"a new selector for the ordered messages of topic %s takes effect in %s; "+
				"these messages are refused until then",
			topic, left)
		e.RetryAfter = left
		return e
	}
	return nil
}

// choose lets the selector choose from the accepted list. During the pause of a
// new list, it refuses the keys that would move.
func (a *acceptance) choose(s txn.Selector, in txn.SelectorInput, now time.Time) (txn.Route, int, error) {
	if !a.pausing(now) {
		route, err := s.Select(a.Queues, in)
		return route, len(a.Queues), err
	}

	route, err := s.Select(a.Previous, in)
	if err != nil {
		return txn.Route{}, 0, err
	}
	next, err := s.Select(a.Queues, in)
	if err != nil {
		return txn.Route{}, 0, err
	}

	if next.Queue != route.Queue {
		left := a.pauseLeft(now)
		e := txn.BrokerUnavailable(nil,
			"the key moves from queue %s to %s in %s, when a newly accepted list of queues takes effect; "+
				"it is refused until then",
			route.Queue, next.Queue, left)
		e.RetryAfter = left
		return txn.Route{}, 0, e
	}
	return route, len(a.Previous), nil
}

// Describe returns a list as text, one part per broker: "broker-a:0-3,
// broker-b:0-1,3".
func Describe(queues []txn.Queue) string {
	if len(queues) == 0 {
		return "none"
	}

	var parts []string
	for rest := queues; len(rest) > 0; {
		broker := rest[0].Broker
		n := slices.IndexFunc(rest, func(q txn.Queue) bool { return q.Broker != broker })
		if n < 0 {
			n = len(rest)
		}

		parts = append(parts, broker+":"+formatIDRanges(rest[:n]))
		rest = rest[n:]
	}

	return strings.Join(parts, ", ")
}

// formatIDRanges returns the ids of a broker's sorted queues as text.
func formatIDRanges(queues []txn.Queue) string {
	var parts []string
	for first := 0; first < len(queues); {
		last := first
		for last+1 < len(queues) && queues[last+1].ID == queues[last].ID+1 {
			last++
		}

		part := fmt.Sprint(queues[first].ID)
		if last > first {
			part = fmt.Sprintf("%d-%d", queues[first].ID, queues[last].ID)
		}

		parts = append(parts, part)
		first = last + 1
	}
	return strings.Join(parts, ",")
}
