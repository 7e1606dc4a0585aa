// Package budget limits the database's time that background work may take.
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
	paidAt map[Job]map[string]time.Time // when each throttled topic of each job may go on
}

// Job names a sort of background work. Its runs for different topics count as
// one job, and get equal parts of that job's share.
type Job string

// Charge records that a run of the job took some time, and returns how long the
// job must wait before its next run. Alone, a run of 10 ms is followed by 90 ms.
// While another job waits too, it is followed by 190 ms.
//
// A job that throttles each topic separately names the topics of the run. A run of
// 10 ms for one of three waiting topics is followed by 290 ms.
func (b *Time) Charge(job Job, took time.Duration, topics ...string) (throttle time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	b.forgetPaid(now)
	if len(topics) == 0 {
		topics = []string{""}
	}

	if b.paidAt == nil {
		b.paidAt = make(map[Job]map[string]time.Time)
	}
	if b.paidAt[job] == nil {
		b.paidAt[job] = make(map[string]time.Time)
	}
	waiting := b.paidAt[job]
	for _, topic := range topics {
		waiting[topic] = now
	}

	shares := timeParts * len(b.paidAt) * len(waiting)
	throttle = took*time.Duration(shares)/time.Duration(len(topics)) - took
	for _, topic := range topics {
		waiting[topic] = now.Add(throttle)
	}

	return throttle
}

// forgetPaid removes the topics and jobs that no longer wait. The caller holds the mutex.
func (b *Time) forgetPaid(now time.Time) {
	for job, waiting := range b.paidAt {
		maps.DeleteFunc(waiting, func(_ string, at time.Time) bool { return at.Before(now) })
		if len(waiting) == 0 {
			delete(b.paidAt, job)
		}
	}
}
