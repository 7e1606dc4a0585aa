package faults

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// activeFaults knows when the last fault has ended. It is safe for concurrent use.
type activeFaults struct {
	mu      sync.Mutex
	count   int
	endedAt time.Time
}

func (a *activeFaults) begin() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count++
}

func (a *activeFaults) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count--
	a.endedAt = time.Now()
}

// calmFor returns the time since the end of the last fault, or 0 during a fault.
func (a *activeFaults) calmFor() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.count > 0 {
		return 0
	}
	return time.Since(a.endedAt)
}

// awaitRecovery lets a running event wait for the service. It calls try until it
// succeeds, or until the timeout has passed since the end of the last fault. The
// event is no fault meanwhile, so that two events cannot wait for each other.
func (a *activeFaults) awaitRecovery(ctx context.Context, timeout time.Duration, try func() error) error {
	a.end()
	defer a.begin()

	for {
		err := try()
		if err == nil || a.calmFor() >= timeout || !pause.For(ctx, 100*time.Millisecond) {
			return err
		}
	}
}
