package health

import "time"

// maxRefusals is the number of consecutive refusals after which a broker is refusing.
const maxRefusals = 3

// Outage is a period in which a broker does not store messages. An example is a
// master whose slave is away: each message waits for the timeout, although the
// broker answers everything else at once.
type Outage struct {
	State State // Refusing or Failing
	Since time.Time
	Why   string // the broker's latest answer, for users

	until time.Time // zero: until the broker stores a message
}

func (o *Outage) lasts(now time.Time) bool {
	return o.State != Unknown && (o.until.IsZero() || now.Before(o.until))
}

// Outage returns the broker's present outage, if it has one. A silent broker can
// have an outage too.
func (b *Board) Outage(broker string) (Outage, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	o := b.recordOf(broker).outage
	return o, o.lasts(time.Now())
}

// RecordStored records that the broker has safely stored a message that was sent
// at the given time. This ends an outage that began earlier.
func (b *Board) RecordStored(broker string, sentAt time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()

	r := b.recordOf(broker)
	r.refusals = 0
	if sentAt.After(r.storedAt) {
		r.storedAt = sentAt
	}
	if sentAt.After(r.outage.Since) {
		r.outage = Outage{}
	}
}

// RecordNotStored records a message that the broker has refused (Refusing), or
// has not stored safely or in time (Failing). The cause must apply to all topics.
// It reports whether an outage has begun.
func (b *Board) RecordNotStored(broker string, sentAt time.Time, state State, why string) (began bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	r := b.recordOf(broker)
	now := time.Now()
	if r.storedAt.After(sentAt) { // the broker has stored a later message
		return false
	}
	if r.outage.lasts(now) {
		r.outage.State = state
		r.outage.Why = why
		return false
	}

	r.refusals++
	if state == Refusing && r.refusals < maxRefusals {
		return false
	}

	r.outage = Outage{State: state, Since: now, Why: why}
	return true
}

// Suspend makes the broker Failing for a fixed time. It is for a broker on which
// no message may be tried.
func (b *Board) Suspend(broker string, d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	b.recordOf(broker).outage = Outage{State: Failing, Since: now, until: now.Add(d)}
}

// EndOutage ends the broker's outage, although it has stored no message.
func (b *Board) EndOutage(broker string) {
	b.mu.Lock()
	defer b.mu.Unlock()

	r := b.recordOf(broker)
	r.refusals = 0
	r.outage = Outage{}
}
