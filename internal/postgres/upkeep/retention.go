package upkeep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// stepBlocks is how much of the table one step reads at most, in blocks
	// (usually 8 KiB): about 5,000 transactions.
	stepBlocks = 256
	// stepPause is the shortest time between two steps of a process, which
	// therefore reads at most 20 MiB per second.
	stepPause = 100 * time.Millisecond
	// The pause between two sweeps of the table is the retention divided by
	// sweepPauseDivisor, within these bounds.
	minSweepPause     = time.Minute
	maxSweepPause     = time.Hour
	sweepPauseDivisor = 100
	// fenceAge is the youngest age at which an abandoned row is deleted. The
	// row fences half messages that were answered "rollback", and a process
	// that was stopped may still try to commit one of them.
	fenceAge = 24 * time.Hour
	// bodyAge is how long a row keeps a body that only a repair needs. It is
	// longer than txn.RepairedSpan, to give operators time.
	bodyAge = time.Hour
	// retryDelay is the pause after an error.
	retryDelay = 5 * time.Second
	// warnInterval is the shortest time between two warnings while the database
	// does not answer.
	warnInterval = time.Minute
	// measureInterval is the interval of the search for transactions that should
	// have been deleted, and of checks whether a sweep is due.
	measureInterval = 15 * time.Second
)

const (
	// skipFlush lets COMMIT return before the disk has the step, because a step that
	// a crash undoes is simply repeated.
	skipFlush = `SET LOCAL synchronous_commit TO off`

	// lockPosition locks the sweep's position, and returns the next block and the
	// table's size in blocks. It returns no row if no step is due, or another
	// replica has the lock. A next_at beyond the longest pause ($1) counts as
	// due, because the clock must have been ahead when it was written.
	lockPosition = `SELECT block, pg_relation_size('txsvc.transactions') / current_setting('block_size')::bigint
		FROM txsvc.retention
		WHERE next_at <= clock_timestamp() OR next_at > clock_timestamp() + $1::interval FOR UPDATE SKIP LOCKED`

	// movePosition has a condition because the extension safeupdate demands one.
	movePosition = `UPDATE txsvc.retention SET block = $1, next_at = clock_timestamp() + $2::interval WHERE only_row`

	// restorePosition writes the sweep's position again if its row was deleted.
	restorePosition = `INSERT INTO txsvc.retention
		SELECT WHERE NOT EXISTS (SELECT FROM txsvc.retention)
		ON CONFLICT (only_row) DO NOTHING`
)

var (
	deleteExpired      = statements.Get("deleteExpired")
	dropBodies         = statements.Get("dropBodies")
	deleteVisibleTimes = statements.Get("deleteVisibleTimes")
	selectOldestAge    = statements.Get("selectOldestAge")
)

// Sweeper deletes transactions older than an age, unless they have a message
// that is not known to be visible. It walks through the table block by block,
// so it needs no index. Each step takes a few milliseconds, and only locks the
// rows that it deletes. Replicas share one walk.
type Sweeper struct {
	db      *postgres.DB
	age     time.Duration
	log     *slog.Logger
	deleted prometheus.Counter
	behind  prometheus.Gauge
}

// NewSweeper returns a Sweeper, and registers its metrics. The age must be at
// least a minute.
func NewSweeper(db *postgres.DB, age time.Duration, reg prometheus.Registerer, log *slog.Logger) *Sweeper {
	s := &Sweeper{
		db:  db,
		age: age,
		log: log,
		deleted: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "txsvc_transactions_deleted_total",
			Help: "Transactions deleted because they are older than the retention.",
		}),
		behind: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "txsvc_retention_behind_seconds",
			Help: "How long the oldest finished transaction is overdue for deletion. About an hour is normal.",
		}),
	}
	reg.MustRegister(s.deleted, s.behind)

	return s
}

// Run deletes old transactions until ctx is done.
func (s *Sweeper) Run(ctx context.Context) {
	warnings := rate.Sometimes{Interval: warnInterval}
	measurements := rate.Sometimes{Interval: measureInterval}

	pause.Loop(ctx, nil, func(ctx context.Context) time.Duration {
		start := time.Now()
		measurements.Do(func() { s.measure(ctx) })

		stepped, deleted, err := s.Step(ctx)
		s.deleted.Add(float64(deleted))
		if err != nil && ctx.Err() == nil {
			warnings.Do(func() {
				s.log.WarnContext(ctx, "old transactions cannot be deleted; retrying",
					"error", err)
			})
			return retryDelay
		}

		if !stepped {
			return measureInterval
		}
		return max(stepPause, 2*time.Since(start))
	})
}

// measure updates the gauge. If the database does not answer, the gauge keeps
// its value, because other alerts report that.
func (s *Sweeper) measure(ctx context.Context) {
	age, err := postgres.Value[float64](ctx, s.db, selectOldestAge, stmt.Args{"retention": s.age})
	if err != nil {
		s.log.DebugContext(ctx, "failed to find the oldest transaction", "error", err)
		return
	}
	s.behind.Set(max(0, age-s.age.Seconds()))
}

// Step makes one step of the sweep, unless none is due or another replica makes
// it. It returns the number of deleted transactions.
func (s *Sweeper) Step(ctx context.Context) (stepped bool, deleted int64, err error) {
	err = s.db.Shrinking(deleteExpired, stepBlocks, func(blocks int) error {
		stepped, deleted, err = s.step(ctx, int64(blocks))
		return err
	})

	return stepped, deleted, err
}

func (s *Sweeper) step(ctx context.Context, blocks int64) (stepped bool, deleted int64, err error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	err = pgx.BeginFunc(ctx, s.db.Pool(), func(tx pgx.Tx) error {
		settings := &pgx.Batch{}
		settings.Queue(skipFlush)
		settings.Queue(postgres.IndexPlans)
		if err := tx.SendBatch(ctx, settings).Close(); err != nil {
			return err
		}

		var block, size int64
		if err := tx.QueryRow(ctx, lockPosition, maxSweepPause).Scan(&block, &size); err != nil {
			return err
		}

		first, end := tid(block), tid(block+blocks)
		tag, err := tx.Exec(ctx, deleteExpired, stmt.Args{
			"first":           first,
			"end":             end,
			"retention":       s.age,
			"fence_retention": max(s.age, fenceAge),
		})
		if err != nil {
			return err
		}
		stepped = true
		deleted = tag.RowsAffected()

		if _, err := tx.Exec(ctx, dropBodies, stmt.Args{"first": first, "end": end, "age": bodyAge}); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, deleteVisibleTimes, stmt.Args{"age": s.age + maxSweepPause}); err != nil {
			return err
		}

		next := block + blocks
		idle := time.Duration(0)
		if next >= size {
			next = 0
			idle = min(max(s.age/sweepPauseDivisor, minSweepPause), maxSweepPause)
		}
		_, err = tx.Exec(ctx, movePosition, next, idle)
		return err
	})
	if errors.Is(err, pgx.ErrNoRows) {
		_, err = s.db.Pool().Exec(ctx, restorePosition)
	}
	if err != nil {
		return false, 0, fmt.Errorf("deleting old transactions: %w", err)
	}

	return stepped, deleted, nil
}

// tid is the address of the first row in a block.
func tid(block int64) string { return fmt.Sprintf("(%d,0)", block) }
