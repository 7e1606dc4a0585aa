// Package pause lets a goroutine sleep for a time, and wake early when its context ends.
package pause

import (
	"context"
	"math/rand/v2"
	"time"
)

// For waits for d or until ctx ends. It returns false if ctx has ended.
func For(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return ctx.Err() == nil
	}
}

// Every calls do at once, and then at each interval until ctx ends. A value from wake causes an earlier call; wake may be nil.
func Every(ctx context.Context, interval time.Duration, wake <-chan struct{}, do func(context.Context)) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		do(ctx)
		select {
		case <-ctx.Done():
		case <-wake:
		case <-ticker.C:
		}
	}
}

// About returns a random duration between 0.5 d and 1.5 d, so that processes that fail together do not all retry at the
// same moment. d must be positive.
func About(d time.Duration) time.Duration { return d/2 + rand.N(d) }

// Wake ends the pause of a goroutine that reads from c, a channel of capacity one. It never blocks: if c is full, the
// goroutine will wake up anyway.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
