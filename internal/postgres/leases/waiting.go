package leases

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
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

	return counts, postgres.Wrap(err, "counting what waits for brokers")
}

// noteWaiting sets the pending reason of a broker's rows. It skips parked rows,
// and rows that another session has locked.
const noteWaiting = `UPDATE txsvc.transactions SET last_error = $2 WHERE id = ANY (ARRAY(
		SELECT id FROM txsvc.transactions
		WHERE delivery = 'pending' AND broker = $1 AND last_error IS DISTINCT FROM $2 AND lease_until <> 'infinity'
		ORDER BY lease_until LIMIT $3 FOR UPDATE SKIP LOCKED))`

// NoteWaiting sets the pending reason of up to limit rows that wait for the
// broker and do not have this reason yet.
func (s *Leases) NoteWaiting(ctx context.Context, broker, reason string, limit int) error {
	_, err := s.db.ExecShrinking(ctx, noteWaiting, limit, broker, reason)
	return postgres.Wrap(err, "noting why rows of broker %s wait", broker)
}

// dropNotes undoes noteWaiting.
const dropNotes = `UPDATE txsvc.transactions SET last_error = NULL WHERE id = ANY (ARRAY(
		SELECT id FROM txsvc.transactions
		WHERE delivery = 'pending' AND broker = $1 AND last_error = $2 LIMIT $3 FOR UPDATE SKIP LOCKED))`

// DropNotes removes a pending reason from up to limit rows that wait for the
// broker, and returns their number.
func (s *Leases) DropNotes(ctx context.Context, broker, reason string, limit int) (n int64, err error) {
	err = s.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, dropNotes, broker, reason, limit)
		n = tag.RowsAffected()
		return err
	})
	return n, postgres.Wrap(err, "removing old reasons from the rows of broker %s", broker)
}
