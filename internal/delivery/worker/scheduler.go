// Package worker has what all delivery workers share: the poller that finds
// their work, the scheduler that runs their steps, and the limits of claims and
// backlogs.
package worker

import (
	"context"
	"sync"

	"github.com/txsvc/txsvc/internal/txn"
)

// querySlots limits the claims and searches of the dispatcher, to leave connections
// and CPU time to requests. Jobs get the slots in the order in which they ask, and
// each job asks for one at a time.
const querySlots = 2

// A Worker delivers the messages of a group: a topic on one broker, a whole
// topic, or everything.
type Worker interface {
	// Step delivers some messages of the group, and reports whether there may
	// be more.
	Step(ctx context.Context, g txn.Group) (more bool)
}

type jobKey struct {
	worker Worker
	group  txn.Group
}

// job is a worker's series of steps for a group.
type job struct {
	isWoken bool          // since its step began
	begun   chan struct{} // closed after its first query or step
	begin   func()        // closes begun, once
}

// Scheduler runs many jobs at the same time, but only one step of each. So a
// group that is stuck does not delay the others. It is safe for concurrent use.
type Scheduler struct {
	queries chan struct{}
	working sync.WaitGroup

	mu   sync.Mutex
	ctx  context.Context // nil: no job begins
	jobs map[jobKey]*job
}

// NewScheduler returns a Scheduler. It runs no job before Start.
func NewScheduler() *Scheduler {
	return &Scheduler{
		queries: make(chan struct{}, querySlots),
		jobs:    make(map[jobKey]*job),
	}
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
func (s *Scheduler) Wake(w Worker, g txn.Group) { s.wake(jobKey{w, g}) }

// WakeAndWait is like Wake, but returns only when the job has made its first
// query, or has ended a step without one. So a poll that finds many groups takes
// one query slot at a time, and other jobs do not wait behind all those groups.
func (s *Scheduler) WakeAndWait(w Worker, g txn.Group) {
	if j := s.wake(jobKey{w, g}); j != nil {
		<-j.begun
	}
}

// wake returns the job if it is new.
func (s *Scheduler) wake(key jobKey) *job {
	s.mu.Lock()
	defer s.mu.Unlock()

	if running := s.jobs[key]; running != nil {
		running.isWoken = true
		return nil
	}

	ctx := s.ctx
	if ctx == nil {
		return nil
	}

	j := &job{begun: make(chan struct{})}
	j.begin = sync.OnceFunc(func() { close(j.begun) })
	s.jobs[key] = j

	s.working.Go(func() {
		defer j.begin()

		for more := true; s.hasNextStep(ctx, key, more); j.begin() {
			more = key.worker.Step(ctx, key.group)
		}
	})

	return j
}

// Go runs a function that is no job, and makes Wait wait for it. It must
// not be called after Wait has begun.
func (s *Scheduler) Go(do func()) { s.working.Go(do) }

// hasNextStep reports whether the job has another step, and ends the job otherwise.
func (s *Scheduler) hasNextStep(ctx context.Context, key jobKey, more bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	j := s.jobs[key]
	if ctx.Err() != nil || !more && !j.isWoken {
		delete(s.jobs, key)
		return false
	}

	j.isWoken = false
	return true
}

// Running returns the groups on which the worker is working.
func (s *Scheduler) Running(w Worker) map[txn.Group]bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	groups := make(map[txn.Group]bool)
	for key := range s.jobs {
		if key.worker == w {
			groups[key.group] = true
		}
	}

	return groups
}

// AcquireQuerySlot waits until the worker may make a query for the group. Call
// release after the query.
func (s *Scheduler) AcquireQuerySlot(w Worker, g txn.Group) (release func()) {
	s.queries <- struct{}{}

	return func() {
		<-s.queries

		s.mu.Lock()
		defer s.mu.Unlock()

		if j := s.jobs[jobKey{w, g}]; j != nil {
			j.begin()
		}
	}
}
