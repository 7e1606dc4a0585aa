package flow

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// stageDeadlines has the deadline of each stage of a request.
type stageDeadlines struct {
	replay, keyLock, route, half time.Time
	run                          time.Time // the local transaction runs again only if that run can end before this time
	end                          time.Time
}

// deadlinesFrom returns the deadlines of a request that starts now.
func deadlinesFrom(b txn.Budget, start time.Time) stageDeadlines {
	var deadlines stageDeadlines
	deadlines.replay = start.Add(b.Replay)
	deadlines.keyLock = deadlines.replay.Add(b.KeyLock)
	deadlines.route = deadlines.keyLock.Add(b.Route)
	deadlines.half = deadlines.route.Add(b.Half)
	deadlines.run = deadlines.half.Add(b.Runs)
	deadlines.end = deadlines.run.Add(b.Outcome + b.End)
	return deadlines
}

// withTimeoutBefore returns a context that ends after the limit or at the deadline,
// whichever comes first.
func withTimeoutBefore(
	ctx context.Context, limit time.Duration, deadline time.Time,
) (context.Context, context.CancelFunc) {
	end := time.Now().Add(limit)
	if deadline.Before(end) {
		end = deadline
	}
	return context.WithDeadline(ctx, end)
}
