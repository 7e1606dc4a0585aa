package publisher

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// minScheduleInterval is the shortest time between two looks for new
	// scheduled messages. Known messages are released at their time.
	minScheduleInterval = 100 * time.Millisecond
	releaseRetryPause   = time.Second
	warnInterval        = 30 * time.Second
)

// releaseScheduled publishes scheduled messages when they are due, until ctx is
// done. It looks for new ones when the publisher polls, so both follow the same
// notifications, and slow down together in an idle service.
func (pub *Publisher) releaseScheduled(ctx context.Context) {
	warnings := rate.Sometimes{Interval: warnInterval}

	for ctx.Err() == nil {
		released, wait, err := pub.scheduled.ReleaseDue(ctx, pub.names)
		if released > 0 {
			pub.Wake()
		}

		if err != nil && ctx.Err() == nil {
			warnings.Do(func() {
				pub.log.WarnContext(ctx, "failed to publish scheduled messages; retrying", "error", err)
			})
			if released == 0 {
				pause.For(ctx, releaseRetryPause)
				continue
			}
		}

		if pub.isOnStandby() { // the leader releases the messages at their times
			pause.For(ctx, standbyTime)
			continue
		}

		rest := min(wait, minScheduleInterval)
		pause.For(ctx, rest)
		pause.Until(ctx, wait-rest, pub.polled)
	}
}
