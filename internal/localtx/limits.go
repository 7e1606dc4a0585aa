package localtx

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
)

// The transactions of a batch run with short time limits, and only the last one
// waits for the disk and the standbys. statement_timeout does not bound deferred
// triggers, but lock_timeout bounds their waits for locks.
//
// The first transaction of a round trip sets all this for the session, and the last
// one restores the session. So those in between need no statement for it. A
// pooler may lend the session to another client after a failed COMMIT, so there
// each transaction has local settings.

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

// settings returns the calls of set_config with which b[i] begins, or "". b has
// the runs of one round trip.
func (b batch) settings(i int, statementLimit time.Duration) string {
	session := b[i].session
	isLocal := session.Pooled()

	switch isLast := i == len(b)-1; {
	case isLast && isLocal:
		return setLimits(statementLimit, true)
	case isLast: // the local limits hold until COMMIT, and the restored ones from then on
		return restoreSettings(session) + `, ` + setLimits(statementLimit, true)
	case i == 0 || isLocal:
		return setLimits(statementLimit, isLocal) + fmt.Sprintf(`, set_config('synchronous_commit', 'off', %t)`, isLocal)
	default:
		return ""
	}
}

func setLimits(statementLimit time.Duration, isLocal bool) string {
	ms := max(statementLimit.Milliseconds(), 1)
	return fmt.Sprintf(`set_config('statement_timeout', '%d', %t), set_config('lock_timeout', '%d', %[2]t)`,
		ms, isLocal, 2*ms)
}

// restoreSettings returns the calls that undo a batch's settings in a direct
// session. NULL stands for the value with which the session began.
func restoreSettings(session *sessions.Session) string {
	return `set_config('statement_timeout', NULL, false), set_config('lock_timeout', NULL, false), ` +
		`set_config('synchronous_commit', NULL, false)` + session.OwnSettings()
}

// replaceLastCommit does the work of the last COMMIT of a batch, after the last
// run has failed. It restores the session, and makes the other commits durable
// with one more write. If that fails, it closes the connection, so that no later
// COMMIT can skip the wait for the disk.
func (b batch) replaceLastCommit(ctx context.Context) error {
	session, conn := b[0].session, b[0].conn.Conn()

	queries := &pgx.Batch{}
	if !session.Pooled() {
		queries.Queue(`SELECT ` + restoreSettings(session))
	}
	if slices.ContainsFunc(b, func(r *run) bool { return r.committed }) {
		queries.Queue(postgres.Flush)
	}

	b[0].runner.db.EndTransaction(ctx, conn)
	if conn.IsClosed() {
		return errLost
	}

	if err := conn.SendBatch(ctx, queries).Close(); err != nil {
		_ = conn.Close(ctx)
		return err
	}
	if session.TakeUnconfirmed() {
		return postgres.ErrUnconfirmed
	}

	return nil
}
