package localtx

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// Ordered transactions with the same topic and shard key share an ordered key. Each
// takes an advisory lock on the key before it gets its sequence number, and holds the
// lock until its COMMIT is visible. So sequence numbers are in the order of the COMMITs.
// After its COMMIT, a request checks whether earlier rows of the key are
// pending. A "no" stays true, because no earlier sequence number can be taken any more,
// and a delivered row stays delivered.
//
// At isolation levels with one snapshot per transaction, the lock has to come
// before the snapshot, or the transaction would not see the changes of those
// for which it waited. There, the session takes the lock before BEGIN.

// lockKeysBefore is like rows.LockKeys, but the session holds the lock beyond
// the end of this short transaction. txsvc.lock_key also waits for a
// transaction that has so many keys that it holds this one without the lock.
const lockKeysBefore = `BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = %d;
	SELECT pg_advisory_lock(key), txsvc.lock_key(key) FROM unnest(ARRAY[%s]) AS key; COMMIT`

// maxSessionLocks keeps the server's lock table from filling, as
// txsvc.lock_further_key does.
const maxSessionLocks = 64

// queueLock adds the locks on the run's keys to a pipeline, if there are any.
func (r *run) queueLock(queries *pgx.Batch) {
	if len(r.keyLocks) > 0 {
		sql, args := rows.LockFirstKeys(r.keyLocks)
		queries.Queue(sql, args...)
	}
}

// lockKeys locks the keys of a run that takes several round trips, unless
// lockSession has all.
func (r *run) lockKeys(ctx context.Context, tx pgx.Tx) error {
	if len(r.keyLocks) == 0 || r.locksSession() && len(r.keyLocks) <= maxSessionLocks {
		return nil
	}

	r.enter(phaseKeyLock)
	sql, args := rows.LockKeys(r.keyLocks)
	_, err := tx.Exec(ctx, sql, args...)

	return err
}

// locksKeysLate reports whether the keys of further messages are locked only after the
// kind's statements, because an earlier query would take the snapshot too soon. A
// handler's statements are unknown, so any handler may begin with LOCK.
func (r *run) locksKeysLate() bool {
	return !r.attempt.Kind.Ordered && (r.opening > 0 || r.task.Handle != nil && r.hasSnapshot())
}

// lockLateKeys locks the ordered keys that are not locked yet, such as those that come
// from the result, in their order.
func (r *run) lockLateKeys(ctx context.Context) error {
	if !r.attempt.Kind.NeedsResult() && !r.locksKeysLate() {
		return nil
	}

	keyLocks := keyLocksOf(r.attempt, r.further)
	if slices.Equal(keyLocks, r.keyLocks) {
		return nil
	}

	r.enter(phaseKeyLock)
	sql, args := rows.LockKeys(keyLocks)
	_, err := r.conn.Exec(ctx, sql, args...)

	return err
}

// locksSession reports whether the key has to be locked before BEGIN, because
// the transaction uses a single snapshot. The session then holds the lock until
// it is reset.
func (r *run) locksSession() bool {
	return r.attempt.Kind.Ordered && r.hasSnapshot()
}

// lockSession locks the first keys before BEGIN, if locksSession requires
// that. It fails behind a connection pooler.
func (r *run) lockSession(ctx context.Context) error {
	if !r.locksSession() {
		return nil
	}
	if r.session.Pooled() {
		return unavailable(nil, detailPooled)
	}

	var locks []string
	for _, key := range r.keyLocks[:min(len(r.keyLocks), maxSessionLocks)] {
		locks = append(locks, fmt.Sprintf("txsvc.key_lock(%s, %s)", rows.Literal(key.Topic), rows.Literal(key.ShardKey)))
	}

	r.enter(phaseKeyLock)
	sql := fmt.Sprintf(lockKeysBefore, r.statementTimeout(), strings.Join(locks, ","))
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
// ahead of each run of b.runsNeedingHead with its key. By default, PostgreSQL
// would plan the query again for each request, which costs more than the whole
// transaction.
func (b batch) queueAhead(queries *pgx.Batch) {
	runs := b.runsNeedingHead()
	if len(runs) == 0 {
		return
	}

	// The statements after COMMIT share a transaction at the session's default
	// level. That level is read committed, unless the session belongs to a pooler.
	pooled := runs[0].session.Pooled()
	if pooled {
		queries.Queue(beginReadCommitted)
	}

	queries.Queue(postgres.OrderPlans)
	for _, r := range runs {
		queries.Queue(r.runner.rows.Ahead(r.row.Topic, r.row.ShardKey))
	}

	if pooled {
		queries.Queue(`COMMIT`)
	}
}

// readAhead reads the replies to queueAhead, and sets run.head. It ignores
// errors, because the transactions are committed; head then stays false.
func (b batch) readAhead(results pgx.BatchResults) {
	runs := b.runsNeedingHead()
	if len(runs) == 0 {
		return
	}

	if runs[0].session.Pooled() {
		_, _ = results.Exec() // BEGIN; after an error, each later reply has that error, too
	}
	if _, err := results.Exec(); err != nil { // the planner's settings
		return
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
