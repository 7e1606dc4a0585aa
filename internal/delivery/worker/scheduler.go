// Package worker has what all delivery workers share: the scheduler that runs
// their steps, and the limits of a claim.
package worker

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// maxConcurrentQueries bounds the concurrent claims of the dispatcher, because
// requests need the connections of the pool.
const maxConcurrentQueries = 2

// A Worker delivers the messages of a group: a topic on one broker, a whole
// topic, or everything.
type Worker interface {
	// Step delivers some messages of the group, and reports whether there may
	// be more.
	Step(ctx context.Context, g txn.Group) (more bool)
}

type job struct {
	worker Worker
	group  txn.Group
}

// Scheduler runs many jobs at the same time, but only one step of each. So a
// group that is stuck does not delay the others. It is safe for concurrent use.
type Scheduler struct {
	queries chan struct{}
	working sync.WaitGroup

	mu  sync.Mutex
	ctx context.Context // nil: no job begins
	// jobs has the jobs under way, each with the time of its first wake-up since its
	// step began, or zero.
	jobs map[job]time.Time
}

// NewScheduler returns a Scheduler. It runs no job before Start.
func NewScheduler() *Scheduler {
	return &Scheduler{queries: make(chan struct{}, maxConcurrentQueries), jobs: make(map[job]time.Time)}
}

// Start lets jobs run until ctx is done. Earlier calls of Wake have no effect,
// because the first poll finds their work.
func (s *Scheduler) Start(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.ctx = ctx
}

// Wait waits for the steps under way. The context of Start must be done.
func (s *Scheduler) Wait() {
	s.mu.Lock()
	s.ctx = nil
	s.mu.Unlock()

	s.working.Wait()
}

// Wake makes the worker do steps for the group, until one reports that nothing
// is left. It returns at once.
func (s *Scheduler) Wake(w Worker, g txn.Group) {
	j := job{w, g}

	s.mu.Lock()
	defer s.mu.Unlock()

	if wokenAt, running := s.jobs[j]; running {
		if wokenAt.IsZero() {
			s.jobs[j] = time.Now()
		}
		return
	}

	if ctx := s.ctx; ctx != nil {
		s.jobs[j] = time.Now()
		s.working.Go(func() {
			for more := true; s.hasNextStep(ctx, j, more); {
				more = w.Step(ctx, g)
			}
		})
	}
}

// Go runs a function that is no job, and makes Wait wait for it. It must
// not be called after Wait has begun.
func (s *Scheduler) Go(do func()) { s.working.Go(do) }

// hasNextStep reports whether the job has another step, and ends the job otherwise.
func (s *Scheduler) hasNextStep(ctx context.Context, j job, more bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if ctx.Err() != nil || !more && s.jobs[j].IsZero() {
		delete(s.jobs, j)
		return false
	}

	s.jobs[j] = time.Time{}
	return true
}

// Running returns the groups on which the worker is working.
func (s *Scheduler) Running(w Worker) map[txn.Group]bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	groups := make(map[txn.Group]bool)
	for j := range s.jobs {
		if j.worker == w {
			groups[j.group] = true
		}
	}

	return groups
}

// LongestWait returns how long a wake-up of the worker has waited for the end of an
// earlier step, or 0 if none waits.
func (s *Scheduler) LongestWait(w Worker) (longest time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for j, wokenAt := range s.jobs {
		if j.worker == w && !wokenAt.IsZero() {
			longest = max(longest, time.Since(wokenAt))
		}
	}

	return longest
}

// AcquireQuerySlot waits until fewer than maxConcurrentQueries queries run.
// Call release after the query.
func (s *Scheduler) AcquireQuerySlot() (release func()) {
	s.queries <- struct{}{}
	return func() { <-s.queries }
}

// AwaitQueuedQueries waits until the queries that wait for a slot now have begun.
func (s *Scheduler) AwaitQueuedQueries() { s.AcquireQuerySlot()() }
