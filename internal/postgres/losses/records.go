package losses

import (
	"context"
	"crypto/rand"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

var recordLoss = statements.Get("recordLoss")

// RecordLoss stores the counts and the unreadable queues of a loss.
func (r *Repairs) RecordLoss(ctx context.Context, l *txn.Loss) error {
	_, err := r.db.Exec(ctx, recordLoss, stmt.Args{
		"broker":       l.Broker,
		"state":        l.State,
		"noticed_at":   l.NoticedAt,
		"first_at":     l.From,
		"last_at":      l.Until,
		"missing":      l.Missing,
		"without_body": l.WithoutBody,
		"empty_store":  l.EmptyStore,
		"seen_at":      l.SeenAt,
		"unreadable":   l.Unreadable,
	})

	return postgres.Wrap(err, "recording a loss of broker %s", l.Broker)
}

var claimLoss = statements.Get("claimLoss")

// ClaimLoss leases a recorded loss. It returns nil if the loss is not due.
func (r *Repairs) ClaimLoss(
	ctx context.Context, broker string, noticedAt time.Time, lease time.Duration,
) (*txn.Loss, error) {
	found, err := postgres.WriteRows(ctx, r.db, scanLoss, claimLoss, stmt.Args{
		"broker":     broker,
		"noticed_at": noticedAt,
		"lease":      lease,
	})
	if len(found) == 0 {
		return nil, postgres.Wrap(err, "claiming a loss of broker %s", broker)
	}

	return &found[0], nil
}

var releaseLoss = statements.Get("releaseLoss")

// ReleaseLoss stores the groups and queues of a claimed loss. The loss is due
// again after the pause.
func (r *Repairs) ReleaseLoss(ctx context.Context, l *txn.Loss, pause time.Duration) error {
	_, err := r.db.Exec(ctx, releaseLoss, stmt.Args{
		"broker":     l.Broker,
		"noticed_at": l.NoticedAt,
		"pause":      pause,
		"groups":     l.Groups,
		"rewound":    l.Rewound,
		"cuts":       l.Truncations,
		"unreadable": l.Unreadable,
	})
	return postgres.Wrap(err, "updating a loss of broker %s", l.Broker)
}

var selectLosses = statements.Get("selectLosses")

// Losses returns the losses of the last 30 days and all that wait, newest first.
func (r *Repairs) Losses(ctx context.Context) ([]txn.Loss, error) {
	found, err := postgres.Collect(ctx, r.db, scanLoss, selectLosses)
	return found, postgres.Wrap(err, "reading the losses of brokers")
}

var selectOpenLosses = statements.Get("selectOpenLosses")

// OpenLosses returns the losses that still need work; see repair.Store.
func (r *Repairs) OpenLosses(ctx context.Context) ([]txn.Loss, error) {
	found, err := postgres.Collect(ctx, r.db, scanLoss, selectOpenLosses)
	return found, postgres.Wrap(err, "reading the open losses of brokers")
}

var selectLossesOf = statements.Get("selectLossesOf")

// LossesOf returns the broker's losses from a time on, and its older losses that
// still have truncations, newest first.
func (r *Repairs) LossesOf(ctx context.Context, broker string, since time.Time) ([]txn.Loss, error) {
	found, err := postgres.Collect(ctx, r.db, scanLoss, selectLossesOf, stmt.Args{"broker": broker, "since": since})
	return found, postgres.Wrap(err, "reading the losses of broker %s", broker)
}

func scanLoss(row pgx.CollectableRow) (txn.Loss, error) {
	l, err := pgx.RowToStructByPos[txn.Loss](row)
	l.NoticedAt = l.NoticedAt.UTC()
	l.From = l.From.UTC()
	l.Until = l.Until.UTC()

	return l, err
}

var endRepairs = statements.Get("endRepairs")

// EndRepairs gives a loss its next state when all its messages are visible again.
func (r *Repairs) EndRepairs(ctx context.Context) error {
	_, err := r.db.ExecByIndex(ctx, endRepairs)
	return postgres.Wrap(err, "ending repairs")
}

const handleLosses = `UPDATE txsvc.losses SET state = 'handled', unreadable = '[]'
	WHERE state IN ('waiting', 'groups_ahead', 'unchecked') AND noticed_at < $1`

// HandleLosses ends the wait of the losses that were noticed before a time.
func (r *Repairs) HandleLosses(ctx context.Context, before time.Time) error {
	_, err := r.db.Exec(ctx, handleLosses, before)
	return postgres.Wrap(err, "marking losses as handled")
}

// AuditRewind runs rewind between the begin and the end of its audit record.
// rewind reports whether the broker has moved the group.
func (r *Repairs) AuditRewind(ctx context.Context, group, reason string, rewind func() bool) error {
	host, _ := os.Hostname() // the record is still useful without it
	id, err := r.audit.Begin(ctx, access.AuditRecord{
		RequestID: rand.Text(),
		Principal: "repair",
		Remote:    host,
		Action:    "rewind consumer group",
		Target:    group,
		Reason:    reason,
		Outcome:   access.OutcomeBegun,
	})
	if err != nil {
		return err
	}

	outcome := access.OutcomeFailed
	if rewind() {
		outcome = access.OutcomeDone
	}

	return r.audit.End(context.WithoutCancel(ctx), id, outcome, 0)
}
