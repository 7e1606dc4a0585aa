package leases

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

const countWaiting = `SELECT broker, count(*) FROM txsvc.pending_since($1, parked => false)
	GROUP BY broker`

// Waiting counts the committed messages that wait for each broker, except
// parked ones.
func (s *Leases) Waiting(ctx context.Context) (map[string]int64, error) {
	type count struct {
		Broker string
		Rows   int64
	}
	found, err := postgres.CollectFixed(ctx, s.db, pgx.RowToStructByPos[count], countWaiting, s.db.Floors().Rows.OfLeases())

	counts := make(map[string]int64, len(found))
	for _, c := range found {
		counts[c.Broker] = c.Rows
	}

	return counts, postgres.Wrap(err, "counting the messages that wait for brokers")
}

// setPendingReason sets the pending reason of a broker's rows. It skips parked rows,
// and rows that another session has locked.
var setPendingReason = stmt.New(`UPDATE txsvc.transactions SET last_error = @reason WHERE id = ANY (ARRAY(
	SELECT id FROM txsvc.transactions
	WHERE delivery = 'pending' AND lease_until <> {parked_lease} AND broker = @broker
		AND last_error IS DISTINCT FROM @reason
	ORDER BY lease_until LIMIT @limit FOR UPDATE SKIP LOCKED))`)

// SetPendingReason sets the pending reason of up to limit rows that wait for the
// broker and do not have this reason yet.
func (s *Leases) SetPendingReason(ctx context.Context, broker, reason string, limit int) error {
	_, err := s.db.ExecShrinking(ctx, setPendingReason, stmt.Args{"broker": broker, "reason": reason, "limit": limit})
	return postgres.Wrap(err, "storing the pending reason of the rows of broker %s", broker)
}

// clearPendingReason undoes setPendingReason.
var clearPendingReason = stmt.New(`UPDATE txsvc.transactions SET last_error = NULL WHERE id = ANY (ARRAY(
	SELECT id FROM txsvc.transactions
	WHERE delivery = 'pending' AND broker = @broker AND last_error = @reason
	LIMIT @limit FOR UPDATE SKIP LOCKED))`)

// ClearPendingReason removes a pending reason from up to limit rows that wait for the
// broker, and returns their number.
func (s *Leases) ClearPendingReason(ctx context.Context, broker, reason string, limit int) (n int64, err error) {
	err = s.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, clearPendingReason, stmt.Args{"broker": broker, "reason": reason, "limit": limit})
		n = tag.RowsAffected()
		return err
	})
	return n, postgres.Wrap(err, "removing old reasons from the rows of broker %s", broker)
}
