package task

import (
	"fmt"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/localtx/sqltext"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// ParseSQL reads a local transaction from its text; see NewSQL. Errors are
// *sqltext.Error.
func ParseSQL(text string) (SQL, error) {
	statements, err := sqltext.Parse(text)
	if err != nil {
		return SQL{}, err
	}
	return NewSQL(statements), nil
}

// NewSQL returns the local transaction with these statements. Its result is the
// first row of the last statement, as a JSON object, or null if that statement
// returns no row.
func NewSQL(statements []sqltext.Statement) SQL { return NewChecked(statements, nil) }

// NewChecked is NewSQL with checks. A check is a query that must return a row,
// or else the transaction is refused. checks maps the index of each such
// statement to its refusal. A statement that cannot return rows cannot be a
// check. If the last statement is a check, there is no result.
func NewChecked(statements []sqltext.Statement, checks map[int]txn.Rejection) SQL {
	p := SQL{OnlyQueries: true}
	for n, s := range statements {
		p.Rules.Fields = append(p.Rules.Fields, s.Fields()...)
		s = s.WithoutRounding()

		t := Template{Text: s.Text, Args: slices.Clone(s.Args)}
		if refusal, ok := checks[n]; ok {
			t.Text = checkOf(s, len(p.Rules.Checks))
			t.CheckQuery = s.Text
			p.Rules.Checks = append(p.Rules.Checks, refusal)
		}
		p.Statements = append(p.Statements, t)
		p.Mode.add(s)
		p.OnlyQueries = p.OnlyQueries && s.IsQuery()
	}

	p.Apart = &Apart{}
	if last := len(statements) - 1; last >= 0 && p.Statements[last].CheckQuery == "" {
		p.Last = lastOf(statements[last].WithoutRounding())
		p.Apart.endsWithCall = statements[last].Calls()
	}

	return p
}

// add records the property of the transaction that the statement sets, if any.
func (m *Mode) add(s sqltext.Statement) {
	name, value := s.TransactionSetting()
	if name == "" {
		return
	}

	m.IsSet = true

	// The level becomes part of BEGIN, so it must be one of these.
	levels := []pgx.TxIsoLevel{pgx.ReadUncommitted, pgx.ReadCommitted, pgx.RepeatableRead, pgx.Serializable}
	if level := pgx.TxIsoLevel(value); name == "transaction_isolation" && slices.Contains(levels, level) {
		m.Level = level
	}
}

// checkOf puts SQL around a query, so that the transaction ends if the query
// returns no row. The query is executed completely; see Last.
func checkOf(s sqltext.Statement, number int) string {
	q, _ := s.Query()
	return within(q, "txsvc_check") + `SELECT ` + sqlstate.RefuseCheck(number) +
		` FROM (SELECT count(*) AS rows FROM txsvc_check) AS txsvc_found WHERE rows = 0`
}

// within returns a WITH that gives the query a name. MATERIALIZED makes
// PostgreSQL compute the columns that nobody reads. The line break ends a
// comment at the end of the query.
func within(q sqltext.Query, name string) string {
	with := "WITH "
	if q.With != "" {
		with = q.With + "\n, "
	}
	return with + name + " AS MATERIALIZED (" + q.Main + "\n)\n"
}

// Last is the last statement of a local transaction, whose first row is the
// result. Only this type puts SQL around the statement.
//
// The statement becomes a query in a WITH, and has to be executed completely.
// PostgreSQL does that by itself if the query changes data; otherwise an added
// count(*) forces it. Only the first row becomes JSON. The queries of the
// statement's own WITH move to the top level, because PostgreSQL allows changes
// of data only there.
type Last struct {
	with    string // the WITH clause that wraps the statement
	changes bool   // the statement changes data

	texts sync.Map // results of Alone and Into, by lastForm
}

// lastForm has everything that changes the SQL around a Last.
type lastForm struct {
	row         *rows.Text // nil: no row is inserted
	limit       int
	needsResult bool
}

func lastOf(s sqltext.Statement) *Last {
	q, ok := s.Query()
	if !ok {
		return nil
	}
	return &Last{with: within(q, "txsvc_last"), changes: q.Changes}
}

// Alone returns SQL that runs the statement and selects its result, without
// inserting the transaction's row. The SQL fails if the result has more than limit
// bytes.
func (l *Last) Alone(limit int) string { return l.text(lastForm{limit: limit}) }

// Into is like Alone, but the SQL inserts the transaction's row with the result, and
// returns the result and decided_at. With needsResult, it fails if the statement
// returns no row.
func (l *Last) Into(row *rows.Text, limit int, needsResult bool) string {
	return l.text(lastForm{row: row, limit: limit, needsResult: needsResult})
}

func (l *Last) text(form lastForm) string {
	if known, ok := l.texts.Load(form); ok {
		return known.(string) //nolint:forcetypeassert // the map holds nothing else
	}

	result := l.result(form.limit)
	if form.needsResult {
		result = `coalesce(` + result + `, txsvc.refuse_missing_result())`
	}

	text := l.with + `SELECT ` + result
	if form.row != nil {
		text = l.with + form.row.WithResult(result) + ` RETURNING result, decided_at`
	}
	l.texts.Store(form, text)

	return text
}

// result returns the SQL expression for the result. PostgreSQL prepares each operator
// again for each request, so the limits are constants.
func (l *Last) result(limit int) string {
	// It would take seconds to convert a huge row to JSON, so its size is
	// checked first. No type needs more than 32 times the bytes of its JSON.
	first := fmt.Sprintf(`SELECT CASE WHEN pg_column_size(txsvc_row) > %d
		THEN txsvc.refuse_result(pg_column_size(txsvc_row), %d)
		ELSE row_to_json(txsvc_row) END AS txsvc_json FROM txsvc_last AS txsvc_row LIMIT 1`, 32*limit+8192, limit)
	if !l.changes {
		first = `SELECT CASE WHEN count(*) > 0 THEN (` + first + `) END AS txsvc_json FROM txsvc_last`
	}

	// Unlike octet_length, pg_column_size needs no copy of the JSON as text. It
	// includes the header that PostgreSQL gives each new value.
	const header = 4

	return fmt.Sprintf(`(SELECT CASE WHEN pg_column_size(txsvc_json) > %d
	THEN txsvc.refuse_result(pg_column_size(txsvc_json) - %d, %d)
	ELSE txsvc_json END FROM (%s) AS txsvc_first)`, limit+header, header, limit, first)
}
