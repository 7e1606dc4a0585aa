package localtx

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// boundary is how a transaction in a pipeline begins or ends. Each statement costs
// the service and PostgreSQL time, so BEGIN and COMMIT are left out where that
// changes nothing.
type boundary uint8

const (
	explicit boundary = iota // BEGIN or COMMIT
	chained                  // COMMIT AND CHAIN ends one transaction of a batch, and begins the next
	implicit                 // the round trip is one transaction, which commits at its end
)

// pipeline sends the runs of b in one round trip. The parameter all is the
// whole batch, and b the part that has yet to run. n is the number of committed
// runs, and an error belongs to b[n].
func (b batch) pipeline(ctx context.Context, all batch) (n int, err error) {
	queries := &pgx.Batch{QueuedQueries: make([]*pgx.QueuedQuery, 0, usualStatements*len(b))}
	b.setBoundaries(all)
	statementLimit := all.statementLimit()

	for i, r := range b {
		settings := ""
		if len(all) > 1 {
			settings = b.settings(i, statementLimit)
		}

		r.queueBegin(queries, len(all) > 1, settings)
		r.queueLock(queries)
		r.prepareRow(r.task.Result)

		err := r.queueBody(queries)
		if err == nil {
			err = r.queueFurther(queries)
		}
		if err != nil {
			for _, r := range b {
				r.enter(phaseBegin) // nothing was sent
			}
			return i, err
		}

		r.queueCommit(queries)
	}

	all.queueAhead(queries)
	results := b[0].conn.SendBatch(ctx, queries)
	defer results.Close() //nolint:errcheck // an error here was already seen in a reply, or came after COMMIT

	for i, r := range b {
		if err := r.read(results); err != nil {
			return i, err
		}
	}

	all.readAhead(results)
	return len(b), nil
}

// usualStatements is room for the statements of most runs.
const usualStatements = 4

// setBoundaries chooses how each run of the round trip begins and ends.
func (b batch) setBoundaries(all batch) {
	for i, r := range b {
		r.begins, r.ends = explicit, explicit
		if i > 0 && b[i-1].isPlain() && r.isPlain() {
			b[i-1].ends, r.begins = chained, chained
		}
	}

	// Only queries mean the same without BEGIN. A procedure could commit halfway,
	// and SET LOCAL and LOCK need a transaction block.
	r := b[0]
	setsNothing := r.hasUsualTimeout() && r.task.LockTimeout == 0
	if len(all) == 1 && r.isPlain() && r.task.OnlyQueries && setsNothing && len(all.runsNeedingHead()) == 0 {
		r.begins, r.ends = implicit, implicit
	}
}

// isPlain reports whether the run has the default level of a direct session, and
// needs no other transaction before or after its own.
func (r *run) isPlain() bool {
	return !r.session.Pooled() && r.level() == pgx.ReadCommitted && !r.task.SetsMode && !r.reset.IsNeeded()
}

// hasUsualTimeout reports whether the session has the kind's timeout already.
func (r *run) hasUsualTimeout() bool {
	return !r.session.Pooled() && r.attempt.Kind.Timeout == r.runner.timing.StatementTimeout
}

// queueBegin adds BEGIN and the statements around it. A run that shares its batch
// gets its time limits from the batch; see batch.settings.
func (r *run) queueBegin(queries *pgx.Batch, shared bool, settings string) {
	before := queries.Len()
	r.queueCheckedBegin(queries, settings)

	if !shared && !r.hasUsualTimeout() {
		queries.Queue(r.timeoutSetting())
	}
	if r.task.LockTimeout > 0 { // such a kind does not batch
		queries.Queue(r.lockTimeout())
	}
	for _, sql := range r.session.LocalSettings() {
		queries.Queue(sql)
	}
	if r.needsContext() && r.opening == 0 {
		s := r.setContext()
		queries.Queue(s.SQL, s.Args...)
	}

	r.beginReplies = queries.Len() - before
}

// body returns the kind's statements. If the context cannot precede them, it follows
// their opening.
func (r *run) body() []task.Statement {
	own := r.task.Statements
	if r.opening == 0 || !r.needsContext() {
		return own
	}
	return slices.Concat(own[:r.opening], []task.Statement{r.setContext()}, own[r.opening:])
}

// queueBody adds the kind's statements and the insert of the row. If the kind's
// last statement returns the result, the insert is merged into that statement.
func (r *run) queueBody(queries *pgx.Batch) error {
	own := r.body()
	if r.task.Last == nil {
		for _, s := range own {
			if err := guard(s.SQL); err != nil {
				return err
			}
		}

		for _, s := range own {
			queries.Queue(s.SQL, s.Args...)
		}

		row, err := r.insert(nil)
		if err != nil {
			return err
		}
		sql, args := row.Statement(r.task.Result)
		queries.Queue(sql, args...)

		return nil
	}

	last := len(own) - 1
	for _, s := range own[:last] {
		queries.Queue(s.SQL, s.Args...)
	}

	row, err := r.insert(own[last].Args)
	if err != nil {
		return err
	}
	sql := r.task.Last.Into(row.Text, r.task.MaxResultSize, r.attempt.Kind.Body == txn.BodyResult)
	queries.Queue(sql, row.Args...)

	return nil
}

// readRow reads the reply to the statement that writes the row.
func (r *run) readRow(results pgx.BatchResults) (err error) {
	if r.task.Last != nil {
		return scanStored(results.QueryRow(), r.row)
	}

	r.at = phaseRow
	r.row.DecidedAt, err = rows.ScanDecided(results.QueryRow())
	return err
}

// read reads the replies to one run, in the order in which pipeline queued the
// statements.
func (r *run) read(results pgx.BatchResults) error {
	for range r.beginReplies {
		if _, err := results.Exec(); err != nil {
			return err
		}
	}

	if len(r.keyLocks) > 0 {
		r.at = phaseKeyLock
		if _, err := results.Exec(); err != nil {
			return err
		}
	}

	if err := r.readBody(results); err != nil {
		return err
	}
	if err := r.readFurther(results); err != nil {
		return err
	}

	return r.readCommit(results)
}

// readBody reads the replies to the statements of queueBody.
func (r *run) readBody(results pgx.BatchResults) error {
	r.at = phaseBody
	own := r.body()
	if r.task.Last != nil { // the last statement also writes the row
		own = own[:len(own)-1]
	}

	for range own {
		tag, err := results.Exec()
		if err != nil {
			return err
		}

		if endsTransaction(tag) {
			r.at = phaseEnded
			return errEnded
		}
	}

	return r.readRow(results)
}

// endsTransaction reports whether a Planner's statement ended the transaction,
// which only the service may do. The row then tells whether the transaction was
// committed.
func endsTransaction(tag pgconn.CommandTag) bool {
	switch tag.String() {
	case "COMMIT", "ROLLBACK", "COMMIT PREPARED", "PREPARE TRANSACTION":
		return true
	}
	return false
}
