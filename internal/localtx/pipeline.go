package localtx

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// pipeline sends the runs of b in one round trip. The parameter all is the
// whole batch, and b the part that has yet to run; statementLimit is the time
// limit of each statement. n is the number of committed runs, and an error
// belongs to b[n].
func (b batch) pipeline(ctx context.Context, all batch, statementLimit time.Duration) (n int, err error) {
	queries := &pgx.Batch{}
	beginReplies := make([]int, len(b)) // number of replies to BEGIN and settings

	for i, r := range b {
		beginReplies[i] = r.queueBegin(queries, len(all) > 1, statementLimit, i == len(b)-1)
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
		if err := r.read(results, beginReplies[i]); err != nil {
			return i, err
		}
	}

	all.readAhead(results)
	return len(b), nil
}

// queueBegin adds BEGIN and the statements around it, and returns their number.
// If the run shares its batch, statementLimit applies to each statement, and last
// says whether it is the last run of the round trip.
func (r *run) queueBegin(queries *pgx.Batch, shared bool, statementLimit time.Duration, last bool) int {
	before := queries.Len()

	limits := ""
	if shared {
		limits = batchLimits(statementLimit, last)
	}
	r.queueCheckedBegin(queries, limits)

	if !shared && (r.session.Pooled() || r.attempt.Kind.Timeout != r.runner.timing.StatementTimeout) {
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

	return queries.Len() - before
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

// batchLimits returns the calls that set the time limits of a transaction
// in a batch. statement_timeout does not bound deferred triggers, but
// lock_timeout bounds their waits for locks. Only the last COMMIT waits for the
// disk and the standbys.
func batchLimits(statementLimit time.Duration, last bool) string {
	ms := max(statementLimit.Milliseconds(), 1)
	text := fmt.Sprintf(`set_config('statement_timeout', '%d', true), set_config('lock_timeout', '%d', true)`,
		ms, 2*ms)
	if !last {
		text += `, set_config('synchronous_commit', 'off', true)`
	}

	return text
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

		row, err := r.insert(1)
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

	row, err := r.insert(r.task.Last.First())
	if err != nil {
		return err
	}
	sql := r.task.Last.Into(row.Text, r.task.MaxResultSize, r.attempt.Kind.Body == txn.BodyResult)
	queries.Queue(sql, append(own[last].Args, row.Args...)...)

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
// statements. beginReplies is the number of replies to BEGIN and the settings.
func (r *run) read(results pgx.BatchResults, beginReplies int) error {
	for range beginReplies {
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
