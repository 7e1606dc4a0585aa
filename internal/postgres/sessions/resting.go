package sessions

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file lets a replica without traffic work with one connection. Its periodic
// checks often begin at the same moment, and each would keep a connection open.

// maxRestingDemand is the number of uses per second up to which a pool is at rest.
const maxRestingDemand = 50

// demand counts the uses of a pool. The zero value is ready.
type demand struct {
	mu        sync.Mutex
	since     time.Time
	uses      int
	busyUntil time.Time
}

func (d *demand) add() {
	d.mu.Lock()
	defer d.mu.Unlock()

	now := time.Now()
	if now.Sub(d.since) > time.Second {
		d.since = now
		d.uses = 0
	}

	d.uses++
	if d.uses > maxRestingDemand {
		d.busyUntil = now.Add(2 * time.Second)
	}
}

func (d *demand) isLow() bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	return time.Now().After(d.busyUntil)
}

// awaitTurn waits up to maxRestingWait until a pool at rest has an idle connection.
// The caller takes that connection, and then calls done.
func (p *Pool) awaitTurn(ctx context.Context) (done func()) {
	if !p.demand.isLow() {
		return func() {}
	}

	ctx, cancel := context.WithTimeout(ctx, maxRestingWait)
	defer cancel()

	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}

	for p.mustGrow() && p.demand.isLow() && ctx.Err() == nil {
		pause.For(ctx, time.Millisecond)
	}

	return func() { <-p.turn }
}

// mustGrow reports whether the next use would open a further connection.
func (p *Pool) mustGrow() bool {
	stat := p.Stat()
	return stat.IdleConns() == 0 && stat.TotalConns() > 0 && stat.TotalConns() < p.size
}
