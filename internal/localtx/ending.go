package localtx

import (
	"errors"
	"io"
	"net"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/txn"
)

// ending is how one run of a local transaction ended.
type ending struct {
	err       error          // with endFailed: the answer to the client; otherwise the cause
	rejection *txn.Rejection // with endRejected
	kind      endKind

	// checkOtherAttempt is set, with endFailed, if the Runner has to look for
	// the row of another attempt with the same id. The row is written last, so
	// this attempt can fail on the other attempt's changes before it notices
	// that the id is taken.
	checkOtherAttempt bool
	// timedOutInBody is set, with endFailed, if a statement took too long,
	// perhaps because it waited for another attempt with the same id.
	timedOutInBody bool
}

type endKind uint8

const (
	endCommitted endKind = iota
	endUnknown           // the COMMIT may have succeeded
	endWaiting           // COMMIT is still running, perhaps for a long time
	endTaken             // nothing was changed: the id has a row that cannot be replaced
	endRunAlone          // nothing was changed: the transaction ran in a batch and has to run alone
	endRetry             // nothing was changed: another run may succeed
	endRejected          // nothing was changed: a business rule refused
	endFailed            // nothing was changed
)

// phase says how far a run has come.
type phase uint8

const (
	phaseBegin   phase = iota // BEGIN, and its settings
	phaseKeyLock              // the locks on its ordered keys
	phaseBody                 // the statements of the kind; the last one may also write the row
	phaseRow                  // its row, and other statements before COMMIT
	phaseFurther              // its further messages
	phaseCommit               // COMMIT itself
	phaseEnded                // the program itself has ended the transaction
)

// failure is how a run failed.
type failure struct {
	err  error
	at   phase // the phase whose reply was the error
	sent phase // the last phase that was sent; in a pipeline, it is ahead of at
	lost bool  // the connection broke

	rules   sqlstate.Rules // the kind's own answers to SQLSTATEs
	request *txn.Request   // nil if no statement has run
}

// Errors that this package itself makes to end a run.
var (
	errFenced       = errors.New("the id's row cannot be replaced") // the row is decided, or fences this half message
	errNotCommitted = errors.New("COMMIT of a failed transaction")  // the server answered COMMIT with ROLLBACK
	errOverdue      = errors.New("gave up waiting for the server")
	errEnded        = errors.New("the handler ended the transaction, which only the service may do")
	errRowsOpen     = errors.New("the handler left rows open")
	errLost         = errors.New("the connection to the database broke")
	errRules        = errors.New("the statements run one by one from now on: a table that they change has rules")
	errAborted      = errors.New("the handler ignored a PostgreSQL error that had aborted the transaction")
)

// ending classifies a failed run, and picks the answer to the client. All
// failed runs go through this function.
func (f failure) ending() ending {
	e := f.classify()
	e.checkOtherAttempt = e.kind == endFailed && f.at >= phaseBody && !f.lost

	if reported, ok := errors.AsType[*pgconn.PgError](f.err); ok && len(f.rules.Fields) > 0 {
		e.addFields(f.rules.Blame(reported, f.request))
	}

	return e
}

// addFields adds the fields that have caused a refusal to its answer. A stored
// refusal has only a message, which names the first.
func (e *ending) addFields(fields []txn.FieldError) {
	if len(fields) == 0 {
		return
	}

	first := fields[0].Pointer + ": " + fields[0].Message + "; "
	if answer, ok := errors.AsType[*txn.Error](e.err); ok && answer.Code == txn.CodeRejected {
		answer.Fields = fields
		answer.Detail = first + answer.Detail
	} else if e.kind == endRejected {
		e.rejection.Message = first + e.rejection.Message
	}
}

func (f failure) classify() ending {
	e, reported := errors.AsType[*pgconn.PgError](f.err)
	rejection, rejects := errors.AsType[*txn.Rejection](f.err)
	own, isOwn := errors.AsType[*txn.Error](f.err)
	business := f.at != phaseRow && f.at != phaseFurther // a business rule cannot be about the service's own rows

	switch {
	case f.mayHaveCommitted(e):
		return ending{kind: endUnknown, err: f.err}
	case isPanic(f.err):
		return ending{kind: endFailed, err: panicked(f.err)}
	case rejects && mayRefuse(rejection, e):
		return refused(rejection)
	case isOwn:
		return ending{kind: endFailed, err: own}
	case errors.Is(f.err, errFenced):
		return ending{kind: endTaken, err: f.err}
	case errors.Is(f.err, errRules), errors.Is(f.err, errRole):
		return ending{kind: endRetry, err: f.err}
	case !reported && errors.Is(f.err, errOverdue):
		return ending{kind: endFailed, err: f.timedOut()}
	case !reported:
		return ending{kind: endFailed, err: f.internalError(nil)}
	case rows.IsTaken(e):
		return ending{kind: endTaken, err: errFenced}
	case sqlstate.ForbiddenTopic(e) != "":
		return ending{
			kind: endFailed,
			err:  txn.Errorf(txn.CodeForbidden, "%s; nothing was changed", sqlstate.ForbiddenTopic(e)),
		}
	case f.rules.Again(e):
		return ending{kind: endRetry, err: f.err}
	case f.at == phaseFurther && sqlstate.KeyRefused(e):
		return refused(&txn.Rejection{Message: detailKeyType, SQLState: e.Code})
	case f.at == phaseFurther && sqlstate.MessageIDTaken(e):
		return refused(&txn.Rejection{Message: detailMessageID, SQLState: e.Code})
	case business && mayRefuse(f.rules.Refusal(e), e):
		return refused(f.rules.Refusal(e))
	case business && f.rules.Fails(e):
		return ending{kind: endFailed, err: f.internalError(e)}
	case sqlstate.Undeclared(e):
		return ending{kind: endFailed, err: unavailable(f.err, detailUndeclared)}
	case sqlstate.Timeout(e):
		return ending{kind: endFailed, err: f.timedOut(), timedOutInBody: f.at == phaseBody}
	case sqlstate.Misfit(e) && (business || sqlstate.Unstorable(e)):
		return ending{kind: endFailed, err: sqlstate.MisfitError(e)}
	default:
		return ending{kind: endFailed, err: f.internalError(e)}
	}
}

// mayRefuse reports whether there is a refusal, and it may be the answer to a
// run in which PostgreSQL has reported e, or nil. An error of the service
// itself is never stored, because the same request has to succeed when the
// service works again.
func mayRefuse(r *txn.Rejection, e *pgconn.PgError) bool {
	if r == nil {
		return false
	}
	if r.NotNow || e == nil {
		return true
	}

	return !sqlstate.OfService(e) && !postgres.TablesMissing(e)
}

// refused returns the ending of a run that a business rule refused. A NotNow
// refusal counts as a failure, so it is not stored.
func refused(r *txn.Rejection) ending {
	if r.NotNow {
		return ending{kind: endFailed, err: txn.Refused(r, nil)}
	}
	return ending{kind: endRejected, rejection: r}
}

func isPanic(err error) bool {
	_, ok := errors.AsType[*txn.Panic](err)
	return ok
}

func panicked(err error) *txn.Error {
	return &txn.Error{Code: txn.CodeInternal, Detail: detailFailed, Cause: err}
}

// mayHaveCommitted reports whether the COMMIT may have succeeded. An error that
// PostgreSQL reports for an earlier statement rules that out, because the
// server then skips the rest of the round trip, including COMMIT.
func (f failure) mayHaveCommitted(e *pgconn.PgError) bool {
	_, unsent := errors.AsType[pgx.ErrPreprocessingBatch](f.err)

	switch {
	case f.at == phaseEnded, errors.Is(f.err, postgres.ErrUnconfirmed):
		return true
	case e != nil:
		return f.at == phaseCommit && !sqlstate.CommitFailed(e)
	default:
		return f.sent == phaseCommit && !unsent && !pgconn.SafeToRetry(f.err) && !errors.Is(f.err, errNotCommitted)
	}
}

const (
	detailNoAnswer = "the database did not answer; nothing was changed"
	detailAllInUse = "all connections for local transactions were in use for longer than the kind's timeout; " +
		"nothing was changed"
	detailDatabaseFailed = "the database failed; nothing was changed"
	detailLost           = "the connection to the database broke; nothing was changed"
	detailFailed         = "the local transaction failed; nothing was changed"
	detailEnded          = "the handler ended the transaction, which only the service may do; " +
		"any changes that the handler committed will have no message"
	detailKeyLocked = "an earlier transaction of this topic and shard key takes longer than the kind's timeout; " +
		"nothing was changed"
	detailPooled = "ordered kinds at an isolation level above read committed need a direct connection " +
		"to the database, not a connection pooler; nothing was changed"
	detailTimeout   = "the local transaction took longer than its timeout; nothing was changed"
	detailLocked    = "the local transaction did not get a lock in time; nothing was changed"
	detailRunning   = "a request with the same id is still running"
	detailGivenUp   = "the transaction took so long that it was given up; nothing was changed"
	detailNotSerial = "the local transaction kept failing, as it may when others change the same rows; " +
		"nothing was changed"
	detailUndeclared = "the transaction publishes to a topic that is not declared yet; " +
		"add the topic to a service's configuration; nothing was changed"
	detailMessageID = "the id of a further message belongs to another message or transaction already"
	detailKeyType   = "the shard key of a further message is not a number of its topic's key_type"
	detailNotStored = "the local transaction rejected the request, but the database failed to store the rejection; " +
		"nothing was changed"
)

func unavailable(cause error, detail string) *txn.Error {
	return txn.DatabaseUnavailable(cause, "%s", detail)
}

// noAnswer returns the client's error for a database that did not answer. If
// cause has a more precise reason, the client gets that reason.
func noAnswer(cause error) *txn.Error {
	if answer, ok := errors.AsType[*txn.Error](cause); ok && answer.Code == txn.CodeDatabaseUnavailable {
		return unavailable(cause, answer.Detail+"; nothing was changed")
	}

	return unavailable(cause, detailNoAnswer)
}

func (f failure) timedOut() *txn.Error {
	switch f.at {
	case phaseKeyLock:
		return &txn.Error{Code: txn.CodeOverloaded, Detail: detailKeyLocked, RetryAfter: txn.RetryAfter, Cause: f.err}
	case phaseRow:
		if errors.Is(f.err, errOverdue) {
			return unavailable(f.err, detailTimeout)
		}
		return txn.IDBusy(f.err, detailRunning)
	default:
		if e, ok := errors.AsType[*pgconn.PgError](f.err); ok && e.Code == "55P03" {
			return unavailable(f.err, detailLocked)
		}
		return unavailable(f.err, detailTimeout)
	}
}

// internalError is the answer to an unexpected error that is not the client's
// fault. e is PostgreSQL's error, if it reported one.
func (f failure) internalError(e *pgconn.PgError) *txn.Error {
	switch {
	case e != nil && postgres.TablesMissing(e):
		return unavailable(f.err, postgres.ErrNoTables.Error()+"; nothing was changed")
	case e != nil && sessions.IsReadOnly(e):
		return unavailable(f.err, sessions.ErrReadOnly.Error()+"; nothing was changed")
	case e != nil && sqlstate.Outage(e), e == nil && f.lost && !unencodable(f.err):
		return unavailable(f.err, detailDatabaseFailed)
	case e != nil:
		// The text of f.err may quote a value, so the cause is the redacted e.
		return &txn.Error{Code: txn.CodeInternal, Detail: detailFailed, Cause: sqlstate.Redacted(e)}
	default:
		return &txn.Error{Code: txn.CodeInternal, Detail: detailFailed, Cause: f.err}
	}
}

// unencodable reports whether an argument does not have the type of its
// parameter. pgx closes the connection in this case.
func unencodable(err error) bool {
	_, unsent := errors.AsType[pgx.ErrPreprocessingBatch](err)
	_, network := errors.AsType[net.Error](err)

	return unsent && !network && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF)
}
