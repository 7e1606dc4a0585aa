// Package losses has the tables and queries with which the service finds and repairs the messages that a broker has lost.
package losses

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
)

// Repairs has the known brokers, their losses, and the rows of sent messages. It is safe for concurrent use.
type Repairs struct {
	db          *postgres.DB
	resultKinds []string
}

// New returns the Repairs of a database.
func New(db *postgres.DB, bodies txn.Bodies) *Repairs {
	return &Repairs{db: db, resultKinds: bodies.ResultKinds}
}

// Now returns the database's time.
func (r *Repairs) Now(ctx context.Context) (time.Time, error) {
	now, err := postgres.Value[time.Time](ctx, r.db, `SELECT clock_timestamp()`)
	return now, postgres.Wrap(err, "reading the database's clock")
}

// notice asks for a comparison in three cases. The run is another one, or cannot be told from others. No replica has seen it for
// @unseen, so it may have been a slave meanwhile. Or the caller has used another run for longer than the other replicas.
//
// A time in the future is from a clock that was set back since, so the true time may be up to @skew earlier. The comparison
// begins at once, so it cannot wait for upkeep.Clock.
const notice = `INSERT INTO txsvc.brokers AS b (broker, run, seen_at, known_since)
	VALUES (@broker, @run, clock_timestamp(), clock_timestamp() - @lease::interval)
	ON CONFLICT (broker) DO UPDATE SET run = @run, comparing = true, noticed_at = clock_timestamp(),
		seen_at = CASE WHEN b.run = @run AND b.noticed_at < clock_timestamp() - @left::interval
			THEN least(b.seen_at, greatest(b.noticed_at, b.known_since))
			WHEN b.seen_at BETWEEN clock_timestamp() AND clock_timestamp() + @skew::interval THEN b.seen_at - @skew::interval ELSE b.seen_at END,
		known_since = CASE WHEN b.known_since > clock_timestamp() THEN b.known_since - @skew::interval ELSE b.known_since END
	WHERE b.run <> @run OR @run = '' OR NOT b.comparing AND b.seen_at < clock_timestamp() - @unseen::interval
		OR b.noticed_at < clock_timestamp() - @left::interval`

// NoticeRun stores the run to which this process has connected; see delivery.Losses.
func (r *Repairs) NoticeRun(ctx context.Context, broker, run string, unseen time.Duration, leftOther time.Time) (asked bool, err error) {
	args := pgx.NamedArgs{"broker": broker, "run": run, "unseen": unseen, "lease": r.db.Timing().Lease(), "skew": txn.ClockSkew, "left": nil}
	if !leftOther.IsZero() {
		args["left"] = time.Since(leftOther)
	}
	n, err := r.db.Exec(ctx, notice, args)
	return n > 0, postgres.Wrap(err, "storing the run of broker %s", broker)
}

// see returns the row as it was before. A crash may undo the change, which only widens the next comparison. It also
// replaces a time in the future.
const see = `WITH seen AS (
		UPDATE txsvc.brokers SET seen_at = clock_timestamp() - $3::interval
		WHERE broker = $1 AND run = $2 AND NOT comparing
			AND seen_at NOT BETWEEN clock_timestamp() - $3::interval - interval '1 second' AND clock_timestamp()
		RETURNING set_config('synchronous_commit', 'off', true))
	SELECT broker, run, comparing, greatest(noticed_at, known_since), seen_at, known_since FROM txsvc.brokers WHERE broker = $1`

// SeeRun stores that the run has answered at a time of this process's clock; see delivery.Losses.
func (r *Repairs) SeeRun(ctx context.Context, broker, run string, at time.Time) (txn.KnownBroker, error) {
	found, err := postgres.Collect(ctx, r.db, pgx.RowToStructByPos[txn.KnownBroker], see, broker, run, time.Since(at))
	if len(found) == 0 {
		return txn.KnownBroker{}, postgres.Wrap(err, "reading what is known of broker %s", broker)
	}
	return found[0], nil
}

// compared leaves a comparison open that was asked for again meanwhile. The deliveries before a loss that waits ($3) are left to
// the operator.
const compared = `UPDATE txsvc.brokers SET comparing = false, seen_at = noticed_at, known_since = CASE WHEN $3 THEN noticed_at ELSE known_since END
	WHERE broker = $1 AND noticed_at = $2 AND comparing`

// record adds up the counts if two replicas have repaired the same loss. It also forgets old losses.
const record = `WITH forgotten AS (DELETE FROM txsvc.losses WHERE noticed_at < now() - interval '30 days' AND state <> 'waiting')
	INSERT INTO txsvc.losses AS l (broker, state, noticed_at, first_at, last_at, missing, without_body, empty_store, groups)
	VALUES ($1, $2, $3, $4, $5, $6, $7, $8, coalesce($9::jsonb, '[]'))
	ON CONFLICT (broker, noticed_at) DO UPDATE SET state = excluded.state, missing = l.missing + excluded.missing - excluded.without_body,
		first_at = least(l.first_at, excluded.first_at), last_at = greatest(l.last_at, excluded.last_at)
	WHERE excluded.state = 'repairing'`

// EndComparison stores the result of a comparison, and lets ordered messages go on; see delivery.Losses.
func (r *Repairs) EndComparison(ctx context.Context, l txn.Loss) error {
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	if l.Missing > 0 {
		batch.Queue(record, l.Broker, l.State, l.NoticedAt, l.From, l.Until, l.Missing, l.WithoutBody, l.EmptyStore, l.Groups)
	}
	batch.Queue(compared, l.Broker, l.NoticedAt, l.State == txn.LossWaiting)
	batch.Queue(`COMMIT`)
	return postgres.Wrap(r.db.WriteBatch(ctx, batch), "storing the comparison with broker %s", l.Broker)
}

// repaired does not wait for parked messages, because other alerts report those.
const repaired = `UPDATE txsvc.losses l SET state = 'repaired' WHERE state = 'repairing' AND NOT EXISTS (SELECT FROM txsvc.transactions t
	WHERE t.delivery = 'pending' AND t.ordered = ANY ('{f,t}') AND t.outbox = ANY ('{f,t}') AND t.lease_until < 'infinity'
		AND t.broker = l.broker AND t.resent_at >= l.noticed_at)`

const recorded = `SELECT broker, state, noticed_at, first_at, last_at, missing, without_body, empty_store, groups FROM txsvc.losses
	WHERE state = 'waiting' OR noticed_at > now() - interval '30 days' ORDER BY noticed_at DESC, broker LIMIT 1000`

// Losses returns the losses of the last 30 days and all that wait, newest first.
func (r *Repairs) Losses(ctx context.Context) ([]txn.Loss, error) {
	found, err := postgres.Collect(ctx, r.db, pgx.RowToStructByPos[txn.Loss], recorded)
	for i := range found {
		l := &found[i]
		l.NoticedAt, l.From, l.Until = l.NoticedAt.UTC(), l.From.UTC(), l.Until.UTC()
	}
	return found, postgres.Wrap(err, "reading the losses of brokers")
}

// EndRepairs marks the losses as repaired whose messages are all visible again.
func (r *Repairs) EndRepairs(ctx context.Context) error {
	_, err := r.db.ExecByIndex(ctx, repaired)
	return postgres.Wrap(err, "ending repairs")
}

// HandleLosses ends the wait of the losses that were noticed before a time.
func (r *Repairs) HandleLosses(ctx context.Context, before time.Time) error {
	_, err := r.db.Exec(ctx, `UPDATE txsvc.losses SET state = 'handled' WHERE state = 'waiting' AND noticed_at < $1`, before)
	return postgres.Wrap(err, "ending the wait of losses")
}
