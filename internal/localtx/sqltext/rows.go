package sqltext

import (
	"slices"
	"strings"
)

// Query is a statement that returns rows, split so that it fits into the WITH
// of another statement.
type Query struct {
	With string // the statement's own WITH clause, without a trailing comma; empty: it has none
	Main string // the statement after its WITH clause

	Changes bool // Main itself changes rows, so PostgreSQL always executes it completely
}

// Query splits the statement. It returns false if the statement returns no
// rows, or if PostgreSQL does not allow it in a WITH (CALL, SHOW, EXPLAIN,
// SELECT INTO).
func (s Statement) Query() (Query, bool) {
	tokens, err := tokensOf(s.Text)
	if err != nil {
		return Query{}, false
	}

	main := mainOf(s.Text, tokens)
	if main == len(tokens) || !returnsRows(s.Text, tokens[main:]) {
		return Query{}, false
	}

	begin := tokens[main].begin

	return Query{
		With:    strings.TrimRight(s.Text[:begin], " \t\n\r\f\v"),
		Main:    s.Text[begin:],
		Changes: slices.Contains(writeKeywords, upper(s.Text, tokens[main])),
	}, true
}

// IsQuery reports whether the statement reads or changes rows, as SELECT and UPDATE
// do. Commands such as CALL, LOCK and SET are no queries.
func (s Statement) IsQuery() bool {
	tokens, err := tokensOf(s.Text)
	if err != nil {
		return false
	}

	main := mainOf(s.Text, tokens)
	return main < len(tokens) && slices.Contains(mainKeywords, upper(s.Text, tokens[main]))
}

// Calls reports whether the statement calls a procedure.
func (s Statement) Calls() bool {
	tokens, err := tokensOf(s.Text)
	return err == nil && len(tokens) > 0 && upper(s.Text, tokens[0]) == "CALL"
}

func tokensOf(text string) ([]token, error) {
	var tokens []token
	for s := (scanner{text: text, allowPositional: true}); ; {
		t, err := s.next()
		if err != nil || t.kind == end {
			return tokens, err
		}
		tokens = append(tokens, t)
	}
}

// upper returns a word in upper case, and "" for other tokens.
func upper(text string, t token) string {
	if t.kind != word {
		return ""
	}
	return strings.ToUpper(text[t.begin:t.end])
}

// mainKeywords are the words with which the statement after a WITH can begin.
var mainKeywords = []string{"SELECT", "VALUES", "TABLE", "INSERT", "UPDATE", "DELETE", "MERGE"}

// writeKeywords are the first words of statements that change rows.
var writeKeywords = []string{"INSERT", "UPDATE", "DELETE", "MERGE"}

// mainOf returns the index of the token at which the main statement begins: the
// first token, or the one after the queries of a WITH. After a WITH, that token
// is one of mainKeywords, or an opening parenthesis after a closing one.
func mainOf(text string, tokens []token) int {
	if len(tokens) == 0 || upper(text, tokens[0]) != "WITH" {
		return 0
	}

	depth := 0
	for i, t := range tokens {
		behind := i > 0 && tokens[i-1].kind == closing
		switch {
		case t.kind == opening && depth == 0 && behind:
			return i
		case t.kind == opening:
			depth++
		case t.kind == closing:
			depth--
		case i > 1 && depth == 0 && beginsMain(text, tokens[i-1], t):
			return i
		}
	}

	return len(tokens)
}

// beginsMain reports whether t is the first word of the statement after a WITH.
// After a comma, such a word is only the name of another query.
func beginsMain(text string, previous, t token) bool {
	return previous.kind != other && slices.Contains(mainKeywords, upper(text, t))
}

// returnsRows reports whether a statement, given without its WITH, returns rows.
func returnsRows(text string, tokens []token) bool {
	lead := slices.IndexFunc(tokens, func(t token) bool { return t.kind != opening })
	if lead < 0 {
		return false
	}

	switch upper(text, tokens[lead]) {
	case "SELECT", "VALUES", "TABLE":
		return !hasWord(text, tokens, "INTO")
	case "WITH": // in parentheses
		return lead > 0
	case "INSERT", "UPDATE", "DELETE", "MERGE":
		return hasWord(text, tokens, "RETURNING")
	default:
		return false
	}
}

// hasWord looks for a key word outside of parentheses. The wanted words are
// reserved, so they cannot be the name of a column.
func hasWord(text string, tokens []token, key string) bool {
	return slices.Contains(wordsOutside(text, tokens), key)
}
