// Package groups schedules the work on groups of rows. A group is either one topic on one broker, or all lines of one topic.
// Runner works on each group independently, and Availability knows for which groups messages can be sent now.
package groups

import (
	"context"
	"sync"
)

// Runner works on many groups at the same time, but does only one step at a time for each. So a group that is stuck does
// not delay the others. It is safe for concurrent use.
type Runner[Name comparable] struct {
	isOpen func(Name) bool
	step   func(context.Context, Name) bool
	woken  chan struct{}

	mu      sync.Mutex
	groups  map[Name]*group // groups that are due or under way
	working sync.WaitGroup
}

type group struct{ due, running bool }

// NewRunner returns a Runner. It calls step for each due group, and repeats that while step returns true. It only starts
// groups for which isOpen returns true.
func NewRunner[Name comparable](isOpen func(Name) bool, step func(context.Context, Name) (more bool)) *Runner[Name] {
	return &Runner[Name]{isOpen: isOpen, step: step, woken: make(chan struct{}, 1), groups: make(map[Name]*group)}
}

// Wake makes a group due. It returns at once.
func (r *Runner[Name]) Wake(name Name) {
	r.mu.Lock()
	g := r.groups[name]
	if g == nil {
		g = &group{}
		r.groups[name] = g
	}
	g.due = true
	r.mu.Unlock()
	r.signal()
}

func (r *Runner[Name]) signal() {
	select {
	case r.woken <- struct{}{}:
	default: // there is already a signal
	}
}

// Run works until ctx is done, and waits for the steps under way. A due group that is not open is checked again when any
// group is woken.
func (r *Runner[Name]) Run(ctx context.Context) {
	defer r.working.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.woken:
			r.start(ctx)
		}
	}
}

func (r *Runner[Name]) start(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, g := range r.groups {
		if g.due && !g.running && r.isOpen(name) {
			g.running = true
			r.working.Go(func() { r.work(ctx, name, g) })
		}
	}
}

func (r *Runner[Name]) work(ctx context.Context, name Name, g *group) {
	for more := true; more && ctx.Err() == nil; {
		r.mu.Lock()
		g.due = false // cleared before the step, so that a Wake during the step is not lost
		r.mu.Unlock()
		more = r.step(ctx, name)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	g.running = false
	if g.due {
		r.signal()
	} else {
		delete(r.groups, name)
	}
}

// IsRunning reports whether a step of the group is running.
func (r *Runner[Name]) IsRunning(name Name) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	g := r.groups[name]
	return g != nil && g.running
}

// Idle reports whether no step is running.
func (r *Runner[Name]) Idle() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, g := range r.groups {
		if g.running {
			return false
		}
	}
	return true
}
