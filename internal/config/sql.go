package config

import (
	"errors"
	"strings"

	"github.com/goccy/go-yaml/ast"

	"github.com/txsvc/txsvc/internal/localtx/sqltext"
	"github.com/txsvc/txsvc/internal/txn"
)

// sql reads one text, or a list of texts and checks. Each text may have several
// statements.
func (r *localReader) sql(f field, local *Local) {
	s := sqlReader{reader: r.reader, local: local}
	local.PlaceInSQL = func(statement, character int) Place { return s.places[statement](character) }

	if _, isList := f.node.(*ast.SequenceNode); !isList {
		s.statements(f)
		return
	}

	for _, item := range r.list(f) {
		if _, isMapping := item.asMapping(); isMapping {
			s.check(item)
		} else {
			s.statements(item)
		}
	}
}

// sqlReader reads the statements of a local transaction.
type sqlReader struct {
	*reader
	local  *Local
	places []func(character int) Place // where the characters of each statement are in the file
}

// statements reads a text with one or more statements.
func (r *sqlReader) statements(f field) {
	text := r.string(f)
	if text == "" {
		return
	}
	if r.reportMisreadSQL(f, text) {
		return
	}

	statements, err := sqltext.Parse(text)
	if err != nil {
		r.addSQLProblem(f, text, err)
		return
	}

	r.local.SQL = append(r.local.SQL, statements...)
	for n := range statements {
		r.places = append(r.places, func(character int) Place {
			line, column := sqltext.Locate(text, n, character)
			place, _ := r.placeInSQL(f, text, line, column)
			return place
		})
	}
}

// check reads {check: QUERY, message: TEXT}: a query that has to return a row,
// and the rejection if it returns none. Like an error of RAISE, the rejection
// is final by default.
func (r *sqlReader) check(f field) {
	entries, ok := r.entries(f)
	if !ok {
		return
	}

	local := r.local
	var rejection txn.Rejection
	before := len(local.SQL)
	seen := r.readFields(entries, map[string]func(field){
		"check": func(f field) {
			mistakes := len(r.problems)
			r.statements(f)
			if len(r.problems) > mistakes {
				return
			}

			if len(local.SQL) != before+1 {
				r.addProblem(f, "must be one statement")
				return
			}
			if _, ok := local.SQL[before].Query(); !ok {
				r.addProblem(f, "must return rows: a SELECT, or a change with RETURNING")
			}
		},
		"message": func(f field) { rejection.Message = r.checkedString(f, checkMessage) },
		"reason":  func(f field) { rejection.Reason = r.checkedString(f, txn.CheckReason) },
		"final":   func(f field) { rejection.NotNow = !r.bool(f) },
	})

	for _, name := range []string{"check", "message"} {
		if !seen[name] {
			line, column := position(entries[0].key)
			r.addProblemAt(line, column, f.path, "%s is required: a check is {check: QUERY, message: TEXT}", name)
		}
	}

	if local.Checks == nil {
		local.Checks = make(map[int]txn.Rejection)
	}
	local.Checks[before] = rejection
}

func (r *sqlReader) addSQLProblem(f field, text string, err error) {
	if e, ok := errors.AsType[*sqltext.Error](err); ok {
		if place, exact := r.placeInSQL(f, text, e.Line, e.Column); exact {
			r.addProblemAt(place.Line, place.Column, f.path, "%s", e.Message)
			return
		}
	}

	r.addProblem(f, "%v", err)
}

// placeInSQL converts a line and column in the SQL to a position in the YAML
// file. The result is exact in YAML blocks that are not folded, and in quoted
// strings without escapes. Otherwise it is the beginning of the SQL, and exact
// is false.
func (r *sqlReader) placeInSQL(f field, text string, line, column int) (place Place, exact bool) {
	if block, isBlock := f.node.(*ast.LiteralNode); isBlock {
		number := block.Start.Position.Line + line
		indent, found := strings.CutSuffix(lineOf(r.lines, number), lineOf(strings.Split(text, "\n"), line))
		if found && strings.Trim(indent, " ") == "" {
			return Place{number, len(indent) + column, f.path}, true
		}
	}

	number, begin := position(f.node)
	if inFile := lineOf(r.lines, number); begin <= len(inFile) && line == 1 {
		inFile = inFile[begin-1:]
		rest := strings.TrimLeft(inFile, `"'`)
		if quotes := len(inFile) - len(rest); quotes <= 1 && strings.HasPrefix(rest, text) {
			return Place{number, begin + quotes + column - 1, f.path}, true
		}
	}

	return Place{number, begin, f.path}, false
}
