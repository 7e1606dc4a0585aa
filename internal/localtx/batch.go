package localtx

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
)

// A batch is what one connection sends to the server in one round trip: usually
// one local transaction, and several under load. Each of them has its own
// database transaction.
//
// Only the last COMMIT of a batch waits for the disk and the standbys. Both
// receive commits in order, so the reply to the last COMMIT confirms all. Until
// that reply, or the reply to a later write, other sessions may already see the
// earlier transactions, but a crash of the server can still undo them.
type batch []*run

var errUnread = errors.New("an earlier local transaction in the batch ended itself, " +
	"so the remaining replies were not read")

// do runs the batch. The returned error applies to every run without an error
// of its own. For a run that has committed, the error means that the commit may
// not be durable.
func (b batch) do(ctx context.Context) error {
	if b[0].inSteps {
		return b[0].annotateError(b[0].runInSteps(ctx))
	}

	statementLimit := b.statementLimit()
	for rest := b; ; {
		n, err := rest.pipeline(ctx, b, statementLimit)
		if err == nil || len(b) == 1 {
			return b[0].annotateError(err)
		}

		_, reported := errors.AsType[*pgconn.PgError](err)
		switch {
		case errors.Is(err, errEnded), errors.Is(err, errNotCommitted):
			rest[n].err = err
			return errUnread
		case !reported || isUnsent(err): // the error may belong to any of the runs
			return err
		}

		// The server has skipped everything after the failed run.
		rest[n].err = rest[n].annotateError(err)
		rest = rest[n+1:]
		for _, r := range rest {
			r.enter(phaseBegin)
		}

		conn := b[0].conn.Conn()
		b[0].runner.db.EndTransaction(ctx, conn)
		switch {
		case conn.IsClosed():
			return errLost
		case len(rest) == 0:
			return b.confirmCommits(ctx)
		}
	}
}

// annotateError returns err, wrapped in errRules if it reveals that a table has rules
// (CREATE RULE). The transaction is then repeated with its statements one by
// one; see task.Apart. It wraps the error for a missing right in errRole.
func (r *run) annotateError(err error) error {
	switch e, ok := errors.AsType[*pgconn.PgError](err); {
	case ok && r.task.Apart.Learn(e):
		return fmt.Errorf("%w: %w", errRules, err)
	case ok && lacksRight(e) && !r.task.MayChangeRole:
		return fmt.Errorf("%w: %w", errRole, err)
	}
	return err
}

// confirmCommits makes the batch's commits durable with one more write. This is
// needed when the last local transaction has failed, because only its COMMIT
// would have waited for the disk and the standbys.
func (b batch) confirmCommits(ctx context.Context) error {
	for _, r := range b {
		if r.committed {
			err := r.conn.QueryRow(ctx, postgres.Flush).Scan(new(string))
			if err == nil && r.session.TakeUnconfirmed() {
				err = postgres.ErrUnconfirmed
			}

			return err
		}
	}

	return nil
}

// statementLimit returns a time limit for each statement, such that the whole batch
// fits into the timeout of one request. The limit is part of the SQL text;
// finding it by halving leaves only a few different texts to prepare.
func (b batch) statementLimit() time.Duration {
	statements := 0
	for _, r := range b {
		statements += len(r.task.Statements) + 2 // plus one for the key locks and one to write the row
	}

	statementLimit := b[0].runner.timing.BatchTimeout
	for time.Duration(statements)*statementLimit > b[0].attempt.Kind.Timeout {
		statementLimit /= 2
	}

	return statementLimit
}

// endings returns how each run of the batch has ended. err is the result of do.
func (b batch) endings(err error) []ending {
	lost := b[0].conn.Conn().IsClosed()
	endings := make([]ending, len(b))
	for i, r := range b {
		endings[i] = r.endingFor(err, lost)
		if len(b) > 1 && r.mustRepeatAlone(endings[i], err) {
			endings[i] = ending{kind: endRunAlone}
		}
	}

	return endings
}

func (r *run) endingFor(err error, lost bool) ending {
	switch {
	case r.err != nil:
		err = r.err
	case r.committed && err == nil:
		return ending{kind: endCommitted}
	case r.committed:
		return ending{kind: endUnknown, err: err}
	}

	return failure{
		err:     err,
		at:      r.at,
		sent:    r.sent,
		lost:    lost,
		rules:   r.task.Rules,
		request: &r.attempt.Request,
	}.ending()
}

// mustRepeatAlone reports whether a run has to be repeated alone, because the other
// runs of its batch, or their short time limit, may have caused its failure.
// err is the error of the whole batch.
func (r *run) mustRepeatAlone(e ending, err error) bool {
	reported, _ := errors.AsType[*pgconn.PgError](r.err)

	switch {
	case r.committed || e.kind == endUnknown:
		return false
	case r.err == nil && isUnsent(err), reported != nil && sqlstate.Timeout(reported):
		return true
	default:
		return e.kind == endFailed && txn.CodeOf(e.err) != txn.CodeRejected
	}
}

func isUnsent(err error) bool {
	_, unsent := errors.AsType[pgx.ErrPreprocessingBatch](err)
	return unsent
}
