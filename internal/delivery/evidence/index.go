package evidence

import (
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

const (
	// maxIndexProbes is the largest number of index probes under way per broker.
	maxIndexProbes = 64
	// recheckInterval is the time between two checks of a failed index while
	// Expired is not called.
	recheckInterval = 20 * time.Second
)

// index says how far a broker's message index has come, as shown by index
// probes. An index probe is a half message that is rolled back at once, so no
// consumer sees it, but the index contains it like any other. Index probes are
// sent only for Timing.IndexProbePeriod after a call of Expired. If the index fails,
// they also start every recheckInterval, to notice when it works again.
type index struct {
	timing  *txn.Timing
	wanted  time.Time // index probes are sent for Timing.IndexProbePeriod after this time
	begun   time.Time // since when index probes have been wanted without a break
	asked   time.Time // when Expired was last called
	waiting time.Time // since when every call of Expired has returned a wait; zero: the last call did not
	topic   string    // where index probes go: the topic of the last call of Expired
	open    []indexProbe
	found   time.Time // everything sent before this time is in the index
	queued  time.Time // everything sent before this time is in its queue
	source  source
}

// source says how to find out that a message is not visible.
type source int

const (
	// byIndex: ask the broker's index, up to the last index probe found in it.
	byIndex source = iota
	// byQueue: read the queues, up to the last index probe found in its queue,
	// because the index does not have their messages.
	byQueue
	// byTime: read the queues after AssumedIndexLag has passed, because no index
	// probe can be sent or found.
	byTime
)

// indexProbe is a probe that is not in the index yet.
type indexProbe struct {
	before time.Time // a time just before it was sent
	half   txn.Half
	queued time.Time // when it was found in its queue; zero: not yet
}

func (x *index) isWanted(now time.Time) bool {
	return !x.wanted.IsZero() && now.Sub(x.wanted) < x.timing.IndexProbePeriod()
}

// want records a call of Expired, which keeps index probes going.
func (x *index) want(now time.Time) {
	if now.Sub(x.asked) > x.timing.EvidenceStuck() {
		x.waiting = time.Time{}
	}

	x.asked = now
	x.keepProbing(now)
}

func (x *index) keepProbing(now time.Time) {
	if !x.isWanted(now) {
		x.begun = now
	}
	x.wanted = now
}

// isStuck reports whether Expired is still being called, and has returned only
// waits for longer than Timing.EvidenceStuck.
func (x *index) isStuck(now time.Time) bool {
	return !x.waiting.IsZero() && now.Sub(x.waiting) > x.timing.EvidenceStuck() &&
		now.Sub(x.asked) <= x.timing.EvidenceStuck()
}

// covers reports whether everything that the broker's log had at the given time
// can now be found.
func (x *index) covers(at, now time.Time) bool {
	switch x.source {
	case byQueue:
		return !x.queued.Before(at)
	case byTime:
		return !at.Add(x.timing.AssumedIndexLag).After(now)
	default:
		return !x.found.Before(at)
	}
}

// maxLag is the greatest age of a broker's evidence at which its rows are still
// claimed.
func (x *index) maxLag() time.Duration {
	if x.source == byTime {
		return x.timing.EvidenceLag() + x.timing.AssumedIndexLag
	}
	return x.timing.EvidenceLag()
}

// wantsIndexProbe reports whether the broker needs another index probe, and on
// which topic.
func (e *Evidence) wantsIndexProbe(name string) (topic string, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()

	x := &e.stateOf(name).index
	now := time.Now()
	if x.source != byIndex && now.Sub(x.wanted) > recheckInterval {
		x.keepProbing(now)
	}

	last := len(x.open) - 1
	return x.topic, x.isWanted(now) && (last < 0 || now.Sub(x.open[last].before) >= x.timing.IndexProbeTimeout)
}

func (e *Evidence) addIndexProbe(name string, another indexProbe) {
	e.mu.Lock()
	defer e.mu.Unlock()

	x := &e.stateOf(name).index
	if len(x.open) == maxIndexProbes {
		x.open = slices.Delete(x.open, 1, 2) // keeps the oldest one, because it is found next
	}
	x.open = append(x.open, another)
}

// openIndexProbes returns the index probes that were not found in the index
// yet. It drops them all once Timing.IndexProbePeriod has run out.
func (e *Evidence) openIndexProbes(name string) []indexProbe {
	e.mu.Lock()
	defer e.mu.Unlock()

	x := &e.stateOf(name).index
	if !x.isWanted(time.Now()) {
		x.open = nil
	}

	return slices.Clone(x.open)
}

// markIndexed records that an index probe is in the index. Then all earlier
// ones are, too.
func (e *Evidence) markIndexed(name string, found indexProbe) {
	e.mu.Lock()
	defer e.mu.Unlock()

	x := &e.stateOf(name).index
	x.open = slices.DeleteFunc(x.open, func(other indexProbe) bool { return !other.before.After(found.before) })
	x.source = byIndex
	if found.before.After(x.found) {
		x.found = found.before
	}
}

// markQueued records that an index probe is in its queue, but not in the index.
func (e *Evidence) markQueued(name string, found indexProbe) {
	e.mu.Lock()
	defer e.mu.Unlock()

	x := &e.stateOf(name).index
	if found.before.After(x.queued) {
		x.queued = found.before
	}

	for i := range x.open {
		if x.open[i].half == found.half && x.open[i].queued.IsZero() {
			x.open[i].queued = time.Now()
		}
	}
}

// indexIsSilent reports whether the index seems to be off or broken. One thread
// of the broker writes queues and index, so an index probe should not be in its
// queue alone for long.
func (e *Evidence) indexIsSilent(name string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	x := &e.stateOf(name).index
	// All probes are checked, because the broker may have lost the oldest one.
	for _, p := range x.open {
		if !p.queued.IsZero() && time.Since(p.queued) >= x.timing.IndexProbeTimeout {
			return true
		}
	}

	return false
}

// setSource sets the source for the broker, and reports whether it has changed.
func (e *Evidence) setSource(name string, s source) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	x := &e.stateOf(name).index
	changed := x.source != s
	x.source = s

	return changed
}
