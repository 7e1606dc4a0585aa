package rows

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// Decide returns the resolution of a half message, and makes it final. If no
// attempt with the id was decided, Decide first puts a fence on this half
// message. ResolutionUndecided means that the local transaction is still
// running. The row is nil then, and for a copy that needs no fence. Half
// messages of dead processes are only rolled back by this function.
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

	// A copy that somebody has sent again belongs to no attempt. A fence would
	// call the transaction rolled back, although retention may have deleted
	// its committed row.
	if h.Consumed {
		return txn.ResolutionRollback, nil, nil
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
	batch.Queue(fence, fenceArgs(txn.Message{TxID: id}, txn.Half{}))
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

var fence = statements.Get("fence")

func fenceArgs(m txn.Message, h txn.Half) stmt.Args {
	return stmt.Args{
		"id":                m.TxID,
		"kind":              m.Kind,
		"topic":             m.Topic,
		"shard_key":         m.ShardKey,
		"tag":               m.Tag,
		"broker":            m.Queue.Broker,
		"queue_id":          m.Queue.ID,
		"uniq_key":          h.UniqKey,
		"commit_log_offset": h.CommitLogOffset,
		"queue_offset":      h.QueueOffset,
		"now":               Stamp(time.Now()),
	}
}

func (s *Table) putFence(ctx context.Context, m txn.Message, h txn.Half) (*txn.Transaction, error) {
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`) // the fence has to see rows that were committed while it waited
	batch.Queue(fmt.Sprintf(`SET LOCAL lock_timeout = %d`, s.db.Timing().FenceTimeout.Milliseconds()))
	batch.Queue(fence, fenceArgs(m, h))
	batch.Queue(`COMMIT`)
	if err := s.db.WriteBatch(ctx, batch); err != nil {
		return nil, err
	}

	// The row is read after the answer to COMMIT, because it does not change
	// any more from then on.
	return s.read(ctx, m.TxID)
}
