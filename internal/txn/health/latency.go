package health

import (
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// maxOverdueFactor limits the time that a broker gets for being far away, as a
// multiple of Timing.FallbackAfter. A broker that needs longer is slow.
const maxOverdueFactor = 4

// latencies has the times of a broker's latest answers, oldest first.
type latencies [5]time.Duration

func (l *latencies) add(took time.Duration) {
	copy(l[:], l[1:])
	l[len(l)-1] = took
}

// usual returns the median, which a single late answer does not move.
func (l *latencies) usual() time.Duration {
	sorted := *l
	slices.Sort(sorted[:])

	return sorted[len(sorted)/2]
}

// BeginCall records that the broker is asked to store or end a message. Call end
// when the call returns. Only the time of a successful call is a measure, because
// a refusal can be much quicker.
func (b *Board) BeginCall(broker string) (end func(succeeded bool)) {
	b.mu.Lock()
	defer b.mu.Unlock()

	r := b.recordOf(broker)
	began := time.Now()
	call := r.open.PushBack(began)

	return func(succeeded bool) {
		b.mu.Lock()
		defer b.mu.Unlock()

		r.open.Remove(call)
		if !succeeded {
			return
		}

		now := time.Now()
		r.usedAt = now
		r.latencies.add(now.Sub(began))
		r.isDistant = txn.IsRealBroker(broker) && b.isDistant(r, now)
	}
}

// BeginProbe records that the broker is asked for a sign of life. Call end when
// the probe returns.
func (b *Board) BeginProbe(broker string) (end func(answered bool)) {
	b.mu.Lock()
	defer b.mu.Unlock()

	r := b.recordOf(broker)
	began := time.Now()
	probe := r.open.PushBack(began)
	if r.heardAt.IsZero() {
		r.heardAt = began
	}

	return func(answered bool) {
		b.mu.Lock()
		defer b.mu.Unlock()

		r.open.Remove(probe)
		if !answered {
			return
		}

		now := time.Now()
		r.hasAnswered = true
		r.heardAt = now

		// A probe does not wait for the disk, so calls are the better measure.
		if !r.isInUse(now) {
			r.latencies.add(now.Sub(began))
		}
	}
}

func (r *record) isInUse(now time.Time) bool { return now.Sub(r.usedAt) < observationTTL }

// delay returns the broker's usual time, or the age of an older unanswered call.
func (r *record) delay(now time.Time) time.Duration {
	usual := r.latencies.usual()
	oldest := r.open.Front()
	if oldest == nil {
		return usual
	}

	began, _ := oldest.Value.(time.Time)
	return max(usual, now.Sub(began))
}

// overdueAfter returns when a reply is overdue: after twice the broker's usual
// time, so that distance alone does not make a broker slow.
func (b *Board) overdueAfter(r *record) time.Duration {
	shortest := b.timing.FallbackAfter
	return min(max(2*r.latencies.usual(), shortest), maxOverdueFactor*shortest)
}

// isDistant reports whether the broker needs twice as long as another one, plus a
// margin. So no broker is distant if all are far away, or if this process is
// short of CPU. Idle brokers do not count, because they have no messages that
// could wait.
func (b *Board) isDistant(r *record, now time.Time) bool {
	// The smaller margin keeps a broker near the limit from going back and forth.
	margin := b.timing.PaceMargin
	if r.isDistant {
		margin /= 2
	}

	usual := r.latencies.usual()
	for name, other := range b.records {
		if txn.IsRealBroker(name) && other.isInUse(now) && usual > 2*other.latencies.usual()+margin {
			return true
		}
	}

	return false
}
