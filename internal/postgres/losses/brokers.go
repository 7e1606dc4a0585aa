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
	"github.com/txsvc/txsvc/internal/postgres/stmt"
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

var recordIncarnation = statements.Get("recordIncarnation")

// RecordIncarnation stores the incarnation to which this process has connected;
// see repair.Store.
func (r *Repairs) RecordIncarnation(
	ctx context.Context, broker, incarnation string, unseen time.Duration, leftOther time.Time,
) (asked bool, err error) {
	args := stmt.Args{
		"broker":      broker,
		"incarnation": incarnation,
		"unseen":      unseen,
		"lease":       r.db.Timing().Lease(),
		"skew":        txn.ClockSkew,
		"left":        nil,
	}
	if !leftOther.IsZero() {
		args["left"] = time.Since(leftOther)
	}

	n, err := r.db.Exec(ctx, recordIncarnation, args)
	return n > 0, postgres.Wrap(err, "storing the incarnation of broker %s", broker)
}

var touchIncarnation = statements.Get("touchIncarnation")

// TouchIncarnation stores that the incarnation has answered at a time of this
// process's clock; see repair.Store.
func (r *Repairs) TouchIncarnation(
	ctx context.Context, broker, incarnation string, at time.Time,
) (txn.KnownBroker, error) {
	found, err := postgres.Collect(ctx, r.db, pgx.RowToStructByPos[txn.KnownBroker], touchIncarnation, stmt.Args{
		"broker":      broker,
		"incarnation": incarnation,
		"age":         time.Since(at),
	})
	if len(found) == 0 {
		return txn.KnownBroker{}, postgres.Wrap(err, "reading the stored incarnation of broker %s", broker)
	}
	return found[0], nil
}

// endComparison leaves a comparison open that was asked for again meanwhile. The
// deliveries before a loss that waits are left to the operator.
var endComparison = stmt.New(`UPDATE txsvc.brokers
	SET comparing = false, seen_at = noticed_at,
		known_since = CASE WHEN @loss_waits THEN noticed_at ELSE known_since END
	WHERE broker = @broker AND noticed_at = @noticed_at AND comparing`)

// EndComparison lets the broker's messages go on; see repair.Store.
func (r *Repairs) EndComparison(ctx context.Context, l txn.Loss) error {
	_, err := r.db.Exec(ctx, endComparison, stmt.Args{
		"broker":     l.Broker,
		"noticed_at": l.NoticedAt,
		"loss_waits": l.State == txn.LossWaiting,
	})
	return postgres.Wrap(err, "ending the comparison with broker %s", l.Broker)
}
