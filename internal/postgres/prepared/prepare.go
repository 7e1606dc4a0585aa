package prepared

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Prepare writes the row of an attempt; see txn.Store.
func (s *Decisions) Prepare(ctx context.Context, a *txn.Attempt) txn.Outcome {
	args, err := rows.AttemptArgs(a)
	if err != nil {
		return txn.Outcome{Kind: txn.OutcomeFailed, Err: err}
	}

	external := a.External()
	args["due_after"] = external.FirstDue()
	args["expiry_rule"] = string(external.ExpiryRule())

	var expiresAfter *time.Duration
	if external.ExpiresAfter > 0 {
		expiresAfter = &external.ExpiresAfter
	}
	args["expires_after"] = expiresAfter

	var holds *int64
	if external.HoldsKey {
		holds = new(heldKey(a.Kind.Topic, a.Request.ShardKey))
	}
	args["holds"] = holds

	var expiresAt pgtype.Timestamptz
	for deadline := time.Now().Add(s.db.Timing().ShardKeyTimeout); ; {
		err = s.db.WriteBatch(ctx, s.prepareBatch(a, args, &expiresAt))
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
		t := rows.Of(a, txn.StatePrepared, time.Time{})
		t.DecidedAt = time.Time{}
		t.ExpiresAt = expiresAt.Time.UTC()
		return txn.Outcome{Kind: txn.OutcomePrepared, Transaction: t}
	case errors.Is(err, pgx.ErrNoRows), rows.IsTaken(err):
		return s.takenOutcome(ctx, a)
	case isRefused(err):
		return failedOutcome(err, "the database failed; nothing was changed")
	default:
		return s.resolveUnknown(ctx, a, err)
	}
}

// prepareBatch returns the round trip that runs prepare with the arguments.
func (s *Decisions) prepareBatch(a *txn.Attempt, args stmt.Args, expiresAt *pgtype.Timestamptz) *pgx.Batch {
	batch := &pgx.Batch{}
	if a.MayRepeat {
		check, checkArgs := rows.RequireNewID(a.Request.ID, s.db.Pool().IsPooled())
		batch.Queue(check, checkArgs...)
	}
	batch.Queue(prepare, args).QueryRow(func(row pgx.Row) error { return row.Scan(expiresAt) })

	return batch
}

// heldKey returns the number that stands for a shard key in the column holds. Stored
// rows have this number, so it must not change.
func heldKey(topic, shardKey string) int64 {
	h := fnv.New64a()
	_, _ = h.Write(append(binary.AppendUvarint(nil, uint64(len(topic))), topic+shardKey...)) // it never fails

	return int64(h.Sum64())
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

// resolveUnknown finds the outcome of a Prepare whose write may have succeeded. Like a
// check-back, it reads the row, and writes a fence if there is none.
func (s *Decisions) resolveUnknown(ctx context.Context, a *txn.Attempt, cause error) txn.Outcome {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.db.Timing().OutcomeTimeout)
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
