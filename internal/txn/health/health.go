// Package health knows how each broker is doing. A process has one [Board], with
// one record per broker. Whoever talks to a broker reports what happened, and
// whoever has to decide something asks for the broker's [State].
//
// The record is fed by four kinds of observations:
//
//   - probes, which show whether the broker answers (latency.go);
//   - calls, which show how soon it answers (latency.go);
//   - results of sends, which show whether it stores messages (outage.go);
//   - failed deliveries, which pause a single topic (topics.go).
//
// A wrong state costs time, and never a message. The facts on which safety
// depends are in package evidence.
package health

import (
	"container/list"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// State says how a broker is doing. The states are ordered from good to bad, and a
// broker has the worst one that applies, so callers may compare them.
type State int

// These are the states of a broker.
const (
	// Unknown: the broker has answered no probe yet. It is used like a healthy one.
	Unknown State = iota
	// Healthy: none of the states below applies.
	Healthy
	// Distant: the broker usually needs much longer than another one. It works
	// normally, but the messages of other brokers do not wait for it.
	Distant
	// Slow: a reply is overdue, or most replies are. Kinds with a fallback use
	// the outbox.
	Slow
	// Refusing: the broker refuses one message after the other. It gets no half
	// messages, but normal messages are still tried.
	Refusing
	// Failing: the broker does not store messages, or not as safely as it is
	// configured to. Deliveries wait.
	Failing
	// Silent: the broker has stopped answering probes. Deliveries wait.
	Silent
)

// String returns the name of the state.
func (s State) String() string {
	return [...]string{"unknown", "healthy", "distant", "slow", "refusing", "failing", "silent"}[s]
}

// Answers reports whether the broker is known to answer, however badly.
func (s State) Answers() bool { return s != Unknown && s != Silent }

const (
	// maxMissedProbes is the number of probe intervals without an answer after
	// which a broker is silent.
	maxMissedProbes = 4
	// observationTTL is how long a call or a topic's refusal counts. No newer
	// observation may follow, for example if another process sends the messages.
	observationTTL = 5 * time.Second
)

// Board has the records of all brokers. It is safe for concurrent use.
type Board struct {
	timing txn.Timing

	mu      sync.Mutex
	records map[string]*record
}

// record has all that is known about the health of one broker.
type record struct {
	hasAnswered bool      // a probe was answered
	heardAt     time.Time // when the last probe was answered, or else when the first one was sent

	open      list.List // the start times of unanswered calls and probes, oldest first
	latencies latencies
	usedAt    time.Time // when the last call was answered
	isDistant bool

	storedAt time.Time // when the last stored message was sent
	refusals int       // since the last stored message
	outage   Outage

	topics map[string]*topicPause
}

// NewBoard returns a Board on which all brokers are unknown.
func NewBoard(timing txn.Timing) *Board {
	return &Board{timing: timing, records: make(map[string]*record)}
}

// State returns the state of a broker.
func (b *Board) State(broker string) State {
	b.mu.Lock()
	defer b.mu.Unlock()

	r := b.recordOf(broker)
	now := time.Now()

	switch {
	case !r.heardAt.IsZero() && now.Sub(r.heardAt) >= maxMissedProbes*b.timing.ProbeInterval:
		return Silent
	case r.outage.lasts(now):
		return r.outage.State
	case r.delay(now) >= b.overdueAfter(r):
		return Slow
	case r.isDistant:
		return Distant
	case r.hasAnswered:
		return Healthy
	default:
		return Unknown
	}
}

// recordOf returns the record of a broker. The caller holds the mutex.
func (b *Board) recordOf(broker string) *record {
	r := b.records[broker]
	if r == nil {
		r = &record{topics: make(map[string]*topicPause)}
		b.records[broker] = r
	}

	return r
}
