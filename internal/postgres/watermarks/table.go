package watermarks

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

// table is the Database in PostgreSQL.
type table struct{ db *postgres.DB }

// The most rows that one statement hands over or adopts.
const (
	handOverLimit = 5000
	adoptLimit    = 1000
)

var errNotCommitted = errors.New("the transaction had failed, so COMMIT rolled it back")

var (
	register = statements.Get("register")
	flush    = statements.Get("flush")
)

// HandOver is the statement that makes the tracked rows @ids explicitly pending.
// @lease is the length of a lease.
var HandOver = statements.Get("HandOver")

const logVisible = `INSERT INTO txsvc.visible (producer, before, times)
	VALUES ($1, $2, $3)
	ON CONFLICT (producer, before) DO NOTHING`

// logLate gives each former exception an entry of its own.
var logLate = stmt.New(`INSERT INTO txsvc.visible (producer, before, times)
	SELECT @prefix || '+', began, times FROM unnest(@began::timestamptz[], @times::bytea[]) AS l (began, times)
	ON CONFLICT (producer, before) DO NOTHING`)

// Write implements Database.
func (t table) Write(ctx context.Context, prefix string, w Watermark) error {
	batch := &pgx.Batch{}
	// At higher levels, concurrent flushes would have serialization failures.
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	if !w.Durable {
		batch.Queue(`SET LOCAL synchronous_commit TO off`)
	}

	if len(w.HandOver) > 0 {
		batch.Queue(HandOver, stmt.Args{"ids": w.HandOver, "lease": t.db.Timing().Lease()})
	}

	statement := register
	args := stmt.Args{
		"prefix":         prefix,
		"visible_before": w.VisibleBefore,
		"ended_before":   w.EndedBefore,
		"passed_before":  w.PassedBefore,
		"ceiling":        w.Ceiling,
		"exceptions":     w.Exceptions,
	}
	if len(w.After) > 0 {
		statement = flush
		args["earlier_ceilings"] = w.After
	}

	lost := false
	batch.Queue(statement, args).Exec(func(tag pgconn.CommandTag) error {
		lost = tag.RowsAffected() == 0
		return nil
	})

	if len(w.Times) > 0 {
		batch.Queue(logVisible, prefix, w.PassedBefore, w.Times)
	}
	if len(w.Late) > 0 {
		began := make([]time.Time, len(w.Late))
		times := make([][]byte, len(w.Late))
		for i, l := range w.Late {
			began[i] = l.CreatedAt
			times[i] = appendTimes(nil, 0, micros(l.CreatedAt), micros(l.VisibleAt))
		}
		batch.Queue(logLate, stmt.Args{"prefix": prefix, "began": began, "times": times})
	}

	batch.Queue(`COMMIT`).Exec(func(tag pgconn.CommandTag) error {
		if tag.String() != "COMMIT" {
			return errNotCommitted
		}
		return nil
	})

	if err := t.db.WriteBatch(ctx, batch); err != nil {
		return fmt.Errorf("writing a watermark: %w", err)
	}
	if lost {
		return ErrLost
	}

	return nil
}

// Last implements Database.
func (t table) Last(ctx context.Context, prefix string) (at time.Time, err error) {
	visibleBefore, err := postgres.Value[time.Time](ctx, t.db,
		`SELECT visible_before FROM txsvc.producers WHERE prefix = $1`, prefix)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return time.Time{}, nil
	case err != nil:
		return time.Time{}, fmt.Errorf("reading the last watermark: %w", err)
	}
	return visibleBefore.UTC(), nil
}

var handOverSince = statements.Get("handOverSince")

// HandOverSince implements Database.
func (t table) HandOverSince(ctx context.Context, prefix string, from, to time.Time) (int64, error) {
	n, err := t.db.ExecShrinking(ctx, handOverSince, stmt.Args{
		"prefix": prefix,
		"from":   from,
		"to":     to,
		"lease":  t.db.Timing().Lease(),
		"limit":  handOverLimit,
	})
	return n, postgres.Wrap(err, "handing over the rows since the last watermark")
}

var forget = statements.Get("forget")

// Forget implements Database.
func (t table) Forget(ctx context.Context, prefix string) error {
	_, err := t.db.ExecUnconfirmed(ctx, forget, stmt.Args{"own_prefix": prefix, "retention": producerRetention})
	return postgres.Wrap(err, "forgetting dead processes")
}

var ownHalf = stmt.New(`SELECT EXISTS (SELECT FROM txsvc.producers WHERE prefix = @prefix)
	OR EXISTS (SELECT FROM txsvc.transactions WHERE id = @id AND (uniq_key = @uniq_key OR @uniq_key = ANY (fenced)))
	OR EXISTS (SELECT FROM txsvc.topics WHERE upper(encode(origin, 'hex')) = left(@uniq_key, 12))`)

// OwnHalf implements Database.
func (t table) OwnHalf(ctx context.Context, prefix, id, uniqKey string) (bool, error) {
	own, err := postgres.Value[bool](ctx, t.db, ownHalf, stmt.Args{"prefix": prefix, "id": id, "uniq_key": uniqKey})
	return own, postgres.Wrap(err, "looking for the process of a half message")
}

// underWay returns whether a living process may still work on an attempt that
// began at the given time or before.
var underWay = stmt.New(`SELECT EXISTS (SELECT FROM txsvc.producers
	WHERE prefix = @prefix AND ended_before <= @began_by AND seen_at > clock_timestamp() - @lease::interval)`)

// UnderWay implements Database.
func (t table) UnderWay(ctx context.Context, prefix string, by time.Time) (bool, error) {
	is, err := postgres.Value[bool](ctx, t.db, underWay, stmt.Args{
		"prefix":   prefix,
		"began_by": by,
		"lease":    t.db.Timing().Lease(),
	})
	return is, postgres.Wrap(err, "looking for the process of a half message")
}

// selectSilent finds processes that have written no watermark for the length of a
// lease ($1), and may have left rows to adopt.
const selectSilent = `SELECT prefix FROM txsvc.producers
	WHERE visible_before < ceiling AND seen_at < clock_timestamp() - $1::interval`

// Silent implements Database.
func (t table) Silent(ctx context.Context) ([]string, error) {
	gone, err := postgres.Collect(ctx, t.db, pgx.RowTo[string], selectSilent, t.db.Timing().Lease())
	return gone, postgres.Wrap(err, "looking for dead processes")
}

// selectLeftovers returns what a process may have left: the rows from the
// watermark to the ceiling, and its exceptions. It is a separate query, because
// PostgreSQL assumes a third of the table for a range whose bounds it does not
// know.
const selectLeftovers = `SELECT passed_before, ceiling, exceptions
	FROM txsvc.producers
	WHERE prefix = $1 AND visible_before < ceiling`

var (
	adoptRange      = statements.Get("adoptRange")
	adoptExceptions = statements.Get("adoptExceptions")
)

// Adopt implements Database.
func (t table) Adopt(ctx context.Context, prefix string) (int64, error) {
	ctx, cancel := t.db.Bounded(ctx)
	defer cancel()

	var passed, ceiling time.Time
	var exceptions []time.Time
	err := t.db.Pool().QueryRow(ctx, selectLeftovers, prefix).Scan(&passed, &ceiling, &exceptions)
	if errors.Is(err, pgx.ErrNoRows) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("reading the watermark of a dead process: %w", err)
	}

	adopted := int64(0)
	if len(exceptions) > 0 {
		adopted, err = t.db.ExecByIndex(ctx, adoptExceptions, stmt.Args{
			"prefix":     prefix,
			"exceptions": exceptions,
			"lease":      t.db.Timing().Lease(),
			"limit":      adoptLimit,
		})
		if err != nil {
			return 0, fmt.Errorf("adopting the exceptions of a dead process: %w", err)
		}
	}

	n, err := t.db.ExecShrinking(ctx, adoptRange, stmt.Args{
		"prefix": prefix,
		"from":   passed,
		"to":     ceiling,
		"lease":  t.db.Timing().Lease(),
		"limit":  adoptLimit,
	})
	return adopted + n, postgres.Wrap(err, "adopting the rows of a dead process")
}
