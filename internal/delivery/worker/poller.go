package worker

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// State says how soon a Poller searches again.
type State int32

const (
	// Active means that work may come at any moment, and that no wake-up announces
	// it. The poller searches at its own interval.
	Active State = iota
	// Quiet means that new work is unlikely, that another replica does it, or that
	// the search has failed. The poller searches every Timing.PollInterval.
	Quiet
	// Asleep means that a wake-up announces new work. The poller searches only
	// every Timing.AsleepInterval, in case a wake-up gets lost.
	Asleep
)

// A Search looks for work once, and starts or does that work. It returns the
// poller's next state, and the time until known work is due, or pause.Forever.
// isWoken says whether Wake was called since the previous search began.
type Search func(ctx context.Context, isWoken bool) (next State, due time.Duration)

// Poller repeats a search for work in the database. Pending rows, published
// messages and scheduled messages each have one. It is safe for concurrent use.
type Poller struct {
	intervals map[State]time.Duration
	wake      chan struct{}
	isWoken   atomic.Bool
	state     atomic.Int32
}

// NewPoller returns an active Poller with the given interval.
func NewPoller(interval time.Duration, timing txn.Timing) *Poller {
	return &Poller{
		intervals: map[State]time.Duration{
			Active: interval,
			Quiet:  timing.PollInterval,
			Asleep: timing.AsleepInterval(),
		},
		wake: make(chan struct{}, 1),
	}
}

// Run searches until ctx is done.
func (p *Poller) Run(ctx context.Context, search Search) {
	pause.Loop(ctx, p.wake, func(ctx context.Context) time.Duration {
		next, due := search(ctx, p.isWoken.Swap(false))
		p.state.Store(int32(next))

		return min(p.intervals[next], due)
	})
}

// Wake starts a search at once, or after the one that is running.
func (p *Poller) Wake() {
	p.isWoken.Store(true)
	pause.Wake(p.wake)
}

// IsWoken reports whether Wake was called since the latest search began.
func (p *Poller) IsWoken() bool { return p.isWoken.Load() }

// State returns the result of the latest search.
func (p *Poller) State() State { return State(p.state.Load()) }
