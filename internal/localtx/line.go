package localtx

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// Ordered transactions with the same topic and shard key form a line. Each
// takes an advisory lock on the line before it gets its place, and holds the
// lock until its COMMIT is visible. So places are in the order of the COMMITs.
// After its COMMIT, a request checks whether earlier rows of the line are
// pending. A "no" stays true, because no earlier place can be taken any more,
// and a delivered row stays delivered.
//
// At isolation levels with one snapshot per transaction, the lock has to come
// before the snapshot, or the transaction would not see the changes of those
// for which it waited. There, the session takes the lock before BEGIN.

// takeLineBefore is like rows.LockKeys, but the session holds the lock beyond
// the end of this short transaction. txsvc.take_line also waits for a
// transaction that has so many lines that it holds this one without the lock.
const takeLineBefore = `BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = %d;
	SELECT pg_advisory_lock(line), txsvc.take_line(line) FROM unnest('{%s}'::bigint[]) AS line; COMMIT`

// maxSessionLines is the number of advisory locks that txsvc.take_line allows a
// transaction, too.
const maxSessionLines = 64

// queueLock adds the locks on the run's lines to a pipeline, if there are any.
func (r *run) queueLock(queries *pgx.Batch) {
	if len(r.lines) > 0 {
		sql, arg := rows.LockKeysStatement(r.lines)
		queries.Queue(sql, arg)
	}
}

// lockLine locks the lines of a run that takes several round trips, unless
// lockSession has all.
func (r *run) lockLine(ctx context.Context, tx pgx.Tx) error {
	if len(r.lines) == 0 || r.locksSession() && len(r.lines) <= maxSessionLines {
		return nil
	}

	r.enter(phaseLine)
	_, err := tx.Exec(ctx, rows.LockKeys, r.lines)
	return err
}

// lockLateLines locks the lines whose keys come from the result, in their order.
func (r *run) lockLateLines(ctx context.Context) error {
	if !r.attempt.Kind.NeedsResult() {
		return nil
	}

	lines := linesOf(r.attempt, r.further)
	if slices.Equal(lines, r.lines) {
		return nil
	}

	r.enter(phaseLine)
	_, err := r.conn.Exec(ctx, rows.LockKeys, lines)

	return err
}

// locksSession reports whether the line has to be locked before BEGIN, because
// the transaction uses a single snapshot. The session then holds the lock until
// it is reset.
func (r *run) locksSession() bool {
	return r.attempt.Kind.Ordered && r.hasSnapshot()
}

// lockSession locks the first lines before BEGIN, if locksSession requires
// that. It fails behind a connection pooler.
func (r *run) lockSession(ctx context.Context) error {
	if !r.locksSession() {
		return nil
	}
	if r.session.Pooled() {
		return unavailable(nil, detailPooled)
	}

	var locks []string
	for _, line := range r.lines[:min(len(r.lines), maxSessionLines)] {
		locks = append(locks, strconv.FormatInt(line, 10))
	}

	r.enter(phaseLine)
	sql := fmt.Sprintf(takeLineBefore, r.statementTimeout(), strings.Join(locks, ","))
	_, err := r.conn.Exec(ctx, r.checkIDBefore(sql), pgx.QueryExecModeSimpleProtocol)

	return err
}

// runsNeedingHead returns the ordered runs that have committed, or may commit in this
// round trip, and whose requests deliver their messages themselves. They need
// to know which earlier rows are pending.
func (b batch) runsNeedingHead() (runs []*run) {
	for _, r := range b {
		if r.attempt.Kind.Ordered && r.attempt.Via != txn.ViaOutbox && r.err == nil {
			runs = append(runs, r)
		}
	}

	return runs
}

// queueAhead adds a query after the last COMMIT, which finds the pending rows
// ahead of each run of b.runsNeedingHead in its line. By default, PostgreSQL
// would plan the query again for each request, which costs more than the whole
// transaction.
func (b batch) queueAhead(queries *pgx.Batch) {
	runs := b.runsNeedingHead()
	if len(runs) == 0 {
		return
	}

	queries.Queue(beginReadCommitted)
	queries.Queue(postgres.FixedPlans)
	for _, r := range runs {
		queries.Queue(rows.Ahead, r.runner.rows.AheadArgs(r.row.Topic, r.row.ShardKey))
	}
	queries.Queue(`COMMIT`)
}

// readAhead reads the replies to queueAhead, and sets run.head. It ignores
// errors, because the transactions are committed; head then stays false.
func (b batch) readAhead(results pgx.BatchResults) {
	runs := b.runsNeedingHead()
	if len(runs) == 0 {
		return
	}

	// BEGIN and the planner's settings.
	for range 2 {
		if _, err := results.Exec(); err != nil {
			return
		}
	}

	for _, r := range runs {
		found, err := results.Query()
		if err != nil {
			return
		}

		before, err := r.runner.rows.ReadAhead(found, r.row.ID)
		if err != nil {
			return
		}
		r.head = before.Free
	}
}
