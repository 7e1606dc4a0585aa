package verify

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// The shortest and the longest pause between two attempts.
const (
	firstPause   = 50 * time.Millisecond
	longestPause = 2 * time.Second
)

// retry calls try until it succeeds, ctx ends or limit has passed. It returns the last error from before the deadline, because a
// later one would only report the timeout.
func retry(ctx context.Context, limit time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var last error
	for wait := firstPause; ; wait = min(2*wait, longestPause) {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		if !pause.For(ctx, wait) {
			return last
		}
	}
}
