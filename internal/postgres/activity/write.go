// Package activity stores the counts of the last day, minute by minute, for all
// replicas together. The counts are for people: a replica that is killed loses
// those of its last seconds.
package activity

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn/tally"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	retention     = 25 * time.Hour
	writeInterval = 2 * time.Second
	pruneInterval = 10 * time.Minute
	// sameCommitTolerance is the difference up to which two measured times mean
	// the same commit. A measurement includes the wait for its answer.
	sameCommitTolerance = 2 * time.Second
	// stuckAge is the age from which a backlog holds until the next row. A
	// younger one has messages that are on their way, and may be the last that
	// a replica counted before it stopped.
	stuckAge = 10 * time.Second
)

// prune keeps the last old row of the backlog, because that row holds until the
// next one.
const prune = `WITH counts AS (DELETE FROM txsvc.activity WHERE minute < $1)
	DELETE FROM txsvc.backlog WHERE minute < (SELECT max(minute) FROM txsvc.backlog WHERE minute < $1)`

// addCounts locks its rows in one order, so that replicas cannot deadlock.
var addCounts = stmt.New(`INSERT INTO txsvc.activity AS a (minute, name, count)
	SELECT * FROM unnest(@minutes::timestamptz[], @names::text[], @counts::bigint[]) ORDER BY 1, 2
	ON CONFLICT (minute, name) DO UPDATE SET count = a.count + excluded.count`)

// recordBacklog writes nothing if no message waits and the table says so
// already, as at the start of an idle replica.
var recordBacklog = stmt.New(`INSERT INTO txsvc.backlog AS b (minute, peak, peak_age, waiting, oldest_since)
	SELECT @minute::timestamptz, @waiting::bigint, @age::interval, @waiting, @oldest_since::timestamptz
	WHERE @waiting > 0 OR (SELECT waiting FROM txsvc.backlog ORDER BY minute DESC LIMIT 1) > 0
	ON CONFLICT (minute) DO UPDATE
	SET peak = greatest(b.peak, excluded.peak), peak_age = greatest(b.peak_age, excluded.peak_age),
		waiting = excluded.waiting, oldest_since = excluded.oldest_since`)

// Counts writes the tally of this replica, and reads the sums of all replicas.
// Read is safe for concurrent use; Run and Write are not.
type Counts struct {
	db    *postgres.DB
	tally *tally.Tally
	log   *slog.Logger

	unwritten map[countKey]int64
	recorded  *tally.Backlog // the last backlog that was written
	prunedAt  time.Time
}

type countKey struct {
	minute int64 // seconds since 1970
	name   string
}

// New returns the counts of the database. Nothing is written until Run runs.
func New(db *postgres.DB, tally *tally.Tally, log *slog.Logger) *Counts {
	return &Counts{db: db, tally: tally, log: log, unwritten: make(map[countKey]int64)}
}

// Run writes the tally every few seconds until ctx is done, and then once more.
func (c *Counts) Run(ctx context.Context) {
	write := func(ctx context.Context) {
		if err := c.Write(context.WithoutCancel(ctx), time.Now()); err != nil {
			c.log.DebugContext(ctx, "failed to write the console's counts", "error", err)
		}
	}

	pause.Later(ctx, writeInterval, write)
	write(ctx)
}

// Write adds the tally to the minute of now. If nothing has happened, it does
// not use the database. After an error, the counts stay in memory for the next
// call, unless the database may have them.
func (c *Counts) Write(ctx context.Context, now time.Time) error {
	for name, n := range c.tally.Take() {
		c.unwritten[countKey{now.Truncate(time.Minute).Unix(), name}] += n
	}

	backlog := c.tally.Backlog()
	if isRecorded(backlog, c.recorded) {
		backlog = nil
	}

	if len(c.unwritten) == 0 && backlog == nil {
		return nil
	}

	maps.DeleteFunc(c.unwritten, func(k countKey, _ int64) bool { return k.minute < now.Add(-retention).Unix() })
	shouldPrune := now.Sub(c.prunedAt) > pruneInterval
	hadNoEffect, err := c.send(ctx, c.batch(backlog, shouldPrune, now))
	if !hadNoEffect {
		clear(c.unwritten)
	}

	if err == nil && backlog != nil {
		c.recorded = backlog
	}
	if err == nil && shouldPrune {
		c.prunedAt = now
	}

	return postgres.Wrap(err, "adding counts")
}

// isRecorded reports whether the written backlog still holds: it is the same
// count, no message waits, or the same messages are stuck.
func isRecorded(b, recorded *tally.Backlog) bool {
	if b == nil || recorded == nil || b == recorded {
		return b == recorded
	}

	moved := b.At.Add(-b.Oldest).Sub(recorded.At.Add(-recorded.Oldest)).Abs()
	sameAreStuck := recorded.Oldest >= stuckAge && moved < sameCommitTolerance
	return b.Count == recorded.Count && (b.Count == 0 || sameAreStuck)
}

// batch returns one transaction that waits neither for the disk nor for
// standbys. It needs one round trip, so a process that is paused holds no lock.
// backlog may be nil.
func (c *Counts) batch(backlog *tally.Backlog, shouldPrune bool, now time.Time) *pgx.Batch {
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	batch.Queue(`SET LOCAL synchronous_commit TO off`)

	if keys := slices.Collect(maps.Keys(c.unwritten)); len(keys) > 0 {
		minutes := make([]time.Time, len(keys))
		names := make([]string, len(keys))
		counts := make([]int64, len(keys))
		for i, k := range keys {
			minutes[i] = time.Unix(k.minute, 0)
			names[i] = k.name
			counts[i] = c.unwritten[k]
		}
		batch.Queue(addCounts, stmt.Args{"minutes": minutes, "names": names, "counts": counts})
	}

	if backlog != nil {
		batch.Queue(recordBacklog, stmt.Args{
			"minute":       backlog.At.Truncate(time.Minute),
			"waiting":      backlog.Count,
			"age":          backlog.Oldest,
			"oldest_since": backlog.At.Add(-backlog.Oldest),
		})
	}
	if shouldPrune {
		batch.Queue(prune, now.Add(-retention))
	}

	batch.Queue(`COMMIT`)
	return batch
}

// send runs the batch. hadNoEffect means that it has failed, and certainly had
// no effect.
func (c *Counts) send(ctx context.Context, batch *pgx.Batch) (hadNoEffect bool, err error) {
	timeout := c.db.Timing().CountsTimeout

	acquiring, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := c.db.Pool().Acquire(acquiring)
	if err != nil {
		return true, err
	}
	defer conn.Release()

	sending, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err = conn.SendBatch(sending, batch).Close(); err == nil {
		return false, nil
	}

	c.db.EndTransaction(ctx, conn.Conn())
	_, refused := errors.AsType[*pgconn.PgError](err)
	return refused || pgconn.SafeToRetry(err), err
}
