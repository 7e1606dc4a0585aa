// Package evidence finds out whether requests to a broker have expired. A
// request has expired when the broker has executed it and its message can be
// found, or when the broker has dropped it for good. For each broker, the
// package knows a time: all requests that reached the broker's host earlier have
// expired. A row is delivered only after the requests of all earlier holders of
// its lease have expired.
//
// A stopped broker leaves requests unread in its sockets, and executes them
// when it wakes up. If it answers a probe, it is awake and reads its sockets. A
// request that it has read waits at most BrokerQueueTimeout, because
// BrokerFastFailure drops older ones. So if a probe was sent at time s and
// answered at time a, all requests that arrived before s expire at a +
// BrokerQueueTimeout.
//
// Executed requests are in the broker's log. A separate thread adds them to the
// broker's index, usually within milliseconds, but seconds later after a start
// or on a busy host. So the package writes an index probe to the log after that
// time. Once the index contains the probe, it also contains everything before
// it.
package evidence

import (
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// maxProbes is how many answered probes are kept per broker.
const maxProbes = 128

// Evidence has the evidence about all brokers. A Prober collects it. It is safe
// for concurrent use.
type Evidence struct {
	timing  *txn.Timing
	mu      sync.Mutex
	brokers map[string]*broker
}

// broker has the evidence about one broker. The mutex of Evidence guards it.
type broker struct {
	timing *txn.Timing
	probes []probe // answered ones, oldest first
	index  index
}

type probe struct{ sent, answered time.Time }

// New returns an Evidence without any brokers.
func New(timing txn.Timing) *Evidence {
	return &Evidence{timing: &timing, brokers: make(map[string]*broker)}
}

// stateOf returns the state of a broker. The caller holds the mutex.
func (e *Evidence) stateOf(name string) *broker {
	b := e.brokers[name]
	if b == nil {
		b = &broker{timing: e.timing, index: index{timing: e.timing}}
		e.brokers[name] = b
	}

	return b
}

// addProbe records an answered probe.
func (e *Evidence) addProbe(name string, sent, answered time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()

	b := e.stateOf(name)
	if len(b.probes) == maxProbes {
		b.probes = slices.Delete(b.probes, 0, 1)
	}
	b.probes = append(b.probes, probe{sent, answered})
}

// Expired returns wait = 0 if all requests that reached the broker before the
// given time have expired. Otherwise, wait is the expected time until then.
// Index probes are sent to the topic, which the broker must have. indexed says
// whether the broker's index shows visible messages; otherwise queues have to
// be read.
func (e *Evidence) Expired(name, topic string, before time.Time) (wait time.Duration, indexed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()

	b := e.stateOf(name)
	now := time.Now()
	b.index.want(now)
	b.index.topic = topic

	upTo := b.expiredUpTo(now)
	switch {
	case upTo.After(before):
		b.index.waiting = time.Time{}
		return 0, b.index.source == byIndex
	case b.index.waiting.IsZero():
		b.index.waiting = now
	}
	if first := 2 * e.timing.ProbeInterval; upTo.IsZero() || now.Sub(b.index.begun) < first {
		return first, false // by then, the first index probe is found
	}

	return min(before.Sub(upTo)+e.timing.ProbeInterval, e.timing.EvidenceWait), false
}

// Queued reports whether all messages that the broker's log had at the given
// time are in their queues. Like Expired, it starts index probes to the topic.
func (e *Evidence) Queued(name, topic string, at time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	x := &e.stateOf(name).index
	now := time.Now()
	x.keepProbing(now)
	x.topic = topic

	return x.covers(at, now)
}

// Indexed reports whether the broker's index shows visible messages, as far as known.
func (e *Evidence) Indexed(name string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	return e.stateOf(name).index.source == byIndex
}

// expiredUpTo returns the time before which all requests have expired; zero:
// there is none.
func (b *broker) expiredUpTo(now time.Time) (upTo time.Time) {
	for _, p := range b.probes {
		at := p.answered.Add(b.timing.WaitAfterProbe())
		expired := !at.After(now) && b.index.covers(at, now)
		if expired && p.sent.After(upTo) {
			upTo = p.sent
		}
	}

	return upTo
}

// KeepsUp reports whether the evidence is recent enough to claim rows of the
// broker. With older evidence, claims would only be given back. It also returns
// true while no index probes are wanted, because it takes a claim's call of
// Expired to start them.
func (e *Evidence) KeepsUp(name string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	return e.stateOf(name).keepsUp(time.Now())
}

func (b *broker) keepsUp(now time.Time) bool {
	return !b.index.isWanted(now) || now.Sub(b.expiredUpTo(now)) <= b.index.maxLag()
}

// Claimable returns the brokers whose rows can be claimed: KeepsUp is true, and
// a probe was answered at least Timing.WaitAfterProbe ago.
func (e *Evidence) Claimable(names []string) (claimable []string) {
	e.mu.Lock()
	defer e.mu.Unlock()

	now := time.Now()
	for _, name := range names {
		b := e.stateOf(name)
		if len(b.probes) > 0 && !b.probes[0].answered.Add(e.timing.WaitAfterProbe()).After(now) && b.keepsUp(now) {
			claimable = append(claimable, name)
		}
	}

	return claimable
}

// Degraded returns, for each affected broker, a text that says why its evidence
// is missing or takes longer.
func (e *Evidence) Degraded() map[string]string {
	e.mu.Lock()
	defer e.mu.Unlock()

	now := time.Now()
	reasons := make(map[string]string)
	for name, b := range e.brokers {
		switch {
		case b.index.isStuck(now):
			reasons[name] = "unconfirmed messages wait, because the service cannot find out which of them the " +
				"broker has made visible"
		case b.index.source == byQueue:
			reasons[name] = "the broker's index lacks messages that are in its queues " +
				"(is messageIndexEnable off?); the service reads the queues instead, which takes longer"
		case b.index.source == byTime:
			reasons[name] = "cannot measure the broker's index lag: a permission or a topic is missing; " +
				"unconfirmed messages wait " + e.timing.AssumedIndexLag.String() + " longer, " +
				"and the service reads the queues to find them"
		}
	}

	return reasons
}
