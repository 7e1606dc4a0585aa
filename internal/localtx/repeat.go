package localtx

import (
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres/rows"
)

// If an attempt may repeat an earlier request, its first round trip begins with
// rows.RequireNewID. So a repeated request takes no lock and runs none of its SQL.
//
// The check stays outside of a transaction with a single snapshot. It would take
// that snapshot too early, and make serializable transactions conflict. It also
// stays outside if the program sets its transaction's mode; see task.Mode.

const beginReadCommitted = `BEGIN ISOLATION LEVEL READ COMMITTED`

// queueCheckedBegin adds BEGIN, the check of the id if the attempt needs it, and
// the settings: calls of set_config, with commas between, or "". A pooled session
// that needs a reset saves its settings first.
func (r *run) queueCheckedBegin(queries *pgx.Batch, settings string) {
	check, args := rows.RequireNewID(r.attempt.Request.ID, r.session.Pooled())
	checksWithin := r.attempt.MayRepeat && !r.hasSnapshot() && !r.task.SetsMode

	if r.attempt.MayRepeat && !checksWithin {
		queueApart(queries, check, args...)
	}
	if save := r.reset.Save(); save != "" {
		queueApart(queries, save)
	}

	if r.begins == explicit {
		queries.Queue(r.begin())
	}

	switch {
	case checksWithin && settings != "": // one statement costs less than two
		queries.Queue(`SELECT (`+check+`), `+settings, args...)
	case checksWithin:
		queries.Queue(check, args...)
	case settings != "":
		queries.Queue(`SELECT ` + settings)
	}
}

// queueApart adds a query in a database transaction of its own.
func queueApart(queries *pgx.Batch, sql string, args ...any) {
	queries.Queue(beginReadCommitted)
	queries.Queue(sql, args...)
	queries.Queue(`COMMIT`)
}

// apartBefore returns the text of a round trip that runs a query in a database
// transaction of its own, and then runs sql. The query may be "".
func apartBefore(query, sql string) string {
	if query == "" {
		return sql
	}
	return strings.Join([]string{beginReadCommitted, query, `COMMIT`, sql}, "; ")
}

// checkIDBefore returns the text of a round trip that checks the id, if the
// attempt needs it, and then runs sql.
func (r *run) checkIDBefore(sql string) string {
	if !r.attempt.MayRepeat {
		return sql
	}
	return apartBefore(rows.RequireNewIDText(r.attempt.Request.ID), sql)
}
