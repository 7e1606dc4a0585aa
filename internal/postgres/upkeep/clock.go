package upkeep

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// checkInterval is the interval at which the clock and the sequences are
	// checked. Either can change while the service runs.
	checkInterval = 2 * time.Second
	// repairInterval is the interval of repairs while the clock seems steady. It
	// may have been set ahead and back between two checks.
	repairInterval = 10 * time.Second
	// jumpTolerance is how far the clock may jump before it counts as set. Drift
	// and corrections by NTP stay below it.
	jumpTolerance   = time.Second
	repairBatchSize = 5000 // rows per statement
)

// Clock protects leases and pauses from changes of the database's clock.
// Leases, pauses and signs of life are times on that clock, so that all
// replicas can read them. The clock is usually right within minutes, but
// somebody may correct it at any moment:
//
//  1. If it is set back, stored times may lie too far in the future. Clock
//     corrects them, so that nothing waits for as long as the clock was ahead.
//  2. If it is set ahead, leases seem to have ended long ago although their
//     holders are still working. Clock knows when the clock was last set, and
//     no lease counts as ended for longer than that.
//
// Clock compares the database's clock with the monotonic clock of this process.
// It is safe for concurrent use.
type Clock struct {
	db    *postgres.DB
	log   *slog.Logger
	start time.Time

	repairedAt time.Time // when the last complete repair began; only Check uses it

	mu          sync.Mutex
	known       bool
	ahead       time.Duration // how far the database's clock is ahead of this process's clock
	uncertainty time.Duration // of ahead: the time that its query took
	steadySince time.Time
}

// NewClock returns a Clock. The parameter since is the first value of
// SteadySince: a new process cannot know whether the clock was set before its
// own start.
func NewClock(db *postgres.DB, since time.Time, log *slog.Logger) *Clock {
	return &Clock{db: db, log: log, start: time.Now(), steadySince: since}
}

// Run calls Check every two seconds until ctx is done.
func (c *Clock) Run(ctx context.Context) {
	pause.Loop(ctx, nil, func(ctx context.Context) time.Duration {
		if err := c.Check(ctx); err != nil && ctx.Err() == nil {
			c.log.DebugContext(ctx, "failed to check the database's clock; retrying", "error", err)
		}
		return checkInterval
	})
}

// Check reads the clock, and corrects times that lie too far in its future.
// After the clock was set, each call corrects them for the length of a lease,
// because transactions from before may still commit. Only one goroutine at a
// time may call Check.
func (c *Clock) Check(ctx context.Context) error {
	askedAt := time.Now()
	now, err := postgres.Value[time.Time](ctx, c.db, `SELECT clock_timestamp()`)
	if err != nil {
		return fmt.Errorf("reading the database's clock: %w", err)
	}
	c.Observe(now, askedAt)

	if time.Since(c.repairedAt) < repairInterval && c.repairedAt.Sub(c.SteadySince()) > c.db.Timing().Lease() {
		return nil
	}

	for more := true; more; {
		if more, err = c.repair(ctx); err != nil {
			return fmt.Errorf("correcting stored times that are in the future: %w", err)
		}
	}

	c.repairedAt = askedAt
	return nil
}

// repair runs all repairs in one round trip, and reports whether rows may be left.
func (c *Clock) repair(ctx context.Context) (more bool, err error) {
	err = c.db.Shrinking("repairs of times", repairBatchSize, func(size int) error {
		more, err = c.repairRows(ctx, size)
		return err
	})

	return more, err
}

func (c *Clock) repairRows(ctx context.Context, limit int) (more bool, err error) {
	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)
	for _, r := range repairs(c.db, limit) {
		batch.Queue(r.sql, r.args).Exec(func(tag pgconn.CommandTag) error {
			if n := tag.RowsAffected(); n > 0 {
				more = more || n == int64(limit)
				c.log.WarnContext(ctx, "the database's clock was set back; corrected stored times that were in the future",
					"what", r.what, "rows", n)
			}
			return nil
		})
	}

	err = c.db.BatchUnconfirmed(ctx, batch)
	return more, err
}

// Observe detects whether the database's clock was set. now is a reading of
// that clock, and askedAt is when this process sent the query for it.
func (c *Clock) Observe(now, askedAt time.Time) {
	received := time.Now()
	ahead := now.Sub(c.start.Round(0)) - received.Sub(c.start) // the second difference uses the monotonic clock
	took := received.Sub(askedAt)

	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case !c.known:
	case (ahead - c.ahead).Abs() > jumpTolerance+max(took, c.uncertainty):
		c.steadySince = received
		c.log.Warn("the database's clock was set", "by", (ahead - c.ahead).Round(time.Millisecond).String())
	case took > max(c.uncertainty, jumpTolerance/2):
		// A slow reading can hide a jump, so the next reading is compared with
		// the earlier one.
		return
	}

	c.known = true
	c.ahead = ahead
	c.uncertainty = took
}

// SteadySince returns when Clock last noticed that the database's clock was
// set, or else the time given to NewClock. The result is on this process's
// clock.
func (c *Clock) SteadySince() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.steadySince
}
