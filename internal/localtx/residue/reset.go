package residue

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
)

// Reset says how a session is cleaned after one transaction.
type Reset struct {
	residue   Residue
	db        *postgres.DB
	session   *sessions.Session
	scan      *codeScan
	unnoticed *unnoticed
	when      when
	dirty     bool // the reset was not enough, so the session has to be closed
}

// when is the time of a reset.
type when int

const (
	resetNever      when = iota
	resetWithCommit      // after COMMIT, in the same round trip
	resetSeparately      // in a separate round trip
)

// Code is the database's stored code, as one search has found it.
type Code struct{ scan *codeScan }

// Of is like Watcher.Of.
func (c Code) Of(sql string) Residue { return c.scan.of(sql) }

// After returns the reset that the session needs after a transaction. The
// parameter own returns the residue that the transaction can leave. After also
// allows for stored code that any statement may run.
func (s *Watcher) After(session *sessions.Session, own func(Code) Residue) Reset {
	stored := s.latestScan.Load()
	r := Reset{
		residue:   max(stored.everywhere, own(Code{stored})),
		db:        s.db,
		session:   session,
		scan:      stored,
		unnoticed: &s.unnoticed,
		when:      resetWithCommit,
	}

	// Behind a pooler, a passing failure of the scan does not count, because a needless
	// full reset can remove the pooler's own settings for good.
	if stored.isDenied || stored.hasFailed && !session.Pooled() {
		r.residue = Any
	}

	switch {
	case r.residue == None:
		r.when = resetNever
	case r.residue == Any && stored.dblink != "" && !session.Pooled():
		// Statements about dblink need a round trip of their own. If dblink was
		// dropped, they cannot be prepared, and then the rest of their round
		// trip would fail, too.
		r.when = resetSeparately
	}

	return r
}

const (
	beginReadCommitted = `BEGIN ISOLATION LEVEL READ COMMITTED`
	resetAll           = `RESET ALL`
	discardTemp        = `DISCARD TEMP`
)

// inspect returns a query that releases the session's locks and restores the
// service's own settings. The last column says whether nothing else is left:
// another role, LISTEN channels, cursors, prepared statements, or connections of
// dblink.
func inspect(session *sessions.Session, leaves Residue, dblink string) string {
	parts := []string{`current_user = session_user`}
	if leaves == Any {
		parts = append(parts,
			`NOT EXISTS (SELECT FROM pg_listening_channels())`,
			`NOT EXISTS (SELECT FROM pg_cursors WHERE is_holdable)`,
			`NOT EXISTS (SELECT FROM pg_prepared_statements WHERE from_sql)`)
	}

	if dblink != "" {
		parts = append(parts, `coalesce(cardinality(`+dblink+`), 0) = 0`)
	}

	return `SELECT pg_advisory_unlock_all()` + session.OwnSettings() + `, ` + strings.Join(parts, ` AND `)
}

// IsNeeded reports whether the transaction can leave something in the session.
func (r *Reset) IsNeeded() bool { return r.when != resetNever }

// Queue adds the reset to a pipeline that ends with COMMIT.
func (r *Reset) Queue(batch *pgx.Batch) {
	if r.when != resetWithCommit {
		return
	}

	// A rollback would undo the reset, so no later statement may share its
	// transaction.
	batch.Queue(beginReadCommitted)
	for _, sql := range r.removals() {
		batch.Queue(sql)
	}
	if !r.session.Pooled() {
		batch.Queue(inspect(r.session, r.residue, ""))
	}
	batch.Queue(`COMMIT`)
}

// removals returns the statements that remove residue.
func (r *Reset) removals() []string {
	switch {
	case r.session.Pooled():
		return pooledRemovals[r.residue]
	case r.residue == Any:
		return []string{resetAll, discardTemp}
	default:
		return []string{resetAll}
	}
}

// Read reads the replies to the statements of Queue. An error cannot undo the
// transaction any more, but the session is not used again.
func (r *Reset) Read(results pgx.BatchResults) {
	if r.when != resetWithCommit {
		return
	}

	// After an error, each later reply has that error, too.
	for range 1 + len(r.removals()) {
		_, _ = results.Exec()
	}
	isClean := r.session.Pooled() || readInspection(results)
	_, err := results.Exec()

	r.dirty = !isClean || err != nil
}

// readInspection reads the reply to the query of inspect, and reports whether nothing
// is left.
func readInspection(results pgx.BatchResults) bool {
	rows, _ := results.Query()
	isClean, err := pgx.CollectOneRow(rows, func(row pgx.CollectableRow) (bool, error) {
		values := row.RawValues()
		return isTrue(values[len(values)-1]), nil
	})

	return isClean && err == nil
}

// isTrue reads a boolean in either of PostgreSQL's formats.
func isTrue(value []byte) bool { return string(value) == "t" || string(value) == "\x01" }

// Release returns the connection of a committed transaction to the pool.
func (r *Reset) Release(ctx context.Context, conn *pgxpool.Conn) {
	defer r.release(conn)

	switch {
	case r.dirty:
		_ = conn.Conn().Close(ctx)
	case r.when == resetSeparately:
		r.clean(ctx, conn.Conn(), "")
	}
}

// Rollback ends a failed transaction and returns its connection to the pool. If
// that fails, it closes the connection, and then the server rolls back.
func (r *Reset) Rollback(ctx context.Context, conn *pgxpool.Conn) {
	defer r.release(conn)

	c := conn.Conn()
	switch {
	case c.IsClosed():
	case r.residue == None:
		r.db.EndTransaction(ctx, c)
	case r.session.Pooled():
		r.rollbackPooled(ctx, c)
	case c.PgConn().TxStatus() == 'I':
		r.clean(ctx, c, "")
	default:
		r.clean(ctx, c, `ROLLBACK; `)
	}
}

// clean resets the session, and closes it if something is left. begin is SQL to
// run first: a ROLLBACK, or "". ROLLBACK alone is not enough, because
// session-level locks, for example, survive it.
func (r *Reset) clean(ctx context.Context, conn *pgx.Conn, begin string) {
	ctx, cancel := context.WithTimeout(ctx, r.db.Timing().HangGrace)
	defer cancel()

	sql := begin + resetAll + `; ` + discardTemp + `; ` + inspect(r.session, Any, r.scan.dblink)
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	if err == nil && len(results) > 0 {
		if rows := results[len(results)-1].Rows; len(rows) == 1 && isTrue(rows[0][len(rows[0])-1]) {
			return
		}
	}

	_ = conn.Close(ctx)
}
