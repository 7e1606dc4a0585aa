package sqltext

import (
	"fmt"
	"slices"
	"strings"
)

// MessageFunctions are the functions of the schema txsvc that make or cancel a
// message.
var MessageFunctions = []string{"publish", "schedule", "cancel"}

// Tables returns the tables and views that the statement reads or changes. It
// omits the target of a MERGE, whose rights depend on its actions.
func (s Statement) Tables() (tables []Table) {
	tokens, err := tokensOf(s.Text)
	if err != nil {
		return nil
	}

	for _, q := range queriesOf(s.Text, tokens) {
		if q.runs {
			tables = append(tables, q.tables...)
		}
	}
	return tables
}

// SkippedCalls returns the calls that PostgreSQL never makes, because they are
// in a query of a WITH that changes no rows and that nothing reads. It also
// returns those that PostgreSQL can skip for some rows, because nothing reads
// the query to its end. A key word before a parenthesis counts as a call too.
func (s Statement) SkippedCalls() []Call {
	tokens, err := tokensOf(s.Text)
	if err != nil {
		return nil
	}
	return skippedCalls(s.Text, tokens)
}

func skippedCalls(text string, tokens []token) (calls []Call) {
	for _, q := range queriesOf(text, tokens) {
		for _, call := range q.calls {
			call.stopped = q.runs && !q.whole && q.several && !call.once
			if !q.runs || call.stopped {
				calls = append(calls, call)
			}
		}
	}
	return calls
}

// skippedMessage looks for a skipped call of one of MessageFunctions. It returns
// the place and the reason to refuse the statement, or "".
func skippedMessage(text string, tokens []token) (offset int, reason string) {
	for _, call := range skippedCalls(text, tokens) {
		// The search path has the schema txsvc if the role has that name.
		schema, name := call.Function.Split()
		if (schema == "txsvc" || schema == "") && slices.Contains(MessageFunctions, name) {
			return call.offset, call.WhySkipped()
		}
	}
	return 0, ""
}

// WhySkipped explains one of SkippedCalls to the statement's author.
func (c Call) WhySkipped() string {
	if c.stopped {
		return fmt.Sprintf("%s could be called for only some rows, because EXISTS, IN, LIMIT or FETCH can stop the "+
			"WITH query %[2]s early; read all of it, as in (SELECT count(*) FROM %[2]s), or make the call in the "+
			"RETURNING of a change", strings.Join(c.Function, "."), c.Query)
	}

	return fmt.Sprintf("%s would never be called, because PostgreSQL skips the WITH query %s, which the statement "+
		"does not read; make the call in the main query, or in the RETURNING of a change",
		strings.Join(c.Function, "."), c.Query)
}

// Split returns the schema, which may be empty, and the name itself.
func (n Name) Split() (schema, name string) {
	if len(n) > 1 {
		schema = n[len(n)-2]
	}
	return schema, n[len(n)-1]
}
