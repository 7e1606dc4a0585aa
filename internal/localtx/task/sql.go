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
	var p SQL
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
	with   string // the WITH clause that wraps the statement
	result string // SQL expression; its extra parameter is the largest size of the result, in bytes
	args   int    // number of the statement's own arguments
	alone  string

	into sync.Map // results of Into, by intoKey
}

type intoKey struct {
	row         *rows.Text
	needsResult bool
}

func lastOf(s sqltext.Statement) *Last {
	q, ok := s.Query()
	if !ok {
		return nil
	}

	n := len(s.Args)
	limit := fmt.Sprintf("$%d::int", n+1)

	// It would take seconds to convert a huge row to JSON, so its size is
	// checked first. No type needs more than 32 times the bytes of its JSON.
	row := `SELECT CASE WHEN pg_column_size(txsvc_row) > 32 * ` + limit +
		` + 8192 THEN txsvc.refuse_result(pg_column_size(txsvc_row), ` + limit + `)
		ELSE row_to_json(txsvc_row) END AS txsvc_json FROM txsvc_last AS txsvc_row LIMIT 1`
	if !q.Changes {
		row = `SELECT CASE WHEN count(*) > 0 THEN (` + row + `) END AS txsvc_json FROM txsvc_last`
	}

	l := &Last{
		with: within(q, "txsvc_last"),
		result: `(SELECT CASE WHEN octet_length(txsvc_json::text) > ` + limit +
			` THEN txsvc.refuse_result(octet_length(txsvc_json::text), ` + limit + `)
	ELSE txsvc_json END FROM (` + row + `) AS txsvc_first)`,
		args: n,
	}
	l.alone = l.with + `SELECT ` + l.result + `::text`

	return l
}

// First returns the number of the first SQL parameter that the row's insert may
// use. Before it come the statement's own parameters, and then the size limit
// of the result.
func (l *Last) First() int { return l.args + 2 }

// Alone returns SQL that runs the statement and selects its result, without
// inserting the transaction's row.
func (l *Last) Alone() string { return l.alone }

// Into returns SQL that runs the statement and inserts the transaction's row
// with the result. The SQL returns the result and decided_at. With needsResult,
// it fails if the statement returns no row.
func (l *Last) Into(row *rows.Text, needsResult bool) string {
	key := intoKey{row, needsResult}
	if known, ok := l.into.Load(key); ok {
		return known.(string) //nolint:forcetypeassert // the map holds nothing else
	}

	result := l.result
	if needsResult {
		result = `coalesce(` + result + `, txsvc.refuse_missing_result())`
	}

	text := l.with + `INSERT INTO txsvc.transactions (` + row.Columns + `, result, ` + row.Times + `) SELECT ` +
		row.Values + `, ` + result + `, ` + row.TimeValues + ` RETURNING result::text, decided_at`
	l.into.Store(key, text)

	return text
}
