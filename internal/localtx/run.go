package localtx

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/localtx/residue"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// run is one execution of a local transaction, from BEGIN to COMMIT or failure.
// An attempt may need several runs.
type run struct {
	runner  *Runner
	attempt *txn.Attempt
	task    task.Task
	conn    *pgxpool.Conn
	session *sessions.Session
	reset   residue.Reset
	slot    string // the holder of its slot
	role    string // the role that the local transaction has taken; empty: none

	further  []txn.FurtherMessage
	keyLocks []rows.OrderedKey // the keys that it locks, sorted

	opening      int      // see openingLength
	beginReplies int      // the number of replies to BEGIN and the settings
	begins, ends boundary // in a pipeline
	inSteps      bool
	apart        bool // see task.Apart
	replaces     bool // the row replaces an abandoned one
	publishing   bool // the messages that it publishes name it as their parent

	aborted bool               // its connection has a deadline in the past
	cancel  context.CancelFunc // ends the context of a run in steps; nil for a pipeline

	ending    ending // set when the run has ended
	err       error  // this run's own failure in a batch; nil: the batch's error applies, if there is one
	row       *txn.Transaction
	lease     txn.Lease
	at, sent  phase
	committed bool // COMMIT was answered
	tracked   bool // the process tracks its message
	head      bool // no earlier row of its key was pending
}

func newRun(s *Runner, conn *pgxpool.Conn, slot string, a *txn.Attempt, w task.Task, replaces bool) *run {
	r := &run{
		runner:   s,
		attempt:  a,
		task:     w,
		conn:     conn,
		slot:     slot,
		session:  sessions.Of(conn.Conn()),
		replaces: replaces,
	}

	r.further = furtherOf(a, w)
	r.publishing = r.publishes()
	r.opening = r.openingLength()
	if !r.locksKeysLate() {
		r.keyLocks = keyLocksOf(a, slices.Concat(r.further, knownKeys(a)))
	}

	// Some runs need several round trips (inSteps). For example, a run that
	// replaces an abandoned row has to stop if that row is gone, and a
	// session-level lock has to be taken before BEGIN.
	r.apart = w.Apart.Needed() || (w.MayChangeRole && w.Apart != nil)
	hasLateKeys := r.locksKeysLate() && slices.ContainsFunc(r.further, func(m txn.FurtherMessage) bool { return m.Ordered })
	taskNeedsSteps := w.Handle != nil || r.apart || w.MayChangeRole
	serviceNeedsSteps := replaces || r.locksSession() || hasLateKeys || inspectsResult(a, w)
	r.inSteps = taskNeedsSteps || serviceNeedsSteps || failpoint.Armed("local")

	r.reset = s.residue.After(r.session, r.ownResidue)

	return r
}

// level returns the isolation level of the local transaction.
func (r *run) level() pgx.TxIsoLevel { return cmp.Or(r.task.Level, r.session.Level()) }

// hasSnapshot reports whether all statements see the database as it was at the
// first one.
func (r *run) hasSnapshot() bool {
	return r.level() == pgx.RepeatableRead || r.level() == pgx.Serializable
}

// openingLength returns the number of the kind's statements that have to run before
// the transaction's first query, because that query takes the snapshot. They lock
// tables or set the transaction's mode. The service runs no query before them.
func (r *run) openingLength() int {
	if !r.hasSnapshot() && !r.task.SetsMode {
		return 0
	}
	return r.task.Opening()
}

// begin returns the statement that begins the local transaction.
func (r *run) begin() string {
	if r.level() == pgx.ReadCommitted {
		return "BEGIN ISOLATION LEVEL " + string(pgx.ReadCommitted) // a constant
	}
	return "BEGIN ISOLATION LEVEL " + string(r.level())
}

// ownResidue returns what the run itself can leave in its session.
func (r *run) ownResidue(code residue.Code) residue.Residue {
	if r.task.Handle != nil {
		return residue.Any
	}

	most := residue.None
	if r.locksSession() {
		most = residue.State
	}
	for _, s := range r.task.Statements {
		most = max(most, code.Of(s.SQL))
	}

	return most
}

// abortable returns the context for the run's statements. Only a run in steps needs
// one that can be cancelled, because a handler may wait for anything. A pipeline
// waits only for its connection, so pgx need not watch a context for it.
func (r *run) abortable(ctx context.Context) context.Context {
	if r.inSteps {
		ctx, r.cancel = context.WithCancel(ctx) //nolint:gosec // endAbort calls it
	}
	return ctx
}

// abort makes the run's statements fail. A deadline in the past is also how pgx
// ends a statement whose context is cancelled.
func (r *run) abort() {
	if r.inSteps {
		r.cancel()
		return
	}

	r.aborted = true
	_ = r.conn.Conn().PgConn().Conn().SetDeadline(time.Now()) // fails only if the connection is closed
}

// endAbort cleans up after abortable and abort, once the run has ended.
func (r *run) endAbort() {
	switch {
	case r.inSteps:
		r.cancel()
	case r.aborted: // the last reply may have come first, so that the connection lives on
		_ = r.conn.Conn().PgConn().Conn().SetDeadline(time.Time{})
	}
}

// doSafely calls b.do and sends its error to done. If a handler's code panics
// while a value is encoded, or ends the goroutine, the state of the connection
// is unknown, so doSafely closes the connection.
func (b batch) doSafely(ctx context.Context, done chan<- error) {
	err := errGoroutineEnded
	defer func() {
		if cause := recover(); cause != nil {
			err = txn.Recovered(txn.PanicHandler, cause)
		}
		if isPanic(err) {
			_ = b[0].conn.Conn().PgConn().Conn().Close()
		}
		done <- err
	}()

	err = b.do(ctx)
}

var errGoroutineEnded error = &txn.Panic{In: txn.PanicHandler, Value: "the handler ended its goroutine"}

// prepareRow builds the row with the known result, and starts the lease.
func (r *run) prepareRow(result json.RawMessage) {
	now := time.Now()
	r.row = rows.Of(r.attempt, txn.StateCommitted, now)
	r.row.Result = result
	r.startLease(now)
}

// insert decides whether the row is tracked, and returns the SQL and the
// arguments that insert it. See rows.InsertOf for own.
func (r *run) insert(own []any) (rows.Insert, error) {
	wantsLease := r.attempt.Via != txn.ViaOutbox || r.attempt.WantsLease
	trackable := !r.attempt.Kind.Ordered && wantsLease
	r.tracked = trackable && r.runner.tracked.Track(r.attempt.CreatedAt, r.attempt.Request.ID)

	return rows.InsertOf(r.attempt, own, r.tracked, r.firstLease())
}

// firstLease returns how long the request's own lease on the new row lasts. It
// is zero for a row without a half message, so that the outbox can send the
// message at once.
func (r *run) firstLease() time.Duration {
	if r.attempt.Via == txn.ViaOutbox {
		return 0
	}
	return r.runner.lease
}

func (r *run) startLease(now time.Time) {
	r.lease = txn.Lease{ID: r.attempt.Request.ID, Epoch: 1, WriteBefore: now.Add(r.runner.timing.WriteTimeout)}
}

// statementTimeout is the limit of each statement in milliseconds. The server
// enforces it, so a cancelled statement has certainly changed nothing.
func (r *run) statementTimeout() int64 { return max(r.attempt.Kind.Timeout.Milliseconds(), 1) }

// timeoutSetting returns the statement that sets statement_timeout. The text is
// the same for all transactions of a kind, so it is prepared only once.
func (r *run) timeoutSetting() string {
	return fmt.Sprintf(`SET LOCAL statement_timeout = %d`, r.statementTimeout())
}

// lockTimeout returns the statement that bounds each wait for a lock.
func (r *run) lockTimeout() string {
	return fmt.Sprintf(`SET LOCAL lock_timeout = %d`, r.task.LockTimeout.Milliseconds())
}

// queueCommit adds COMMIT to a pipeline that is about to be sent, and resets
// the session in the same round trip. From then on COMMIT may be running, and
// the service must not cancel it.
func (r *run) queueCommit(queries *pgx.Batch) {
	switch r.ends {
	case explicit:
		queries.Queue(`COMMIT`)
		r.reset.Queue(queries)
	case chained:
		queries.Queue(`COMMIT AND CHAIN`)
	case implicit:
	}

	r.session.TakeUnconfirmed() // forget whether an earlier COMMIT of this session was unconfirmed
	r.session.CommitStarts()
	r.sent = phaseCommit
}

// readCommit reads the replies to the statements of queueCommit.
func (r *run) readCommit(results pgx.BatchResults) error {
	r.at = phaseCommit
	if err := r.readCommitReply(results); err != nil {
		return err
	}
	r.committed = true

	r.reset.Read(results)
	return nil
}

// readCommitReply returns an error unless the reply to COMMIT proves that the
// transaction is committed.
func (r *run) readCommitReply(results pgx.BatchResults) error {
	if r.ends == implicit {
		if err := results.Close(); err != nil {
			return err
		}
	} else if tag, err := results.Exec(); err != nil {
		return err
	} else if tag.String() != "COMMIT" {
		return errNotCommitted
	}

	if r.session.TakeUnconfirmed() {
		return postgres.ErrUnconfirmed
	}
	return nil
}

// scanStored reads the result and the time of the decision into t.
func scanStored(row pgx.Row, t *txn.Transaction) error {
	err := row.Scan((*[]byte)(&t.Result), &t.DecidedAt)
	t.DecidedAt = t.DecidedAt.UTC()
	return err
}
