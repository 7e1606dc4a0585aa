// Package pause has the service's ways to wait: a sleep that a context ends, a
// periodic loop, and growing pauses between retries.
package pause

import (
	"context"
	"math/rand/v2"
	"time"
)

// For waits for d or until ctx ends. It returns false if ctx has ended.
func For(ctx context.Context, d time.Duration) bool { return Until(ctx, d, nil) }

// Until is like [For], but a value from wake also ends the wait. wake may be nil.
func Until(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-ctx.Done():
	case <-wake:
	case <-timer.C:
	}
	return ctx.Err() == nil
}

// Wake ends the pause of a goroutine that reads from c, a channel of capacity
// one. It never blocks: if c is full, the goroutine will wake up anyway.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Forever is a pause that only a wake-up or the end of the context ends.
const Forever = time.Duration(1<<63 - 1)

// A Step does the work of a [Loop] once, and returns the pause that follows.
type Step func(context.Context) (next time.Duration)

// Loop calls step at once, and again after each pause that step returns, until
// ctx ends. A value from wake ends a pause early; wake may be nil.
func Loop(ctx context.Context, wake <-chan struct{}, step Step) {
	if ctx.Err() != nil {
		return
	}

	for {
		next := step(ctx)
		if !Until(ctx, next, wake) {
			return
		}
	}
}

// Every is a [Loop] whose calls begin an interval apart.
func Every(ctx context.Context, interval time.Duration, wake <-chan struct{}, do func(context.Context)) {
	Loop(ctx, wake, Periodic(interval, do))
}

// Periodic returns a step whose calls begin an interval apart.
func Periodic(interval time.Duration, do func(context.Context)) Step {
	return func(ctx context.Context) time.Duration {
		began := time.Now()
		do(ctx)
		return interval - time.Since(began)
	}
}

// A Stagger shortens the first pause of a loop. Replicas that start together
// would otherwise keep doing a step at the same moment, and delay the requests
// that share their database. A nil Stagger keeps the whole pause, so that a
// model can repeat its schedules.
type Stagger func(time.Duration) time.Duration

// RandomPart is a Stagger that returns a random duration below d.
func RandomPart(d time.Duration) time.Duration { return rand.N(max(d, 1)) }

// Staggered is a [Loop] with a shorter first pause.
func Staggered(ctx context.Context, stagger Stagger, step Step) {
	if ctx.Err() != nil {
		return
	}

	first := step(ctx)
	if stagger != nil {
		first = stagger(first)
	}
	For(ctx, first)

	Loop(ctx, nil, step)
}

// Later is [Every] without the call at the start, for callers that have just
// done the work themselves.
func Later(ctx context.Context, interval time.Duration, do func(context.Context)) {
	if For(ctx, interval) {
		Every(ctx, interval, nil, do)
	}
}

// Backoff is a series of pauses that double from First up to Max.
type Backoff struct{ First, Max time.Duration }

// After returns the pause after this number of earlier pauses.
func (b Backoff) After(earlier int) time.Duration {
	next := b.First
	for ; earlier > 0 && next < b.Max; earlier-- {
		next *= 2
	}
	return min(next, b.Max)
}

// Jitter returns a random duration between 0.5 d and 1.5 d, so that processes
// that fail together do not all retry at the same moment. d must be positive.
func Jitter(d time.Duration) time.Duration { return d/2 + rand.N(d) }
