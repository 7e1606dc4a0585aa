package publisher

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// scheduledInterval is the interval of the search for new scheduled messages,
	// while no notifications announce them. Known messages are released at their time.
	scheduledInterval = 100 * time.Millisecond
	warnInterval      = 30 * time.Second
)

// releaseScheduled is the search of the poller for scheduled messages. It publishes
// the due ones. Both kinds of messages have the same notifications, so this poller
// follows the publisher's mode.
func (pub *Publisher) releaseScheduled(ctx context.Context, _ bool) (next worker.State, due time.Duration) {
	released, due, err := pub.scheduled.ReleaseDue(ctx, pub.names)
	if released > 0 {
		pub.poller.Wake()
	}

	if err != nil && ctx.Err() == nil {
		pub.warnings.Do(func() {
			pub.log.WarnContext(ctx, "failed to publish scheduled messages; retrying", "error", err)
		})
		if released == 0 {
			return worker.Quiet, pause.Forever
		}
	}

	switch current := mode(pub.mode.Load()); {
	case current == modeStandby: // the leader releases the messages at their times
		return worker.Asleep, pause.Forever
	case current == modeListening:
		return worker.Asleep, due
	case pub.idleTime() > pollingTime:
		return worker.Quiet, due
	default:
		return worker.Active, due
	}
}
