package flow

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// stageDeadlines has the deadline of each stage of a request. A stage has to end
// early enough to leave the later stages their time.
type stageDeadlines struct {
	end    time.Time
	stages *txn.Stages
}

// deadlinesFrom returns the deadlines of a request that starts now.
func deadlinesFrom(b *txn.Stages, start time.Time) stageDeadlines {
	return stageDeadlines{end: start.Add(b.Total()), stages: b}
}

func (d stageDeadlines) replay() time.Time  { return d.keyLock().Add(-d.stages.KeyLock) }
func (d stageDeadlines) keyLock() time.Time { return d.route().Add(-d.stages.Route) }
func (d stageDeadlines) route() time.Time   { return d.half().Add(-d.stages.Half) }
func (d stageDeadlines) half() time.Time    { return d.run().Add(-d.stages.Runs) }

// run is the time before which a repeated run of the local transaction has to end.
func (d stageDeadlines) run() time.Time { return d.end.Add(-d.stages.Outcome - d.stages.End) }

// withTimeoutBefore returns a context that ends after the limit or at the deadline,
// whichever comes first.
func withTimeoutBefore(
	ctx context.Context, limit time.Duration, deadline time.Time,
) (context.Context, context.CancelFunc) {
	return context.WithDeadline(ctx, endBefore(limit, deadline))
}

// endBefore returns the end of a limit that starts now, or the deadline if that is earlier.
func endBefore(limit time.Duration, deadline time.Time) time.Time {
	if end := time.Now().Add(limit); end.Before(deadline) {
		return end
	}
	return deadline
}

// lazyDeadline is like the context of context.WithDeadline, but starts its timer
// at its first use. It is for a step that nearly always answers from memory.
type lazyDeadline struct {
	parent context.Context
	at     time.Time

	once  sync.Once
	timed context.Context
	stop  context.CancelFunc
}

func (c *lazyDeadline) start() context.Context {
	c.once.Do(func() { c.timed, c.stop = context.WithDeadline(c.parent, c.at) }) //nolint:gosec // see cancel
	return c.timed
}

// Deadline implements context.Context.
func (c *lazyDeadline) Deadline() (time.Time, bool) { return c.start().Deadline() }

// Done implements context.Context.
func (c *lazyDeadline) Done() <-chan struct{} { return c.start().Done() }

// Err implements context.Context.
func (c *lazyDeadline) Err() error { return c.start().Err() }

// Value implements context.Context.
func (c *lazyDeadline) Value(key any) any { return c.start().Value(key) }

// cancel stops the timer, if it was started. A later use starts none.
func (c *lazyDeadline) cancel() {
	c.once.Do(func() { c.timed, c.stop = c.parent, func() {} })
	c.stop()
}
