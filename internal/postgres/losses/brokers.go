// Package losses has the tables and queries with which the service finds and
// repairs the messages that a broker has lost.
package losses

import (
	"context"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/audit"
	"github.com/txsvc/txsvc/internal/txn"
)

// Repairs has the known brokers, their losses, and the rows of sent messages.
// It is safe for concurrent use.
type Repairs struct {
	db          *postgres.DB
	audit       *audit.Records
	resultKinds []string
}

// New returns the Repairs of a database.
func New(db *postgres.DB, bodies txn.Bodies, log *slog.Logger) *Repairs {
	return &Repairs{db: db, audit: audit.New(db, log), resultKinds: bodies.ResultKinds}
}

// Now returns the database's time.
func (r *Repairs) Now(ctx context.Context) (time.Time, error) {
	now, err := postgres.Value[time.Time](ctx, r.db, `SELECT clock_timestamp()`)
	return now, postgres.Wrap(err, "reading the database's clock")
}

const selectTopics = `SELECT array_agg(name), array_agg(name) FILTER (WHERE no_rewind) FROM txsvc.topics`

// AllTopics returns the topics of all services, and those among them whose consumer
// groups must not be moved.
func (r *Repairs) AllTopics(ctx context.Context) (all, noRewind []string, err error) {
	ctx, cancel := r.db.Bounded(ctx)
	defer cancel()

	err = r.db.Pool().QueryRow(ctx, selectTopics).Scan(&all, &noRewind)
	return all, noRewind, postgres.Wrap(err, "reading the topics of all services")
}

// noticeRun asks for a comparison in three cases. The run is another one, or
// cannot be told from others. No replica has seen it for @unseen, so it may
// have been a slave meanwhile. Or the caller has used another run for longer
// than the other replicas.
//
// A time in the future is from a clock that was set back since, so the true
// time may be up to @skew earlier. The comparison begins at once, so it cannot
// wait for upkeep.Clock.
const noticeRun = `INSERT INTO txsvc.brokers AS b (broker, run, seen_at, known_since)
	VALUES (@broker, @run, clock_timestamp(), clock_timestamp() - @lease::interval)
	ON CONFLICT (broker) DO UPDATE SET run = @run, comparing = true, noticed_at = clock_timestamp(),
		run_changed = b.run <> @run OR @left::interval IS NOT NULL OR b.comparing AND b.run_changed,
		seen_at = CASE WHEN b.run = @run AND b.noticed_at < clock_timestamp() - @left::interval
			THEN least(b.seen_at, greatest(b.noticed_at, b.known_since))
			WHEN b.seen_at BETWEEN clock_timestamp() AND clock_timestamp() + @skew::interval
			THEN b.seen_at - @skew::interval
			ELSE b.seen_at END,
		known_since = CASE WHEN b.known_since > clock_timestamp() THEN b.known_since - @skew::interval
			ELSE b.known_since END
	WHERE b.run <> @run OR @run = '' OR NOT b.comparing AND b.seen_at < clock_timestamp() - @unseen::interval
		OR b.noticed_at < clock_timestamp() - @left::interval`

// NoticeRun stores the run to which this process has connected; see repair.Store.
func (r *Repairs) NoticeRun(
	ctx context.Context, broker, run string, unseen time.Duration, leftOther time.Time,
) (asked bool, err error) {
	args := pgx.NamedArgs{
		"broker": broker,
		"run":    run,
		"unseen": unseen,
		"lease":  r.db.Timing().Lease(),
		"skew":   txn.ClockSkew,
		"left":   nil,
	}
	if !leftOther.IsZero() {
		args["left"] = time.Since(leftOther)
	}

	n, err := r.db.Exec(ctx, noticeRun, args)
	return n > 0, postgres.Wrap(err, "storing the run of broker %s", broker)
}

// seeRun returns the row as it was before. A crash may undo the change, which only
// widens the next comparison. It also replaces a time in the future.
const seeRun = `WITH seen AS (
		UPDATE txsvc.brokers SET seen_at = clock_timestamp() - $3::interval
		WHERE broker = $1 AND run = $2 AND NOT comparing
			AND seen_at NOT BETWEEN clock_timestamp() - $3::interval - interval '1 second' AND clock_timestamp()
		RETURNING set_config('synchronous_commit', 'off', true))
	SELECT broker, run, comparing, greatest(noticed_at, known_since), seen_at, known_since, run_changed
	FROM txsvc.brokers
	WHERE broker = $1`

// SeeRun stores that the run has answered at a time of this process's clock;
// see repair.Store.
func (r *Repairs) SeeRun(ctx context.Context, broker, run string, at time.Time) (txn.KnownBroker, error) {
	found, err := postgres.Collect(ctx, r.db, pgx.RowToStructByPos[txn.KnownBroker], seeRun, broker, run,
		time.Since(at))
	if len(found) == 0 {
		return txn.KnownBroker{}, postgres.Wrap(err, "reading what is known of broker %s", broker)
	}
	return found[0], nil
}

// endComparison leaves a comparison open that was asked for again meanwhile. The
// deliveries before a loss that waits ($3) are left to the operator.
const endComparison = `UPDATE txsvc.brokers
	SET comparing = false, seen_at = noticed_at, known_since = CASE WHEN $3 THEN noticed_at ELSE known_since END
	WHERE broker = $1 AND noticed_at = $2 AND comparing`

// EndComparison lets the broker's messages go on; see repair.Store.
func (r *Repairs) EndComparison(ctx context.Context, l txn.Loss) error {
	_, err := r.db.Exec(ctx, endComparison, l.Broker, l.NoticedAt, l.State == txn.LossWaiting)
	return postgres.Wrap(err, "ending the comparison with broker %s", l.Broker)
}
