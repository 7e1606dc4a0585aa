package residue

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// unnoticed removes what new code has left in a pooler's sessions before a scan
// found that code. The service does not know what the code has overwritten, so it has
// the pooler replace its sessions.
type unnoticed struct {
	pool        *sessions.Pool
	wake        chan struct{}
	isSuspected atomic.Bool // a new replacement has to begin

	mu          sync.Mutex
	replacement *sessions.Replacement // nil: none is under way
}

// suspect says that any current session of the pooler may have residue.
func (u *unnoticed) suspect() {
	u.isSuspected.Store(true)
	pause.Wake(u.wake)
}

// remove makes one pass over the pooler's sessions, if any of them is suspected.
func (u *unnoticed) remove(ctx context.Context) error {
	u.mu.Lock()
	defer u.mu.Unlock()

	if u.isSuspected.Swap(false) {
		replacement, err := u.pool.NewReplacement(ctx)
		if err != nil {
			u.isSuspected.Store(true)
			return err
		}
		u.replacement = replacement
	}
	if u.replacement == nil {
		return nil
	}

	isDone, err := u.replacement.Pass(ctx)
	if isDone {
		u.replacement = nil
	}

	return err
}
