package sqltext

import (
	"slices"
	"strings"
)

// Name is the name of a table or function as PostgreSQL reads it: the schema, if
// the statement has one, and then the name itself.
type Name []string

// Call is a call of a function.
type Call struct {
	Function Name
	Query    string // the query of a WITH that contains the call

	offset  int  // in bytes
	once    bool // it is the first item of a FROM, so one call gives all rows
	stopped bool // PostgreSQL makes the call, but maybe not for each row
}

// Table is a table or view that a statement uses.
type Table struct {
	Name  Name
	Right string // SELECT, INSERT, UPDATE or DELETE
}

// query is a whole statement, or a query of a WITH.
type query struct {
	name    string
	runs    bool // PostgreSQL runs it
	whole   bool // PostgreSQL runs it to its end
	several bool // it can have several rows
	reads   []source
	calls   []Call
	tables  []Table
}

// source is a query of a WITH in a list of tables.
type source struct {
	*query
	demand demand
}

// outline finds the queries of a statement, and what each of them uses. It knows
// only enough grammar to tell the name of a table from those of columns and
// aliases. In doubt, a name counts as a table.
type outline struct {
	text    string
	tokens  []token
	queries []*query
}

// queriesOf returns the statement and the queries of all its WITH clauses.
func queriesOf(text string, tokens []token) []*query {
	// Such a name can be another spelling of any other name.
	hasEscapes := func(t token) bool { return strings.HasPrefix(strings.ToUpper(text[t.begin:t.end]), `U&"`) }
	if slices.ContainsFunc(tokens, hasEscapes) {
		return nil
	}

	statement := &query{runs: true, whole: true}
	o := outline{text: text, tokens: tokens, queries: []*query{statement}}
	o.read(0, statement, nil, clause{}, asNeeded)

	for _, q := range o.queries {
		if q.runs {
			q.runSources()
		}
	}

	return o.queries
}

// runSources marks the queries that q reads, directly or through others.
func (q *query) runSources() {
	for _, s := range q.reads {
		whole := s.demand == allRows || s.demand == asNeeded && q.whole
		if !s.runs || whole && !s.whole {
			s.runs, s.whole = true, whole
			s.runSources()
		}
	}
}

// clause is the position of a token in its statement or subquery.
type clause struct {
	command   string // SELECT, INSERT, UPDATE, DELETE or MERGE; empty in an expression
	inFrom    bool   // a comma separates tables
	nextRight string // the next name is a table that needs this right; empty: it is no table
}

// read adds the tokens from i up to the unmatched closing parenthesis to q.
// visible has the queries that a name can mean, the innermost one last. outer is
// the demand for the rows of these tokens.
func (o *outline) read(i int, q *query, visible []*query, c clause, outer demand) {
	d := o.shapeOf(i).demand(outer)

	for i < len(o.tokens) && o.tokens[i].kind != closing {
		if definitions, end := o.with(i); definitions != nil {
			visible = o.define(definitions, o.keyword(i+1) == "RECURSIVE", visible)
			c.nextRight = ""
			i = end
			continue
		}

		if o.tokens[i].kind == opening {
			inner, innerDemand := clause{}, o.demandOfExpression(i)
			if c.nextRight == "SELECT" { // a subquery, or a join in parentheses
				inner, innerDemand = clause{inFrom: true, nextRight: "SELECT"}, d
			}
			o.read(i+1, q, visible, inner, innerDemand)
			c.nextRight = ""
			i = o.afterParentheses(i)
			continue
		}

		if next, ok := o.advance(c, i); ok {
			c = next
			i++
			continue
		}

		name, end := o.name(i)
		switch isCall := o.is(end, "("); {
		case name == nil:
		case c.nextRight == "SELECT" && !isCall:
			q.readFrom(name, visible, d)
		case c.nextRight != "" && c.nextRight != "SELECT":
			q.tables = append(q.tables, Table{name, c.nextRight})
		case isCall && !o.isAlias(i):
			once := c.nextRight == "SELECT" && o.keyword(i-1) == "FROM"
			q.calls = append(q.calls, Call{Function: name, Query: q.name, offset: o.tokens[i].begin, once: once})
		}
		c.nextRight = ""
		i = max(end, i+1)
	}
}

// afterFrom has the reserved words that end a list of tables.
var afterFrom = []string{
	"WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "OFFSET", "FETCH",
	"UNION", "INTERSECT", "EXCEPT", "RETURNING", "DO",
}

// advance returns the position after token i, or false if that token does not
// shape its statement.
func (o *outline) advance(c clause, i int) (clause, bool) {
	before := o.keyword(i - 1)
	isComparison := before == "DISTINCT" && (o.keyword(i-2) == "IS" || o.keyword(i-2) == "NOT")

	switch key := o.keyword(i); {
	case o.is(i-1, "."):
		return c, false
	case key == "SELECT":
		return clause{command: key}, true
	case key == "VALUES" && c.nextRight != "" && o.is(i+1, "("), slices.Contains(afterFrom, key) && before != "AS":
		return clause{command: c.command}, true
	case c == clause{} && o.beginsChange(i):
		return clause{command: key, nextRight: strings.TrimPrefix(key, "MERGE")}, true
	case key == "INTO", key == "ONLY", key == "FROM" && c.nextRight == "DELETE":
		return c, true
	case key == "FROM" && c.command != "" && !isComparison,
		key == "USING" && (c.command == "DELETE" || c.command == "MERGE") && !c.inFrom,
		key == "JOIN", key == "TABLE", c.inFrom && o.is(i, ","):
		return clause{command: c.command, inFrom: true, nextRight: "SELECT"}, true
	case key == "SET" && before == "UPDATE": // an action of MERGE
		return clause{command: c.command}, true
	}

	return c, false
}

// beginsChange reports whether token i is the first word of a change of rows.
// Those words are not reserved, so the next words decide.
func (o *outline) beginsChange(i int) bool {
	switch next := o.keyword(i + 1); o.keyword(i) {
	case "INSERT", "MERGE":
		return next == "INTO"
	case "DELETE":
		return next == "FROM"
	case "UPDATE":
		name, _ := o.name(i + 1)
		return name != nil
	}
	return false
}

// isAlias reports whether the name at token i is an alias with a list of columns.
func (o *outline) isAlias(i int) bool {
	return o.keyword(i-1) == "AS" || o.is(i-1, ")")
}

// readFrom records a name in a list of tables.
func (q *query) readFrom(name Name, visible []*query, d demand) {
	for _, other := range slices.Backward(visible) {
		if len(name) == 1 && name[0] == other.name {
			q.reads = append(q.reads, source{other, d})
			return
		}
	}

	q.tables = append(q.tables, Table{name, "SELECT"})
}

// definition is a query in a WITH clause.
type definition struct {
	name string
	body int // the index of the first token inside its parentheses
}

// with reads the WITH clause that begins at token i, and returns the index after
// it. It returns nil if no such clause begins there.
func (o *outline) with(i int) (definitions []definition, end int) {
	if o.keyword(i) != "WITH" {
		return nil, i
	}
	if o.keyword(i+1) == "RECURSIVE" && o.keyword(i+2) != "AS" && !o.is(i+2, "(") {
		i++
	}

	for more := true; more; more = o.is(i, ",") {
		name, at := o.name(i + 1)
		if o.is(at, "(") { // its columns
			at = o.afterParentheses(at)
		}
		if len(name) != 1 || o.keyword(at) != "AS" {
			break
		}

		at++
		for o.keyword(at) == "NOT" || o.keyword(at) == "MATERIALIZED" {
			at++
		}
		if !o.is(at, "(") {
			break
		}

		definitions = append(definitions, definition{name[0], at + 1})
		i = o.afterParentheses(at)
		i = o.afterOption(i, "SEARCH", "SET")
		i = o.afterOption(i, "CYCLE", "USING")
	}

	return definitions, i
}

// define reads the queries of a WITH clause, and returns those that are visible
// after it. A query sees the earlier ones, and with RECURSIVE all of them.
func (o *outline) define(definitions []definition, recursive bool, outer []*query) []*query {
	all := slices.Clone(outer)
	for _, d := range definitions {
		// PostgreSQL runs a change of rows even if nothing reads its result.
		_, main := o.with(d.body)
		changes := o.beginsChange(main)
		q := &query{name: d.name, runs: changes, whole: changes, several: o.shapeOf(main).hasSeveralRows()}
		o.queries = append(o.queries, q)
		all = append(all, q)
	}

	for n, d := range definitions {
		visible := all[:len(outer)+n]
		if recursive {
			visible = all
		}
		o.read(d.body, all[len(outer)+n], visible, clause{}, asNeeded)
	}

	return all
}

// afterOption skips an option of a recursive query, if it begins at token i. The
// option ends with its last key word and a name.
func (o *outline) afterOption(i int, first, last string) int {
	if o.keyword(i) != first {
		return i
	}

	for i < len(o.tokens) && o.keyword(i) != last {
		i++
	}
	return i + 2
}

// afterParentheses returns the index after the parentheses that open at token i.
func (o *outline) afterParentheses(i int) int {
	for depth := 0; i < len(o.tokens); i++ {
		switch o.tokens[i].kind {
		case opening:
			depth++
		case closing:
			depth--
		}
		if depth == 0 {
			break
		}
	}
	return i + 1
}

// name reads the name that begins at token i, and returns the index after it.
// It returns nil if no name begins there.
func (o *outline) name(i int) (name Name, end int) {
	for end = i; i < len(o.tokens); i += 2 {
		part := nameOf(o.text, o.tokens[i])
		if part == "" {
			break
		}

		name = append(name, part)
		end = i + 1
		if !o.is(end, ".") {
			break
		}
	}

	return name, end
}

// keyword returns token i in upper case, or "" if it is not a word.
func (o *outline) keyword(i int) string {
	if i < 0 || i >= len(o.tokens) {
		return ""
	}
	return upper(o.text, o.tokens[i])
}

func (o *outline) is(i int, text string) bool {
	return i >= 0 && i < len(o.tokens) && o.text[o.tokens[i].begin:o.tokens[i].end] == text
}

// maxNameSize is the number of bytes after which PostgreSQL cuts a name off.
const maxNameSize = 63

// nameOf returns a name as PostgreSQL reads it, or "" if the token is not a
// name. PostgreSQL changes only ASCII letters to lower case.
func nameOf(text string, t token) string {
	name := text[t.begin:t.end]
	switch {
	case t.kind == word:
		name = strings.Map(lowerASCII, name)
	case t.kind == operand && name[0] == '"':
		name = strings.ReplaceAll(name[1:len(name)-1], `""`, `"`)
	default:
		return ""
	}

	return strings.ToValidUTF8(name[:min(len(name), maxNameSize)], "")
}

func lowerASCII(r rune) rune {
	if r >= 'A' && r <= 'Z' {
		return r + 'a' - 'A'
	}
	return r
}
