package delivery

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// idleness finds out when the searches for pending rows and for dead processes
// can be left out. One query per quarter of a lease then replaces them.
// Store.Idle notices a silent process after half a lease, so the searches are
// back before any lease of that process ends.
type idleness struct {
	store       Store
	lastRequest func() time.Time
	timing      txn.Timing
	log         *slog.Logger

	isIdle      atomic.Bool
	invalidated atomic.Bool // there may be new rows
	nextCheck   time.Time   // when the store is asked again; only check uses it
}

// check updates the state, and reports whether the service is idle. Only one
// goroutine may call it.
func (i *idleness) check(ctx context.Context) bool {
	now := time.Now()
	lease := i.timing.Lease()

	switch {
	case now.Sub(i.lastRequest()) < lease:
		i.isIdle.Store(false)
	case i.invalidated.Swap(false) && i.isIdle.Load(), !now.Before(i.nextCheck):
		idle, err := i.store.Idle(ctx)
		if err != nil {
			i.log.DebugContext(ctx, "failed to check whether the service is idle", "error", err)
		}

		i.nextCheck = now.Add(lease)
		if idle {
			i.nextCheck = now.Add(lease / 4)
		}
		i.isIdle.Store(idle)
	}

	return i.isIdle.Load()
}

// invalidate makes the next check ask the store.
func (i *idleness) invalidate() { i.invalidated.Store(true) }
