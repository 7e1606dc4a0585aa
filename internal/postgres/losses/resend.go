package losses

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/producers"
	"github.com/txsvc/txsvc/internal/txn"
)

// resend makes rows pending that nobody has touched since they were compared. They become rows of the outbox that were never claimed,
// so their next holder sends the bodies in batches, and looks for nothing. A half message that has survived is rolled back at its
// check-back. The oldest row is due first. A row without a body only gets the entry in its history.
const resend = `WITH lost AS MATERIALIZED (SELECT * FROM unnest(@ids::text[], @epochs::bigint[], @bodies::bool[]) AS l (id, epoch, has_body)),
	reopened AS (
		UPDATE txsvc.transactions t
		SET delivery = 'pending', delivered_at = NULL, outbox = true, commit_log_offset = @no_half, queue_offset = @no_half, attempts = 0,
			lease_until = least(t.created_at, now()), lease_epoch = t.lease_epoch + 1, last_error = @reason, resent_at = clock_timestamp(), drops_body = NULL
		FROM lost l WHERE t.id = l.id AND l.has_body AND t.lease_epoch = l.epoch AND t.delivery || '' IN ('delivered', 'tracked')
			AND (t.body IS NOT NULL OR t.drops_body IS NULL)
		RETURNING t.id),
	noted AS (
		INSERT INTO txsvc.history (transaction_id, event, by, detail)
		SELECT id, 'redelivered', nullif(@by, ''), @reason::text FROM reopened
		UNION ALL
		SELECT t.id, 'delivery_failed', nullif(@by, ''), 'the broker has lost the message, and the row has no body any more'
		FROM lost l, LATERAL (SELECT id FROM txsvc.transactions WHERE id = l.id FOR KEY SHARE) AS t WHERE NOT l.has_body
		RETURNING transaction_id),
	trimmed AS (
		DELETE FROM txsvc.history h USING noted WHERE h.transaction_id = noted.transaction_id
			AND h.n <= (SELECT o.n FROM txsvc.history o WHERE o.transaction_id = noted.transaction_id ORDER BY o.n DESC OFFSET 99 LIMIT 1))
	SELECT FROM reopened`

// Resend makes the rows of lost messages pending again, and returns how many it has changed.
func (r *Repairs) Resend(ctx context.Context, rows []txn.Sent, by, reason string) (int64, error) {
	ids, epochs, bodies := make([]string, len(rows)), make([]int64, len(rows)), make([]bool, len(rows))
	for i := range rows {
		ids[i], epochs[i], bodies[i] = rows[i].ID, rows[i].Epoch, rows[i].HasBody
	}
	n, err := r.db.ExecByIndex(ctx, resend, pgx.NamedArgs{"ids": ids, "epochs": epochs, "bodies": bodies, "by": by, "reason": reason, "no_half": txn.NoHalf})
	return n, postgres.Wrap(err, "making the rows of lost messages pending again")
}

const unsent = `SELECT count(*) FROM txsvc.transactions WHERE delivery = 'pending' AND ordered = ANY ('{f,t}') AND outbox = ANY ('{f,t}') AND resent_at >= $1`

// Unsent counts the rows that Resend has changed since a time, and that are still pending.
func (r *Repairs) Unsent(ctx context.Context, since time.Time) (n int64, err error) {
	err = r.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error { return tx.QueryRow(ctx, unsent, since).Scan(&n) })
	return n, postgres.Wrap(err, "counting lost messages that are not sent again yet")
}

// Doubt makes tracked rows pending, so that their messages are looked for when their first leases have ended.
func (r *Repairs) Doubt(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	_, err := r.db.ExecByIndex(ctx, producers.HandOver, ids, r.db.Timing().Lease())
	return postgres.Wrap(err, "handing over rows whose messages may be lost")
}
