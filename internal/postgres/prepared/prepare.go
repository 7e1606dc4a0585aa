package prepared

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// prepare writes the row of an attempt, and its entry in txsvc.prepared. It can
// replace an abandoned row that does not fence this half message, but no other
// row. $22 is the time until the expiry, $23 the time until the row is first
// due, and $24 stands for the shard key that the transaction holds (hold_key).
// A unique index lets only one transaction hold a key.
const prepare = `WITH made AS (
		INSERT INTO txsvc.transactions AS t
			(state, delivery, id, kind, shard_key, topic, tag, keys, properties, traceparent,
			broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, body,
			created_at, fingerprint, outbox, ordered, tenant, expires_at)
		VALUES ('prepared', 'none', $1, $2, $3, $4, $5, $6, $7::jsonb, $8, $9, $10, $11, $12,
			$13, $14, $15, $16, $17, $18, $19, $20, $21, clock_timestamp() + $22::interval)
		ON CONFLICT (id) DO UPDATE
		SET (state, delivery, id, kind, shard_key, topic, tag, keys, properties, traceparent,
			broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, body,
			created_at, fingerprint, outbox, ordered, tenant, expires_at, decided_at, abandoned)
		= ('prepared', 'none', $1, $2, $3, $4, $5, $6, $7::jsonb, $8, $9, $10, $11, $12,
			$13, $14, $15, $16, $17, $18, $19, $20, $21, clock_timestamp() + $22::interval, NULL, false)
		WHERE t.abandoned AND NOT ($13 = ANY (coalesce(t.fenced, '{}')))
		RETURNING id, kind, expires_at)
	INSERT INTO txsvc.prepared (id, kind, expires_at, due_at, holds)
	SELECT id, kind, expires_at, least(clock_timestamp() + $23::interval, expires_at), $24::bigint
	FROM made
	RETURNING expires_at`

// Prepare writes the row of an attempt; see txn.Store.
func (s *Decisions) Prepare(ctx context.Context, a *txn.Attempt) txn.Outcome {
	args, err := rows.PreparedArgs(a)
	if err != nil {
		return txn.Outcome{Kind: txn.OutcomeFailed, Err: err}
	}

	external := a.External()
	first := external.ExpiresAfter
	if external.Checked {
		first = external.CheckAfter
	}
	var holds *int64
	if external.HoldsKey {
		holds = new(rows.LineLock(a.Kind.Topic, a.Request.ShardKey))
	}
	args = append(args, external.ExpiresAfter, first, holds)

	t := rows.Of(a, txn.StatePrepared, time.Time{})
	for deadline := time.Now().Add(s.db.Timing().ShardKeyTimeout); ; {
		err = s.db.WriteBatch(ctx, prepareBatch(a, args, &t.ExpiresAt))
		if !isKeyHeld(err) || !s.awaitKey(ctx, *holds, deadline) {
			break
		}
	}

	switch {
	case isKeyHeld(err):
		return txn.Outcome{Kind: txn.OutcomeFailed, Err: &txn.Error{
			Code: txn.CodeOverloaded, RetryAfter: txn.RetryAfter,
			Detail: "an earlier transaction of this topic and shard key is prepared, " +
				"and holds the key until it is decided; nothing was changed",
		}}
	case err == nil:
		t.DecidedAt = time.Time{}
		t.ExpiresAt = t.ExpiresAt.UTC()
		return txn.Outcome{Kind: txn.OutcomePrepared, Transaction: t}
	case errors.Is(err, pgx.ErrNoRows), rows.IsTaken(err):
		return s.takenOutcome(ctx, a)
	case isRefused(err):
		return failedOutcome(err, "the database failed; nothing was changed")
	default:
		return s.settle(ctx, a, err)
	}
}

// prepareBatch returns the round trip that runs prepare with the arguments.
func prepareBatch(a *txn.Attempt, args []any, expiresAt *time.Time) *pgx.Batch {
	batch := &pgx.Batch{}
	if a.MayRepeat {
		batch.Queue(rows.RequireNewID, rows.IDArgs(a.Request.ID)...)
	}
	batch.Queue(prepare, args...).QueryRow(func(row pgx.Row) error { return row.Scan(expiresAt) })

	return batch
}

// isKeyHeld reports whether another prepared transaction holds the shard key.
func isKeyHeld(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == "23505" && e.ConstraintName == "prepared_holds"
}

// keyPollBackoff has the pauses between two checks of a held key. Most participants
// commit within milliseconds.
var keyPollBackoff = pause.Backoff{First: 10 * time.Millisecond, Max: 160 * time.Millisecond}

// awaitKey polls until no prepared transaction holds the shard key. It returns
// false if the key is not free by deadline, or on an error.
func (s *Decisions) awaitKey(ctx context.Context, key int64, deadline time.Time) bool {
	for n := 0; time.Now().Add(keyPollBackoff.After(n)).Before(deadline); n++ {
		if !pause.For(ctx, keyPollBackoff.After(n)) {
			return false
		}

		held := true
		err := s.db.Pool().QueryRow(ctx, `SELECT EXISTS (SELECT FROM txsvc.prepared WHERE holds = $1)`, key).Scan(&held)
		if err != nil || !held {
			return err == nil
		}
	}

	return false
}

// isRefused reports whether the statement certainly wrote nothing: it was not
// sent, or the server has answered with an error.
func isRefused(err error) bool {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.SeverityUnlocalized == "ERROR"
	}
	return pgconn.SafeToRetry(err)
}

func failedOutcome(cause error, detail string) txn.Outcome {
	return txn.Outcome{Kind: txn.OutcomeFailed, Err: txn.DatabaseUnavailable(cause, "%s", detail)}
}

// takenOutcome is the outcome for an id whose row cannot be replaced.
func (s *Decisions) takenOutcome(ctx context.Context, a *txn.Attempt) txn.Outcome {
	t, err := s.rows.Find(ctx, a.Request.ID)
	switch {
	case err != nil:
		return failedOutcome(err, "the database did not answer; nothing was changed")
	case t.Abandoned:
		return failedOutcome(nil, "the request took so long that it was given up; nothing was changed")
	default:
		return txn.Outcome{Kind: txn.OutcomeTaken, Transaction: t}
	}
}

// settle finds the outcome of a Prepare whose write may have succeeded. Like a
// check-back, it reads the row, and writes a fence if there is none.
func (s *Decisions) settle(ctx context.Context, a *txn.Attempt, cause error) txn.Outcome {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.db.Timing().SettleTimeout)
	defer cancel()

	resolution, t, err := s.rows.Decide(ctx, a.Message, a.Half)
	switch {
	case err != nil || resolution == txn.ResolutionUndecided:
		return txn.Outcome{Kind: txn.OutcomeUnknown, Err: cause}
	case t.MessageID == a.Half.UniqKey && !t.Abandoned:
		return txn.Outcome{Kind: txn.OutcomePrepared, Transaction: t}
	case !t.Abandoned:
		return txn.Outcome{Kind: txn.OutcomeTaken, Transaction: t}
	default:
		return failedOutcome(cause, "the connection to the database broke; nothing was changed")
	}
}
