package losses

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
)

var resend = statements.Get("resend")

// Resend makes the rows of lost messages pending again, and returns how many it
// has changed.
func (r *Repairs) Resend(ctx context.Context, rows []txn.Sent, by, reason string) (resent int64, err error) {
	for len(rows) > 0 && err == nil {
		err = r.db.Shrinking(resend, len(rows), func(size int) error {
			n, err := r.resendPart(ctx, rows[:size], by, reason)
			resent += n
			rows = rows[size:]
			return err
		})
	}

	return resent, err
}

func (r *Repairs) resendPart(ctx context.Context, rows []txn.Sent, by, reason string) (int64, error) {
	ids := make([]string, len(rows))
	epochs := make([]int64, len(rows))
	bodies := make([]bool, len(rows))
	for i := range rows {
		ids[i] = rows[i].ID
		epochs[i] = rows[i].Epoch
		bodies[i] = rows[i].HasBody
	}

	n, err := r.db.ExecByIndex(ctx, resend, stmt.Args{
		"ids":    ids,
		"epochs": epochs,
		"bodies": bodies,
		"by":     by,
		"reason": reason,
	})
	return n, postgres.Wrap(err, "making the rows of lost messages pending again")
}

var countUnsent = stmt.New(`SELECT count(*) FROM txsvc.transactions t
	WHERE delivery = 'pending' AND {in_due_index(t)} AND resent_at >= @since`)

// Unsent counts the rows that Resend has changed since a time, and that are
// still pending.
func (r *Repairs) Unsent(ctx context.Context, since time.Time) (n int64, err error) {
	err = r.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		return tx.QueryRow(ctx, countUnsent, stmt.Args{"since": since}).Scan(&n)
	})
	return n, postgres.Wrap(err, "counting the lost messages that still wait to be resent")
}

// MarkInDoubt makes tracked rows pending, so that their messages are looked for when
// their first leases have ended.
func (r *Repairs) MarkInDoubt(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}

	_, err := r.db.ExecByIndex(ctx, watermarks.HandOver, stmt.Args{"ids": ids, "lease": r.db.Timing().Lease()})
	return postgres.Wrap(err, "handing over rows whose messages may be lost")
}

var resentIDs = statements.Get("resentIDs")

// ResentIDs returns the broker's pending rows that Resend has changed, in the
// order of their first delivery.
func (r *Repairs) ResentIDs(ctx context.Context, broker string, noticedAt time.Time) ([]string, error) {
	ids, err := collectByIndex(ctx, r.db, pgx.RowTo[string], resentIDs,
		stmt.Args{"broker": broker, "noticed_at": noticedAt})
	return ids, postgres.Wrap(err, "listing the lost messages of broker %s", broker)
}

var pendingQueues = statements.Get("pendingQueues")

// PendingQueues returns the queues with pending messages that the broker has lost, or
// that may have been sent to it before a time.
func (r *Repairs) PendingQueues(ctx context.Context, broker string, before time.Time) ([]txn.PendingQueue, error) {
	found, err := collectByIndex(ctx, r.db, pgx.RowToStructByPos[txn.PendingQueue], pendingQueues, stmt.Args{
		"broker": broker,
		"before": before,
		"lease":  r.db.Timing().Lease(),
	})
	return found, postgres.Wrap(err, "looking for unconfirmed messages of broker %s", broker)
}

func collectByIndex[T any](
	ctx context.Context, db *postgres.DB, scan pgx.RowToFunc[T], sql string, args ...any,
) ([]T, error) {
	var all []T
	err := db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) (err error) {
		rows, _ := tx.Query(ctx, sql, args...) // CollectRows returns the error
		all, err = pgx.CollectRows(rows, scan)
		return err
	})

	return all, err
}
