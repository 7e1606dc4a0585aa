package sqltext

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

var (
	integerTypes = []string{"smallint", "integer", "int", "bigint", "int2", "int4", "int8"}

	// partFunctions return their first argument, or a part of it.
	partFunctions = []string{"coalesce", "nullif", "jsonb_extract_path", "jsonb_path_query_first"}

	// setFunctions return a row for each part of their first argument. The
	// numbers are the positions of the columns that have the part.
	setFunctions = map[string]int{"jsonb_array_elements": 0, "jsonb_path_query": 0, "jsonb_each": 1}

	// beforeColumn are the tokens after which an output column begins.
	beforeColumn = []string{"select", "distinct", "returning", ","}

	// beforeExpression are the other key words that an expression can follow. After
	// any other name, a parenthesis opens the arguments of a function.
	beforeExpression = []string{
		"all", "and", "between", "by", "case", "else", "for", "from", "having", "limit", "not", "offset", "on", "or",
		"symmetric", "then", "when", "where",
	}
)

// WithoutRounding returns the statement with a guard in each cast of the
// request's JSON to an integer type. PostgreSQL rounds in such a cast, so a row
// would get 2 while the message says 1.5. The guard raises 22P02 for a fraction,
// and changes nothing else: 2.0 passes, and columns keep their names.
//
// The request's JSON is a parameter, a part of one, or a name that the
// statement gives to such a part. Casts of stored JSON stay as they are, because
// an index may have the same expression.
func (s Statement) WithoutRounding() Statement {
	for _, add := range slices.Backward(s.roundingGuards()) {
		s.Text = s.Text[:add.offset] + add.text + s.Text[add.offset:]
	}
	return s
}

// offsetWithoutGuards maps an offset in the text of WithoutRounding to one in
// s.Text. An offset in a guard gives the place of the guard.
func (s Statement) offsetWithoutGuards(offset int) int {
	for _, add := range s.roundingGuards() {
		if offset > add.offset {
			offset = max(offset-len(add.text), add.offset)
		}
	}
	return offset
}

// insertion is a text to add at a byte offset.
type insertion struct {
	offset int
	text   string
}

// roundingGuards returns the insertions of WithoutRounding, in their order.
func (s Statement) roundingGuards() (guards []insertion) {
	tokens, err := tokensOf(s.Text)
	if err != nil {
		return nil
	}

	r := newRequestJSON(s, tokens)
	for i := 0; i < len(tokens); i++ {
		from, to, integer := r.integerCast(i)
		if integer == "" {
			continue
		}

		begin, end := tokens[from].begin, tokens[to-1].end
		i = to

		// The guard evaluates the value several times, which not every function
		// allows. The cast through text needs it only once, but also refuses 2.0.
		if r.callsOtherFunction(from, to) {
			guards = append(guards, insertion{begin, "("}, insertion{end, ")::text"})
			continue
		}

		// A name can also mean a column of another type, so the guard tests the type.
		// The planner would evaluate ::text before that test, but it leaves concat.
		guards = append(guards, insertion{begin, "(CASE WHEN pg_catalog.pg_typeof("}, insertion{end, fmt.Sprintf(
			`) = 'jsonb'::regtype AND (%[1]s)::text ~ '^[0-9-]+[.]0*[1-9]'`+
				` THEN pg_catalog.concat(%[1]s)::%[2]s ELSE (%[1]s)::%[2]s END)`, s.Text[begin:end], integer)})
	}

	return guards
}

// requestJSON finds the expressions of a statement that yield JSON of the
// request. Its methods take and return indexes of tokens.
type requestJSON struct {
	words                 // in lower case, unless they are quoted
	names map[string]bool // the parameters and aliases that hold such JSON
}

// noValue is the index that means that there is no such expression.
const noValue = -1

func newRequestJSON(s Statement, tokens []token) requestJSON {
	r := requestJSON{names: make(map[string]bool)}
	for _, t := range tokens {
		text := s.Text[t.begin:t.end]
		if t.kind == word {
			text = strings.ToLower(text)
		}
		r.words = append(r.words, text)
	}

	for n, name := range s.Args {
		r.names["$"+strconv.Itoa(n+1)] = types[name] == "jsonb"
	}

	// A statement can use an alias before the place that defines it.
	for known := 0; known < len(r.names); {
		known = len(r.names)
		for i := range r.words {
			r.noteAliases(i)
		}
	}

	return r
}

// integerCast reads a cast of the request's JSON to an integer type that begins
// at i. It returns the range of the value and the type, or an empty type.
func (r requestJSON) integerCast(i int) (from, to int, integer string) {
	if r.at(i) == "cast" && r.at(i+1) == "(" {
		if to = r.value(i + 2); to != noValue && r.at(to) == "as" {
			return i + 2, to, r.integerType(to + 1)
		}
		return 0, 0, ""
	}

	isInside := r.at(i-1) == "." || r.at(i-1) == ":" || r.opensArguments(i)
	if to = r.operand(i); to != noValue && !isInside && r.isCast(to) {
		return i, to, r.integerType(to + 2)
	}
	return 0, 0, ""
}

func (r requestJSON) integerType(i int) string {
	name := identifier(r.at(r.lastName(i)))
	if !slices.Contains(integerTypes, name) {
		return ""
	}
	return name
}

// value returns the index after an operand and the members that are read from
// it, as in @payload->'items'->0.
func (r requestJSON) value(i int) int {
	i = r.operand(i)
	for slices.Contains([]string{"->", "->-", "#>"}, r.at(i)) { // ->-1 is the last element
		i = r.afterKey(i + 1)
	}
	return i
}

// operand returns the index after an expression that a cast would apply to as a
// whole: a name, a call or a value in parentheses, with its subscripts.
func (r requestJSON) operand(i int) int {
	_, isSet := setFunctions[r.at(i)]

	switch last := r.lastName(i); {
	case r.at(i) == "(" && r.at(r.value(i+1)) == ")":
		i = r.afterGroup(i)
	case (isSet || slices.Contains(partFunctions, r.at(i))) && r.at(i+1) == "(":
		if next := r.at(r.value(i + 2)); next != "," && next != ")" {
			return noValue
		}
		i = r.afterGroup(i + 1)
	case r.at(last) != "" && r.names[identifier(r.at(last))] && r.at(last+1) != "(":
		i = last + 1
	default:
		return noValue
	}

	for {
		switch {
		case r.at(i) == "[":
			i = r.afterGroup(i)
		case r.isCast(i) && r.at(i+2) == "jsonb":
			i += 3
		default:
			return i
		}
	}
}

// afterKey returns the index after the right side of an operator such as ->.
func (r requestJSON) afterKey(i int) int {
	if r.at(i) == "-" {
		i++
	}
	if r.at(i) != "(" {
		i = r.lastName(i) + 1
	}

	for {
		switch {
		case r.at(i) == "(", r.at(i) == "[":
			i = r.afterGroup(i)
		case r.isCast(i):
			i = r.lastName(i+2) + 1
		default:
			return i
		}
	}
}

// afterGroup returns the index after the bracket that closes the one at i.
func (r requestJSON) afterGroup(i int) int {
	for depth := 0; i < len(r.words); i++ {
		switch r.at(i) {
		case "(", "[":
			depth++
		case ")", "]":
			depth--
		}

		if depth == 0 {
			return i + 1
		}
	}
	return noValue
}

// lastName returns the index of the last part of a qualified name.
func (r requestJSON) lastName(i int) int {
	for r.at(i+1) == "." {
		i += 2
	}
	return i
}

func (r requestJSON) isCast(i int) bool { return r.at(i) == ":" && r.at(i+1) == ":" }

// opensArguments reports whether token i is the parenthesis of a function's call.
func (r requestJSON) opensArguments(i int) bool {
	before := r.at(i - 1)
	return r.at(i) == "(" && isName(before) &&
		!slices.Contains(beforeColumn, before) && !slices.Contains(beforeExpression, before)
}

// callsOtherFunction reports whether the range calls a function that is not one
// of partFunctions.
func (r requestJSON) callsOtherFunction(from, to int) bool {
	for i := from + 1; i < to; i++ {
		if r.opensArguments(i) && !slices.Contains(partFunctions, r.at(i-1)) {
			return true
		}
	}
	return false
}

func isName(token string) bool { return token != "" && (isWordStart(token[0]) || token[0] == '"') }
