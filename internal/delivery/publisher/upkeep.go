package publisher

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// vacuumThreshold is the number of sent messages after which the publisher asks for
// a vacuum. Autovacuum comes once a minute at most, and the table grows until
// then.
const vacuumThreshold = 20_000

// countRemoved counts messages that have left the table. A vacuum reads the
// whole index, so it waits for the end of a backlog.
func (pub *Publisher) countRemoved(messages int, caughtUp bool) {
	if pub.removed.Add(int64(messages)) >= vacuumThreshold && caughtUp {
		pub.removed.Store(0)
		pause.Wake(pub.vacuumNeeded)
	}
}

func (pub *Publisher) vacuum(ctx context.Context) {
	for pause.Until(ctx, pause.Forever, pub.vacuumNeeded) {
		began := time.Now()
		if err := pub.store.VacuumPublished(ctx); err != nil {
			pub.log.DebugContext(ctx, "failed to vacuum published messages; leaving it to autovacuum", "error", err)
		}

		pause.For(ctx, pub.budget.Charge("vacuum", time.Since(began)))
	}
}

// These are the pauses between two calls of RaiseFloors. Each search passes the
// messages that were sent since the last call.
const (
	busyRaiseInterval = 250 * time.Millisecond
	idleRaiseInterval = 2 * time.Second
	rareRaiseInterval = 10 * time.Second // when no message has come for as long
)

// raiseFloors keeps the searches short, and returns the pause before the next call.
func (pub *Publisher) raiseFloors(ctx context.Context) time.Duration {
	began := time.Now()
	isIdle := min(pub.idleTime(), time.Since(pub.lastRequest())) > rareRaiseInterval
	if isIdle && began.Sub(pub.floorsIdleAt) < rareRaiseInterval {
		return idleRaiseInterval
	}

	changed, err := pub.store.RaiseFloors(ctx, pub.names)
	if err != nil {
		pub.log.DebugContext(ctx, "failed to find the first waiting messages; searches may take longer", "error", err)
		return idleRaiseInterval
	}

	// Searches get slower while the floors stand still, hence the limit.
	throttle := min(pub.budget.Charge("floors", time.Since(began)), rareRaiseInterval/2)
	if changed {
		return max(busyRaiseInterval, throttle)
	}

	pub.floorsIdleAt = began
	return max(idleRaiseInterval, throttle)
}
