package verify

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// backoff has the pauses between two attempts.
var backoff = pause.Backoff{First: 50 * time.Millisecond, Max: 2 * time.Second}

// retry calls try until it succeeds, ctx ends or limit has passed. It returns
// the last error from before the deadline, because a later one would only
// report the timeout.
func retry(ctx context.Context, limit time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	var last error
	for attempt := 0; ; attempt++ {
		err := try(ctx)
		if err == nil {
			return nil
		}

		if last == nil || ctx.Err() == nil {
			last = err
		}

		if !pause.For(ctx, backoff.After(attempt)) {
			return last
		}
	}
}

// maxParallel is the number of GETs, or of queues that are read, at the same time.
const maxParallel = 16

// inParallel calls do for the items, maxParallel at a time. It begins no more calls
// after ctx has ended.
func inParallel[T any](ctx context.Context, items []T, do func(T)) {
	var next atomic.Int64
	var group sync.WaitGroup

	for range maxParallel {
		group.Go(func() {
			for i := next.Add(1); i <= int64(len(items)) && ctx.Err() == nil; i = next.Add(1) {
				do(items[i-1])
			}
		})
	}

	group.Wait()
}
