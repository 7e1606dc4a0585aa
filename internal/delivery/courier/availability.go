package courier

import (
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// busyPause is the pause for a busy broker. The broker itself lets a message
// wait this long before it reports that it is busy.
const busyPause = 200 * time.Millisecond

// refusalTTL is how long a refusal counts after its pause. Without this limit, it
// would stay when another process sends the messages.
const refusalTTL = 5 * time.Second

// Availability knows for which topics on which brokers rows can be delivered
// now. It is safe for concurrent use.
type Availability struct {
	broker   Broker
	router   Router
	evidence Evidence
	holds    *Holds
	timing   txn.Timing

	mu     sync.Mutex
	paused map[txn.Group]*backoff
}

// backoff is the present pause of a topic on a broker.
type backoff struct {
	failures int
	until    time.Time
	why      string // the last failure, for users
	refused  bool   // the last failure was the broker's answer, and not "busy"
}

// isRefusal reports whether the broker has refused the topic's latest send.
func (p *backoff) isRefusal() bool { return p != nil && p.refused && time.Since(p.until) < refusalTTL }

// IsRetired reports whether an operator has declared the broker gone for good,
// even if it answers.
func (a *Availability) IsRetired(broker string) bool {
	return slices.Contains(a.router.RetiredBrokers(), broker)
}

// IsGone reports whether the broker is retired and does not answer. Its rows
// are claimed, and get other queues.
func (a *Availability) IsGone(broker string) bool {
	return a.IsRetired(broker) && !a.evidence.Answers(broker)
}

// WithGone adds the brokers that are gone.
func (a *Availability) WithGone(brokers []string) []string {
	brokers = slices.Clone(brokers)
	for _, broker := range a.router.RetiredBrokers() {
		if a.IsGone(broker) && !slices.Contains(brokers, broker) {
			brokers = append(brokers, broker)
		}
	}

	return brokers
}

// IsOpen reports whether the broker takes messages or is gone, and the topic is
// not paused there.
func (a *Availability) IsOpen(g txn.Group) bool {
	takes := a.evidence.MayBeAlive(g.Broker) && a.broker.Stores(g.Broker) && !a.holds.HoldsTopic(g)
	if !takes && !a.IsGone(g.Broker) {
		return false
	}

	return !a.isPaused(g)
}

// Works reports whether the broker takes messages of the topic, or will as soon
// as its hold ends.
func (a *Availability) Works(g txn.Group) bool {
	connected := a.holds == nil || a.holds.connection(g.Broker) != 0
	stores := a.broker.Stores(g.Broker) && !a.broker.Refuses(g.Broker)

	return connected && stores && a.evidence.MayBeAlive(g.Broker) && !a.isPaused(g)
}

func (a *Availability) isPaused(g txn.Group) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	p := a.paused[g]
	return p != nil && !time.Now().After(p.until)
}

// Accepts is IsOpen for published messages, which cannot be moved off a broker
// that is gone.
func (a *Availability) Accepts(g txn.Group) bool { return !a.IsGone(g.Broker) && a.IsOpen(g) }

// Brokers returns the brokers to which ordered messages of the topic can be
// delivered.
func (a *Availability) Brokers(topic string) []string {
	return slices.DeleteFunc(a.WithGone(a.broker.Brokers()), func(broker string) bool {
		return !a.IsOpen(txn.Group{Broker: broker, Topic: topic})
	})
}

// BackOff pauses the topic on the broker, and returns for how long. Each
// failure makes the next pause longer, unless the broker was only busy.
func (a *Availability) BackOff(g txn.Group, failure error) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()

	p := a.paused[g]
	if p == nil {
		p = &backoff{}
		a.paused[g] = p
	}

	reason := txn.ReasonOf(failure)
	p.why = txn.FailureReason(failure)
	p.refused = reason == txn.ReasonFailed || reason == txn.ReasonNoQueue || reason == txn.ReasonSettings

	switch now := time.Now(); {
	case !now.After(p.until): // another queue of the topic has already failed
	case reason == txn.ReasonBusy:
		p.until = now.Add(busyPause)
	default:
		delays := pause.Backoff{First: a.timing.FirstBackoff, Max: a.timing.MaxBackoff}
		p.until = now.Add(delays.After(p.failures))
		p.failures++
	}

	return time.Until(p.until).Round(time.Millisecond)
}

// WhyPaused returns the failure after which the topic is paused on the broker,
// or "" if it is not paused.
func (a *Availability) WhyPaused(g txn.Group) string {
	a.mu.Lock()
	defer a.mu.Unlock()

	if p := a.paused[g]; p != nil && !time.Now().After(p.until) {
		return p.why
	}

	return ""
}

// IsRefused reports whether the broker refuses the topic's messages now.
func (a *Availability) IsRefused(g txn.Group) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	return a.paused[g].isRefusal()
}

// Refusals returns, by topic, why a broker refuses its messages now. The texts are
// safe to show to anybody.
func (a *Availability) Refusals() map[string]string {
	a.mu.Lock()
	defer a.mu.Unlock()

	reasons := make(map[string]string)
	for g, p := range a.paused {
		if p.isRefusal() {
			why := "messages wait, because broker " + g.Broker + " refuses them: " + p.why
			reasons[g.Topic] = max(reasons[g.Topic], why) // the same one of several brokers each time
		}
	}

	return reasons
}

// Reopen ends the pause of the topic on the broker, and forgets its failures.
func (a *Availability) Reopen(g txn.Group) {
	a.mu.Lock()
	defer a.mu.Unlock()

	delete(a.paused, g)
}

// GroupOf returns the topic and broker of a message.
func GroupOf(m *txn.Message) txn.Group { return txn.Group{Broker: m.Queue.Broker, Topic: m.Topic} }
