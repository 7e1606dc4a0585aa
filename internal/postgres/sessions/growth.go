package sessions

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file keeps a pool small, by letting callers wait briefly for a connection that
// is in use:
//
//   - A new session costs the server as much as dozens of requests. If each caller
//     opened one during a short stall, the stall would become a long one.
//   - The periodic checks of a replica without traffic often begin at the same moment,
//     and each would keep a connection open.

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

const (
	// warmUpFactor is the time in which a new session reads the catalogs and plans its
	// statements, as a multiple of the time for its login.
	warmUpFactor = 4
	// maxLogins is the number of concurrent logins for callers that have waited for
	// maxGrowthWait. If the server does not answer these, more would not help.
	maxLogins = 2
)

// growth counts the new connections of a pool. Their logins and warm-ups take longer in
// a busy server, so the pool grows slowly just when further sessions would do harm.
// The zero value is ready.
type growth struct {
	logins atomic.Int32
	cold   atomic.Int32 // in their login or their warm-up
}

// begin notes a login. Call end when it has succeeded or failed.
func (g *growth) begin() (end func()) {
	began := time.Now()
	g.logins.Add(1)
	g.cold.Add(1)

	return func() {
		g.logins.Add(-1)

		warmUp := min(warmUpFactor*time.Since(began), maxGrowthWait)
		time.AfterFunc(warmUp, func() { g.cold.Add(-1) })
	}
}

// awaitTurn waits until the caller may take a connection. The caller calls done when
// it has one, or has failed. An urgent caller does not wait for a pool at rest.
func (p *Pool) awaitTurn(ctx context.Context, isUrgent bool) (done func()) {
	began := time.Now()
	isResting := func() bool { return !isUrgent && p.demand.isLow() }

	// Callers pass one at a time, so that each sees the effect of the one before.
	turn := p.turn
	if isResting() {
		turn = p.restingTurn
	} else if !p.mustQueue(p.Stat()) {
		return func() {}
	}

	ctx, cancel := context.WithTimeout(ctx, longestWait(ctx))
	defer cancel()

	select {
	case turn <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}
	endTurn := sync.OnceFunc(func() { <-turn })

	stat := p.Stat()
	for time.Since(began) < p.patience(stat, isResting()) && pause.For(ctx, time.Millisecond) {
		stat = p.Stat()
	}

	if p.mustGrow(stat) {
		defer endTurn()
		return p.growth.begin()
	}

	time.AfterFunc(maxTurnTime, endTurn)
	return endTurn
}

// mustQueue reports whether a caller would open a connection, or take one for which
// an earlier caller waits. A pool that cannot grow keeps the order by itself.
func (p *Pool) mustQueue(stat *pgxpool.Stat) bool {
	return p.mustGrow(stat) || len(p.turn) > 0 && stat.TotalConns() < p.size
}

// longestWait leaves a caller half of its time to open a connection.
func longestWait(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(maxLoginWait, time.Until(deadline)/2)
	}
	return maxLoginWait
}

// patience returns how long a caller waits for a connection that is in use.
func (p *Pool) patience(stat *pgxpool.Stat, isResting bool) time.Duration {
	switch {
	case p.mustGrow(stat) && p.growth.logins.Load() >= maxLogins:
		return maxLoginWait
	case p.mustGrow(stat) && p.growth.cold.Load() > 0:
		return maxGrowthWait
	case p.mustGrow(stat) && isResting:
		return maxRestingWait
	case stat.AcquiredConns() > 0 && stat.IdleConns() > 1 && isResting:
		return maxSurplusWait
	default:
		return 0
	}
}

// mustGrow reports whether the next use would open a further connection.
func (p *Pool) mustGrow(stat *pgxpool.Stat) bool {
	return stat.IdleConns() == 0 && stat.TotalConns() > 0 && stat.TotalConns() < p.size
}
