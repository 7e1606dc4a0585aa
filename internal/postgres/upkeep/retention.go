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
	// stepSettings begins each step. COMMIT need not wait for the disk, because a
	// step that a crash undoes is simply repeated. Each step is planned again,
	// because a cached plan from when the table was small would read the whole
	// table until its statistics are updated. Before PostgreSQL 18, a
	// sequential scan that remains looks costly enough to compile.
	stepSettings = `SELECT
		set_config('synchronous_commit', 'off', true),
		set_config('plan_cache_mode', 'force_custom_plan', true),
		set_config('enable_seqscan', 'off', true),
		set_config('jit', 'off', true)`

	// lockPosition locks the sweep's position, and returns the next block and the
	// table's size in blocks. It returns no row if no step is due, or another
	// replica has the lock. A next_at beyond the longest pause ($1) counts as
	// due, because the clock must have been ahead when it was written.
	lockPosition = `SELECT block, pg_relation_size('txsvc.transactions') / current_setting('block_size')::bigint
		FROM txsvc.retention
		WHERE next_at <= clock_timestamp() OR next_at > clock_timestamp() + $1::interval FOR UPDATE SKIP LOCKED`

	// deleteExpired deletes the old rows in the blocks [$1, $2), with their history.
	// $3 is the retention, and $4 that of abandoned rows. It skips locked rows;
	// the next sweep takes them.
	deleteExpired = `WITH removed AS (DELETE FROM txsvc.transactions WHERE ctid = ANY (ARRAY(
		SELECT ctid FROM txsvc.transactions t
		WHERE ctid >= $1::tid AND ctid < $2::tid AND delivery <> 'pending' AND state <> 'prepared'
			AND (delivery <> 'tracked'
				OR NOT EXISTS (SELECT FROM txsvc.producers p
					WHERE p.prefix = left(t.uniq_key, 20) AND t.created_at >= p.visible_before
						AND (t.created_at >= coalesce(p.passed_before, p.visible_before)
							OR t.created_at = ANY (p.exceptions))))
			AND decided_at < clock_timestamp() - CASE WHEN abandoned THEN $4::interval ELSE $3::interval END
		FOR UPDATE SKIP LOCKED)) RETURNING id, greatest(delivered_at, decided_at) AS at),
		noted AS (UPDATE txsvc.retention
			SET deleted_until = greatest(deleted_until, (SELECT max(at) FROM removed))
			WHERE EXISTS (SELECT FROM removed)),
		forgotten AS (DELETE FROM txsvc.history h USING removed WHERE h.transaction_id = removed.id)
		SELECT FROM removed`

	// dropBodies removes the bodies in the blocks [$1, $2) that were kept only for a
	// repair. $3 is how long they stay. It counts up to the time when the row's
	// broker last answered, because a broker that is away may come back without
	// the messages.
	dropBodies = `UPDATE txsvc.transactions SET body = NULL WHERE ctid = ANY (ARRAY(
		SELECT ctid FROM txsvc.transactions t
		WHERE ctid >= $1::tid AND ctid < $2::tid AND drops_body AND body IS NOT NULL AND delivery = 'delivered'
			AND delivered_at < now() - $3::interval
			AND delivered_at <
				coalesce((SELECT seen_at FROM txsvc.brokers b WHERE b.broker = t.broker), now()) - $3::interval
			AND NOT EXISTS (SELECT FROM txsvc.losses l WHERE l.broker = t.broker
				AND (l.state = 'waiting'
					OR l.unreadable <> '[]' AND t.delivered_at BETWEEN l.seen_at - $3::interval AND l.noticed_at))
		FOR UPDATE SKIP LOCKED))`

	// deleteVisibleTimes deletes up to 5,000 entries of txsvc.visible whose
	// rows a sweep has deleted, process by process. It waits one more day,
	// because an entry's time bounds when its rows began, and they may have
	// been decided up to a day later.
	deleteVisibleTimes = `WITH RECURSIVE p AS (
			(SELECT producer FROM txsvc.visible ORDER BY producer LIMIT 1)
		UNION ALL
			SELECT (SELECT producer FROM txsvc.visible v WHERE v.producer > p.producer ORDER BY producer LIMIT 1)
			FROM p
			WHERE producer IS NOT NULL)
		DELETE FROM txsvc.visible WHERE ctid = ANY (ARRAY(
			SELECT v.ctid FROM p, LATERAL (SELECT ctid FROM txsvc.visible v
				WHERE v.producer = p.producer AND v.before < clock_timestamp() - $1::interval - interval '1 day'
				ORDER BY v.before LIMIT 5000) AS v
			LIMIT 5000))`

	// selectOldestAge returns the age in seconds of the oldest decision among
	// the 1,000 oldest rows. It skips pending, prepared and abandoned rows,
	// because they may outlast the retention; other alerts cover rows that
	// wait. The oldest rows may all be scheduled, so it also reads 1,000 rows
	// that have been overdue for half a day, given the retention $1.
	selectOldestAge = `SELECT coalesce(extract(epoch FROM clock_timestamp() - min(decided_at)), 0)::float8
		FROM ((SELECT decided_at, delivery, state, abandoned FROM txsvc.transactions ORDER BY created_at LIMIT 1000)
			UNION ALL
			(SELECT decided_at, delivery, state, abandoned FROM txsvc.transactions
			WHERE created_at < now() - $1::interval - interval '12 hours' ORDER BY created_at DESC LIMIT 1000)) AS t
		WHERE delivery <> 'pending' AND state <> 'prepared' AND NOT abandoned`

	// movePosition has a condition because the extension safeupdate demands one.
	movePosition = `UPDATE txsvc.retention SET block = $1, next_at = clock_timestamp() + $2::interval WHERE only_row`

	// restorePosition writes the sweep's position again if its row was deleted.
	restorePosition = `INSERT INTO txsvc.retention
		SELECT WHERE NOT EXISTS (SELECT FROM txsvc.retention)
		ON CONFLICT (only_row) DO NOTHING`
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
	age, err := postgres.Value[float64](ctx, s.db, selectOldestAge, s.age)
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
		if _, err := tx.Exec(ctx, stepSettings); err != nil {
			return err
		}

		var block, size int64
		if err := tx.QueryRow(ctx, lockPosition, maxSweepPause).Scan(&block, &size); err != nil {
			return err
		}

		tag, err := tx.Exec(ctx, deleteExpired, tid(block), tid(block+blocks), s.age, max(s.age, fenceAge))
		if err != nil {
			return err
		}
		stepped = true
		deleted = tag.RowsAffected()

		if _, err := tx.Exec(ctx, dropBodies, tid(block), tid(block+blocks), bodyAge); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, deleteVisibleTimes, s.age+maxSweepPause); err != nil {
			return err
		}

		next := block + blocks
		rest := time.Duration(0)
		if next >= size {
			next = 0
			rest = min(max(s.age/sweepPauseDivisor, minSweepPause), maxSweepPause)
		}
		_, err = tx.Exec(ctx, movePosition, next, rest)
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
