package sqltext

import (
	"slices"
	"strings"
)

// noteAliases records the names that the statement gives to a value at i.
func (r requestJSON) noteAliases(i int) {
	next := r.value(i)
	if next == noValue {
		return
	}

	if column, isSet := setFunctions[r.at(i)]; isSet {
		r.noteSetAliases(next, column)
		if r.at(i-3) == "select" && r.at(i-2) == "*" && r.at(i-1) == "from" {
			r.noteListed(i-4, column)
		}
	}

	alias := next
	if r.at(next) == "as" {
		alias++
	}
	hasAlias := alias > next || r.canBeAlias(alias) && r.endsColumn(alias+1)
	beginsColumn := slices.Contains(beforeColumn, r.at(i-1))

	if hasAlias && beginsColumn {
		r.names[identifier(r.at(alias))] = true
	}
	if (hasAlias || r.endsColumn(next)) && (beginsColumn || r.at(i-1) == "(") {
		r.noteListed(r.outputColumn(i))
	}
}

// noteSetAliases records the names of a column of one of setFunctions, whose call
// ends before next.
func (r requestJSON) noteSetAliases(next, column int) {
	if r.at(next) == "with" { // WITH ORDINALITY
		next += 2
	}
	if r.at(next) == "as" {
		next++
	}

	r.names["value"] = true
	if r.canBeAlias(next) {
		if r.at(next+1) == "(" {
			next += 2 + 2*column
		}
		r.names[identifier(r.at(next))] = true
	}
}

// outputColumn returns the parenthesis that opens the query whose output column
// begins at i, and the position of that column. It returns noValue if there is
// no such query, or if a * hides the position.
func (r requestJSON) outputColumn(i int) (open, position int) {
	for i--; i >= 0; i-- {
		switch token := r.at(i); {
		case token == ")", token == "]":
			i = r.opener(i)
		case token == "select", token == "returning":
			open, _ = r.list(i)
			return open, position
		case token == "(":
			open, _ = r.list(i - 1)
			if r.at(open+1) != "values" || r.at(i-1) != "values" && r.at(i-1) != "," {
				return noValue, 0
			}
			return open, position
		case token == "," && r.at(i-1) != "*":
			position++
		case r.endsColumn(i) && r.at(i-1) != "distinct", token == "[":
			return noValue, 0
		}
	}
	return noValue, 0
}

// opener returns the index of the bracket that the one at i closes.
func (r requestJSON) opener(i int) int {
	for depth := 0; i >= 0; i-- {
		switch r.at(i) {
		case ")", "]":
			depth++
		case "(", "[":
			depth--
		}

		if depth == 0 {
			break
		}
	}
	return i
}

// noteListed records a name in the list of columns of the query of a WITH, or of
// the subquery, that opens at the given token.
func (r requestJSON) noteListed(open, position int) {
	if r.at(open) != "(" {
		return
	}

	before, alias := open-1, r.afterGroup(open)
	for r.at(before) == "materialized" || r.at(before) == "not" {
		before--
	}
	if r.at(alias) == "as" {
		alias++
	}

	var list int
	switch {
	case r.at(before) == "as" && r.at(before-1) == ")":
		list = r.opener(before - 1)
	case slices.Contains(beforeTable, r.at(before)) && r.canBeAlias(alias) && r.at(alias+1) == "(":
		list = alias + 1
	default:
		return
	}

	if name := list + 1 + 2*position; name < r.afterGroup(list) {
		r.names[identifier(r.at(name))] = true
	}
}

var (
	// beforeTable are the tokens that a subquery in a list of tables can follow.
	beforeTable = []string{"from", "join", "lateral", "using", ","}

	// afterValue are further key words that can follow a value or a subquery.
	afterValue = []string{"in", "isnull", "notnull", "asc", "desc", "end"}
)

// canBeAlias reports whether token i is a name, and not a key word.
func (r requestJSON) canBeAlias(i int) bool {
	token := r.at(i)
	return isName(token) && !r.endsColumn(i) && !slices.Contains(beforeExpression, token) &&
		!slices.Contains(beforeTable, token) && !slices.Contains(afterValue, token)
}

// endsColumn reports whether token i ends an output column.
func (r requestJSON) endsColumn(i int) bool {
	token := r.at(i)
	return slices.Contains([]string{"", ",", ")", "from"}, token) || slices.Contains(afterFrom, strings.ToUpper(token))
}
