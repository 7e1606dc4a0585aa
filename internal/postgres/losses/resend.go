package losses

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
)

// resend makes rows pending that nobody has touched since they were compared.
// They become rows of the outbox that were never claimed, so their next holder
// sends the bodies in batches, and looks for nothing. A half message that has
// survived is rolled back at its check-back. resent_at keeps the order of the
// rows. A row without a body only gets the entry in its history. The UPDATE has
// no join, because it must not skip a row; see "Joins" in package postgres.
//
// A body that was kept stays, because the next holder may belong to a service that
// does not know the kind's keep_body.
const resend = `WITH lost AS MATERIALIZED (
		SELECT * FROM unnest(@ids::text[], @epochs::bigint[], @bodies::bool[])
			WITH ORDINALITY AS l (id, epoch, has_body, n)),
	reopened AS (
		UPDATE txsvc.transactions t
		SET delivery = 'pending', delivered_at = NULL, outbox = true, commit_log_offset = @no_half,
			queue_offset = @no_half, attempts = 0,
			lease_until = least(t.created_at, now()), lease_epoch = t.lease_epoch + 1, last_error = @reason,
			resent_at = statement_timestamp()
				+ ((SELECT jsonb_object_agg(id, n) FROM lost) ->> t.id)::int * interval '1 microsecond',
			drops_body = CASE WHEN t.body IS NOT NULL AND t.drops_body IS NOT TRUE THEN false END
		WHERE t.id = ANY (ARRAY(SELECT id FROM lost WHERE has_body))
			AND t.lease_epoch = ((SELECT jsonb_object_agg(id, epoch) FROM lost) ->> t.id)::bigint
			AND t.delivery || '' IN ('delivered', 'tracked') AND (t.body IS NOT NULL OR t.drops_body IS NULL)
		RETURNING t.id),
	noted AS (
		INSERT INTO txsvc.history (transaction_id, event, by, detail)
		SELECT id, 'redelivered', nullif(@by, ''), @reason::text FROM reopened
		UNION ALL
		SELECT t.id, 'delivery_failed', nullif(@by, ''),
			'the broker has lost the message, and the row has no body any more'
		FROM lost l, LATERAL (SELECT id FROM txsvc.transactions WHERE id = l.id FOR KEY SHARE) AS t WHERE NOT l.has_body)
	SELECT FROM reopened`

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

	n, err := r.db.ExecByIndex(ctx, resend, pgx.NamedArgs{
		"ids":     ids,
		"epochs":  epochs,
		"bodies":  bodies,
		"by":      by,
		"reason":  reason,
		"no_half": txn.NoHalf,
	})
	return n, postgres.Wrap(err, "making the rows of lost messages pending again")
}

const countUnsent = `SELECT count(*) FROM txsvc.transactions
	WHERE delivery = 'pending' AND ordered = ANY ('{f,t}') AND outbox = ANY ('{f,t}') AND resent_at >= $1`

// Unsent counts the rows that Resend has changed since a time, and that are
// still pending.
func (r *Repairs) Unsent(ctx context.Context, since time.Time) (n int64, err error) {
	err = r.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		return tx.QueryRow(ctx, countUnsent, since).Scan(&n)
	})
	return n, postgres.Wrap(err, "counting lost messages that are not sent again yet")
}

// Doubt makes tracked rows pending, so that their messages are looked for when
// their first leases have ended.
func (r *Repairs) Doubt(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}

	_, err := r.db.ExecByIndex(ctx, watermarks.HandOver, ids, r.db.Timing().Lease())
	return postgres.Wrap(err, "handing over rows whose messages may be lost")
}

// resentIDs makes the next holder look for a message that an earlier comparison
// missed, because the present run may have it. That happens when a master
// returns after its slave has stood in for it.
const resentIDs = `WITH resent AS MATERIALIZED (
		SELECT id, resent_at FROM txsvc.transactions
		WHERE delivery = 'pending' AND ordered = ANY ('{f,t}') AND outbox
			AND lease_until < 'infinity' AND broker = $1 AND resent_at IS NOT NULL),
	doubted AS (
		UPDATE txsvc.transactions
		SET attempts = 1
		WHERE id = ANY (ARRAY(SELECT id FROM resent WHERE resent_at < $2)) AND attempts = 0)
	SELECT id FROM resent ORDER BY resent_at`

// ResentIDs returns the broker's pending rows that Resend has changed, in the
// order of their first delivery.
func (r *Repairs) ResentIDs(ctx context.Context, broker string, noticedAt time.Time) ([]string, error) {
	ids, err := collectByIndex(ctx, r.db, pgx.RowTo[string], resentIDs, broker, noticedAt)
	return ids, postgres.Wrap(err, "listing the lost messages of broker %s", broker)
}

// unsettled leaves out the rows that were certainly not sent; see txn.Claim.IsInDoubt.
// It does not read a large backlog to its end, and doubts all queues then.
const unsettled = `WITH pending AS MATERIALIZED (
		SELECT broker, topic, queue_id, decided_at, resent_at IS NOT NULL AS lost,
			(resent_at < $2 OR NOT outbox OR attempts > 0) IS TRUE AS in_doubt
		FROM txsvc.transactions
		WHERE delivery = 'pending' AND ordered = ANY ('{f,t}')
			AND outbox = ANY ('{f,t}') AND lease_until < 'infinity' LIMIT 100000)
	SELECT topic, queue_id, in_doubt, lost FROM pending
	WHERE broker = $1 AND decided_at < $2 AND (in_doubt OR lost)
	UNION
	SELECT topic COLLATE "default", -1, true, false
	FROM txsvc.senders WHERE places IS NOT NULL AND until < $2 + $3::interval
	UNION SELECT '', -1, true, false FROM pending HAVING count(*) = 100000`

// Unsettled returns the queues with pending messages that the broker has lost, or
// that may have been sent to it before a time.
func (r *Repairs) Unsettled(ctx context.Context, broker string, before time.Time) ([]txn.Unsettled, error) {
	found, err := collectByIndex(ctx, r.db, pgx.RowToStructByPos[txn.Unsettled], unsettled, broker, before,
		r.db.Timing().Lease())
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
