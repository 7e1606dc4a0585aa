package localtx

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// runInSteps runs a local transaction in several round trips.
func (r *run) runInSteps(ctx context.Context) error {
	if err := r.lockSession(ctx); err != nil {
		return err
	}

	r.enter(phaseBegin)
	begin := r.checkIDBefore(apartBefore(r.reset.Save(), r.beginSteps()))
	tx, err := r.conn.BeginTx(ctx, pgx.TxOptions{BeginQuery: begin})
	if err != nil {
		return err
	}

	if err := r.lockKeys(ctx, tx); err != nil {
		return err
	}

	r.enter(phaseBody)
	result, err := r.runBody(ctx, tx)
	if err := r.checkBody(err); err != nil {
		return err
	}

	if err := r.useOwnRole(ctx); err != nil {
		return err
	}

	failpoint.Hit("local")
	return r.finish(ctx, result)
}

// enter records that the run has sent this phase and waits for the reply.
func (r *run) enter(p phase) {
	r.at = p
	r.sent = p
}

// beginSteps returns BEGIN and the transaction's time limits as one text. If
// this process falls silent, the idle limit makes PostgreSQL end the session.
// Otherwise the open transaction could block check-backs and other attempts
// with the same id.
func (r *run) beginSteps() string {
	idle := r.attempt.Kind.Timeout + r.runner.timing.HangGrace
	begin := fmt.Sprintf(`%s; SET LOCAL statement_timeout = %d; SET LOCAL idle_in_transaction_session_timeout = %d`,
		r.begin(), r.statementTimeout(), idle.Milliseconds())

	if r.task.LockTimeout > 0 {
		begin += `; ` + r.lockTimeout()
	}
	for _, sql := range r.session.LocalSettings() {
		begin += `; ` + sql
	}
	if r.needsContext() {
		begin += `; ` + r.parentText()
	}

	return begin
}

func (r *run) runBody(ctx context.Context, tx pgx.Tx) (json.RawMessage, error) {
	if r.apart {
		return r.task.Apart.Run(ctx, guardedTx{tx}, r.task)
	}
	if r.task.Handle == nil {
		return execute(ctx, tx, r.task)
	}
	return r.task.Handle(ctx, guardedTx{tx})
}

// execute runs the statements of a task one by one.
func execute(ctx context.Context, tx pgx.Tx, w task.Task) (result json.RawMessage, err error) {
	for i, s := range w.Statements {
		if w.Last != nil && i == len(w.Statements)-1 {
			err = tx.QueryRow(ctx, w.Last.Alone(w.MaxResultSize), s.Args...).Scan((*[]byte)(&result))
			return result, err
		}

		if _, err := (guardedTx{tx}).Exec(ctx, s.SQL, s.Args...); err != nil {
			return nil, err
		}
	}

	return w.Result, nil
}

// checkBody checks the state in which the handler left the transaction, because
// the handler's error does not tell it.
func (r *run) checkBody(err error) error {
	conn := r.conn.Conn().PgConn()
	switch {
	case conn.IsClosed():
		return errors.Join(err, errLost)
	case conn.IsBusy():
		return errors.Join(err, errRowsOpen)
	case conn.TxStatus() == 'I':
		r.at = phaseEnded
		return errors.Join(err, errEnded)
	case err == nil && conn.TxStatus() == 'E':
		return errAborted
	}
	return err
}

// finish writes the row with the result, and commits, in one round trip.
// Replacing an abandoned row takes an extra round trip, because COMMIT must not
// be sent if that row is gone.
func (r *run) finish(ctx context.Context, result json.RawMessage) error {
	if lacksBody(r.attempt, result) {
		return txn.Refused(&txn.Rejection{Message: errNoResult.Error()}, errNoResult)
	}

	if err := r.makeFurther(result); err != nil {
		return err
	}
	if err := r.lockLateKeys(ctx); err != nil {
		return err
	}

	r.prepareRow(result)
	queries := &pgx.Batch{}
	if r.replaces {
		if err := r.replace(ctx); err != nil {
			return err
		}
	} else {
		row, err := r.insert(nil)
		if err != nil {
			return err
		}
		sql, args := row.Statement(result)
		queries.Queue(sql, args...)
	}

	if err := r.queueFurther(queries); err != nil {
		return err
	}
	r.queueRole(queries)
	r.queueCommit(queries)
	batch{r}.queueAhead(queries)

	results := r.conn.SendBatch(ctx, queries)
	err := r.readFinish(results)
	_ = results.Close() // an error here was already seen in a reply, or came after COMMIT

	return err
}

// errNoResult has the words of txsvc.refuse_missing_result.
var errNoResult = errors.New("the local transaction has no result, which the message needs (body: result)")

// lacksBody reports whether the attempt's message would have no body with this result.
func lacksBody(a *txn.Attempt, result json.RawMessage) bool {
	return a.Kind.Body == txn.BodyResult && txn.PresentJSON(result) == nil
}

// inspectsResult reports whether the service has to see the result before the
// COMMIT. A task's last query refuses a missing result by itself; see task.Last.
func inspectsResult(a *txn.Attempt, w task.Task) bool {
	return a.Kind.NeedsResult() || w.Last == nil && lacksBody(a, w.Result)
}

func (r *run) readFinish(results pgx.BatchResults) (err error) {
	if !r.replaces {
		r.at = phaseRow
		r.row.DecidedAt, err = rows.ScanDecided(results.QueryRow())
		if err != nil {
			return err
		}
	}

	if err = r.readFurther(results); err != nil {
		return err
	}
	if err = r.readRole(results); err != nil {
		return err
	}

	if err = r.readCommit(results); err != nil {
		return err
	}
	batch{r}.readAhead(results)

	return nil
}

// replace writes the row in place of an abandoned one.
func (r *run) replace(ctx context.Context) error {
	// An earlier run may have begun tracking, but a replacing row is explicit.
	r.runner.tracked.Explicit(r.attempt.CreatedAt)

	sql, args, err := rows.Replace(r.attempt, r.row, r.firstLease())
	if err != nil {
		return err
	}

	r.enter(phaseRow)
	r.row.DecidedAt, err = rows.ScanDecided(r.conn.QueryRow(ctx, sql, args))
	if errors.Is(err, pgx.ErrNoRows) {
		return errFenced
	}

	return err
}
