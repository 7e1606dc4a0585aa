package groups

import (
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// busyPause is the pause for a busy broker. The broker itself lets a message wait this long before it reports that it is
// busy.
const busyPause = 200 * time.Millisecond

// Evidence knows which brokers answer.
type Evidence interface {
	// Answering returns false for a broker that is known not to answer.
	Answering(broker string) bool
}

// Brokers knows the masters.
type Brokers interface {
	// Brokers returns the names of all known masters.
	Brokers() []string
	// Stores returns false while a broker is known not to store messages, or not as safely as it is configured to.
	Stores(broker string) bool
}

// Availability knows to which topics on which brokers messages can be sent now. It is safe for concurrent use.
type Availability struct {
	evidence Evidence
	brokers  Brokers
	timing   txn.Timing
	mu       sync.Mutex
	paused   map[txn.Group]*pause
}

// pause is the present pause of a topic on a broker.
type pause struct {
	failures int
	until    time.Time
}

// NewAvailability returns an Availability without pauses.
func NewAvailability(evidence Evidence, brokers Brokers, timing txn.Timing) *Availability {
	return &Availability{evidence: evidence, brokers: brokers, timing: timing, paused: make(map[txn.Group]*pause)}
}

// IsOpen reports whether the broker answers and stores messages, and the topic is not paused there.
func (g *Availability) IsOpen(name txn.Group) bool {
	if !g.evidence.Answering(name.Broker) || !g.brokers.Stores(name.Broker) {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.paused[name]
	return p == nil || time.Now().After(p.until)
}

// Brokers returns the brokers for which IsOpen is true with this topic.
func (g *Availability) Brokers(topic string) []string {
	return slices.DeleteFunc(slices.Clone(g.brokers.Brokers()), func(broker string) bool {
		return !g.IsOpen(txn.Group{Broker: broker, Topic: topic})
	})
}

// BackOff pauses the topic on the broker, and returns for how long. Each failure makes the next pause longer, unless the broker
// was only busy.
func (g *Availability) BackOff(name txn.Group, busy bool) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.paused[name]
	if p == nil {
		p = &pause{}
		g.paused[name] = p
	}
	switch now := time.Now(); {
	case !now.After(p.until): // another queue of the topic has already failed
	case busy:
		p.until = now.Add(busyPause)
	default:
		p.failures++
		p.until = now.Add(min(g.timing.FirstBackoff<<min(p.failures-1, 10), g.timing.TopicBackoff))
	}
	return time.Until(p.until).Round(time.Millisecond)
}

// Reopen ends the pause of the topic on the broker, and forgets its failures.
func (g *Availability) Reopen(name txn.Group) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.paused, name)
}
