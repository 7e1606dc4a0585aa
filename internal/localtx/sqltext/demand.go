package sqltext

import (
	"slices"
	"strings"
)

// demand says how many rows of its tables a query reads. In doubt, it is allRows.
type demand int

const (
	asNeeded demand = iota // as many as the reader of its own rows needs
	someRows               // it can stop early
	allRows
)

// aggregates are PostgreSQL's usual aggregate functions without AGG in their name.
var aggregates = []string{
	"COUNT", "SUM", "MIN", "MAX", "AVG", "EVERY", "BOOL_AND", "BOOL_OR", "BIT_AND", "BIT_OR", "BIT_XOR", "ANY_VALUE",
}

// shape has the clauses of one query, without those of its subqueries.
type shape struct {
	from, where, group bool
	limit, limitOne    bool
	aggregate, window  bool
	sorts              bool // it orders rows, or compares them with one another
}

// shapeOf reads the tokens from i up to the unmatched closing parenthesis.
func (o *outline) shapeOf(i int) (s shape) {
	for ; i < len(o.tokens) && o.tokens[i].kind != closing; i++ {
		switch key, next := o.keyword(i), o.keyword(i+1); {
		case o.tokens[i].kind == opening:
			if next != "WITH" && !slices.Contains(mainKeywords, next) {
				inner := o.shapeOf(i + 1)
				s.aggregate, s.window = s.aggregate || inner.aggregate, s.window || inner.window
			}
			i = o.afterParentheses(i) - 1
		case o.is(i+1, "(") && (slices.Contains(aggregates, key) || strings.Contains(key, "AGG")):
			s.aggregate = true
		case o.is(i-1, "."), o.keyword(i-1) == "AS": // the name of a column
		case key == "FROM" && o.keyword(i-1) != "DISTINCT":
			s.from = true
		case key == "WHERE":
			s.where = true
		case key == "GROUP":
			s.group = true
		case key == "OVER":
			s.window = true
		case key == "LIMIT" && next != "ALL" && next != "NULL":
			s.limit, s.limitOne = true, o.is(i+1, "1")
		case key == "FETCH":
			s.limit, s.limitOne = true, o.is(i+2, "1") || o.keyword(i+2) == "ROW"
		case key == "ORDER", key == "EXCEPT", key == "INTERSECT", key == "UNION" && next != "ALL",
			key == "SELECT" && next == "DISTINCT":
			s.sorts = true
		}
	}

	return s
}

// demand returns the query's demand, given the one for its own rows.
func (s shape) demand(outer demand) demand {
	switch {
	case s.aggregate, s.window, s.group, s.sorts:
		return allRows
	case s.limit:
		return someRows
	default:
		return outer
	}
}

func (s shape) hasSeveralRows() bool {
	return s.from && !s.limitOne && (!s.aggregate || s.group || s.window)
}

// demandOfExpression returns the demand for the rows of a subquery that opens at
// token i, outside a list of tables. A search that is meant to find nothing
// reads all rows.
func (o *outline) demandOfExpression(i int) demand {
	switch key := o.keyword(i - 1); {
	case key == "EXISTS" && (o.keyword(i-2) != "NOT" || !o.shapeOf(i+1).where),
		key == "IN" && o.isJoinColumn(i-2),
		(key == "ANY" || key == "SOME") && o.isJoinColumn(i-3):
		return someRows
	default:
		return allRows
	}
}

// isJoinColumn reports whether a condition begins with a column that ends at
// token i. PostgreSQL turns an IN after it into a join, which can stop at the
// first match. For another IN, it reads all rows into a hash table.
func (o *outline) isJoinColumn(i int) bool {
	for o.is(i-1, ".") {
		i -= 2
	}
	return slices.Contains([]string{"WHERE", "AND", "ON"}, o.keyword(i-1)) && nameOf(o.text, o.tokens[i]) != ""
}
