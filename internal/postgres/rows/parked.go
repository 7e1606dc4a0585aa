package rows

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/history"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// ParkedLimit is the number at which CountParked stops counting.
	ParkedLimit = 1000
	// unparkEvery is the pause between two searches of Unpark, and unparkLimit the number of rows in one statement.
	unparkEvery = 30 * time.Second
	unparkLimit = 1000
)

// someParked counts up to $1 parked rows.
const someParked = `SELECT count(*) FROM (SELECT FROM txsvc.transactions t WHERE ` + parked + ` LIMIT $1) AS t`

// unpark is redeliver for up to $1 published messages that an earlier release has parked because they had no queue. It counts them.
// This release gives its own parked messages another reason, so it tries none of them twice.
var unpark = `WITH due AS MATERIALIZED (
		SELECT t.id FROM txsvc.transactions t WHERE ` + parked + ` AND ` + unrouted + ` AND t.last_error LIKE 'the selector chooses no queue: %'
		ORDER BY t.created_at + interval '0' LIMIT $1 FOR UPDATE SKIP LOCKED), -- the sum keeps PostgreSQL from walking the index on created_at
	asked AS (
		UPDATE txsvc.transactions t SET ` + dueAgain + ` WHERE t.id = ANY (ARRAY(SELECT id FROM due)) RETURNING t.id)` +
	routedAgain + history.Noting("asked", txn.EventRedelivered, "NULL", "'it was parked without a queue, and now waits for one'") + ` SELECT FROM asked`

// CountParked returns the number of parked messages, up to ParkedLimit. It reads only their rows.
func CountParked(ctx context.Context, db *postgres.DB) (n int, err error) {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()
	if err := db.ByIndex(ctx, func(tx pgx.Tx) error { return tx.QueryRow(ctx, someParked, ParkedLimit).Scan(&n) }); err != nil {
		return 0, fmt.Errorf("counting parked messages: %w", err)
	}
	return n, nil
}

// Unpark lets published messages wait for a queue again that an earlier release has parked because they had none. It repeats that
// until ctx is done, because replicas of that release may still run.
func (s *Table) Unpark(ctx context.Context, log *slog.Logger) {
	for ctx.Err() == nil {
		bounded, cancel := s.db.Bounded(ctx)
		tag, err := s.db.ExecByIndex(bounded, unpark, unparkLimit)
		cancel()
		if err != nil {
			log.DebugContext(ctx, "looking for messages that were parked without a queue; it is tried again", "error", err)
		} else if tag.RowsAffected() > 0 {
			log.InfoContext(ctx, "published messages that were parked without a queue are tried again", "messages", tag.RowsAffected())
		}
		if err != nil || tag.RowsAffected() < unparkLimit {
			pause.For(ctx, unparkEvery)
		}
	}
}
