package budget

import (
	"maps"
	"sync"
	"time"
)

// timeParts makes the budget a tenth of one connection's time.
const timeParts = 10

// Time is the database time that a process may spend on background work that
// sends no message: searches, counts and upkeep. Such work gets slower when the
// database is busy, and would then take the time that deliveries need.
//
// The jobs that use the budget at the same time get equal shares of it, so a
// costly job cannot stop the others. Time is safe for concurrent use. The zero
// value is ready.
type Time struct {
	mu     sync.Mutex
	paidAt map[Job]time.Time // when each throttled job may go on
}

// Job names a sort of background work. Its runs for different topics count as
// one job.
type Job string

// Charge records that a run of the job took some time, and returns how long the
// job must wait before its next run. Alone, a run of 10 ms is followed by 90 ms.
// While another job waits too, it is followed by 190 ms.
func (b *Time) Charge(job Job, took time.Duration) (throttle time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.paidAt == nil {
		b.paidAt = make(map[Job]time.Time)
	}

	now := time.Now()
	b.paidAt[job] = now
	maps.DeleteFunc(b.paidAt, func(_ Job, at time.Time) bool { return at.Before(now) })

	throttle = time.Duration(timeParts*len(b.paidAt)-1) * took
	b.paidAt[job] = now.Add(throttle)

	return throttle
}
