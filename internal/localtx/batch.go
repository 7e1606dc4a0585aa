package localtx

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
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
	switch r := b[0]; {
	case r.inSteps:
		return r.annotateError(r.runInSteps(ctx))
	case len(b) == 1:
		_, err := b.pipeline(ctx, b)
		return r.annotateError(err)
	}

	err := b.sendAll(ctx)
	if b[len(b)-1].committed {
		return err
	}

	return cmp.Or(err, b.replaceLastCommit(ctx))
}

// sendAll sends the runs of a shared batch. After a run has failed, it sends the
// later ones again.
func (b batch) sendAll(ctx context.Context) error {
	for rest := b; len(rest) > 0; {
		n, err := rest.pipeline(ctx, b)
		if err == nil {
			return nil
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
		if conn.IsClosed() {
			return errLost
		}
	}

	return nil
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

// end sets the ending of each run. err is the result of do.
func (b batch) end(err error) {
	lost := b[0].conn.Conn().IsClosed()
	for _, r := range b {
		r.ending = r.endingFor(err, lost)
		if len(b) > 1 && r.mustRepeatAlone(r.ending, err) {
			r.ending = ending{kind: endRunAlone}
		}
	}
}

// endAll gives all runs the same ending.
func (b batch) endAll(e ending) {
	for _, r := range b {
		r.ending = e
	}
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
