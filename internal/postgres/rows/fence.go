package rows

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
)

// Decide returns the resolution of a half message, and makes it final. If no
// attempt with the id was decided, Decide first puts a fence on this half
// message. ResolutionUndecided means that the local transaction is still
// running; only then is the row nil. Half messages of dead processes are only
// rolled back by this function.
func (s *Table) Decide(ctx context.Context, m txn.Message, h txn.Half) (txn.Resolution, *txn.Transaction, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	t, err := s.read(ctx, m.TxID)
	if err != nil && !errors.Is(err, txn.ErrNotFound) {
		return txn.ResolutionUndecided, nil, err
	}
	if err == nil && !t.Abandoned {
		return t.Resolve(h), t, nil
	}

	if !h.StoredAt.IsZero() {
		if underWay, err := s.producers.UnderWay(ctx, h.UniqKey, h.StoredAt); underWay || err != nil {
			return txn.ResolutionUndecided, nil, err
		}
	}

	t, err = s.putFence(ctx, m, h)
	if isLocked(err) {
		return txn.ResolutionUndecided, nil, nil
	}
	if err != nil {
		return txn.ResolutionUndecided, nil, fmt.Errorf("fencing a half message of transaction %s: %w", m.TxID, err)
	}

	return t.Resolve(h), t, nil
}

// IsHeld reports whether a running transaction has written a row with the id.
// Such a transaction may, for example, wait for a standby at COMMIT.
func (s *Table) IsHeld(ctx context.Context, id string) bool {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	batch.Queue(`SET LOCAL lock_timeout = 50`)
	batch.Queue(fence, id, "", "", "", "", "", "", 0, 0, 0, time.Now())
	batch.Queue(`ROLLBACK`)

	conn, err := s.db.Pool().Acquire(ctx)
	if err != nil {
		return false
	}
	defer conn.Release()

	err = conn.SendBatch(ctx, batch).Close()
	s.db.EndTransaction(context.WithoutCancel(ctx), conn.Conn())

	return isLocked(err)
}

// isLocked reports whether err is a lock timeout, which here means that a
// running transaction has written a row with the id.
func isLocked(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pgErr.Code == "55P03" // lock_not_available
}

// fence prevents the local transaction of a half message from committing. Both
// insert a row with the same primary key, so the first one wins, and the second
// waits for its outcome. Fencing another half message of the id resets
// decided_at of the abandoned row, because retention deletes the row by that
// age.
const fence = `WITH fenced AS (
		INSERT INTO txsvc.transactions (id, kind, state, delivery, abandoned, fenced, shard_key, topic, tag,
			broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, created_at, decided_at)
		VALUES ($1, $2, 'rolled_back', 'none', true, ARRAY[$3::text], $4, $5, $6, $7, $8, '', '', $3, $9, $10, $11, $11)
		ON CONFLICT (id) DO UPDATE SET fenced = array_append(transactions.fenced, $3), decided_at = $11
		WHERE transactions.abandoned AND NOT ($3 = ANY (coalesce(transactions.fenced, '{}')))
		RETURNING id)
	INSERT INTO txsvc.history (transaction_id, event, by, detail)
	SELECT id, 'fenced', NULL, $3
	FROM fenced`

func (s *Table) putFence(ctx context.Context, m txn.Message, h txn.Half) (*txn.Transaction, error) {
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`) // the fence has to see rows that were committed while it waited
	batch.Queue(fmt.Sprintf(`SET LOCAL lock_timeout = %d`, s.db.Timing().FenceTimeout.Milliseconds()))
	batch.Queue(fence, m.TxID, m.Kind, h.UniqKey, m.ShardKey, m.Topic, m.Tag,
		m.Queue.Broker, m.Queue.ID, h.CommitLogOffset, h.QueueOffset, Stamp(time.Now()))
	batch.Queue(`COMMIT`)
	if err := s.db.WriteBatch(ctx, batch); err != nil {
		return nil, err
	}

	// The row is read after the answer to COMMIT, because it does not change
	// any more from then on.
	return s.read(ctx, m.TxID)
}
