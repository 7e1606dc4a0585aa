package config

import (
	"regexp"
	"strings"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"

	"github.com/txsvc/txsvc/internal/localtx/sqltext"
	"github.com/txsvc/txsvc/internal/util/plaintext"
)

// YAML reads some texts differently than their authors mean them, and reports
// no error. This file finds those that would change what a kind does.

// lookalikeHint describes the first character of a short text that looks like
// another one, such as a no-break space. It returns a suffix for an error
// message, or "".
func lookalikeHint(text string) string {
	const maxLength = 200
	if len(text) > maxLength {
		return ""
	}

	if _, name := plaintext.Find(text); name != "" {
		return "; it has the character " + name
	}

	return ""
}

// textOf returns the text of a scalar as it is in the file.
func textOf(n ast.Node) string {
	if scalar, ok := n.(ast.ScalarNode); ok && scalar.GetToken() != nil {
		return scalar.GetToken().Value
	}
	return ""
}

// reportLookalikeNear looks for a character that looks like another one, in the line
// of a syntax error and in the line before. It notes the character as the
// cause, and returns true if it finds one.
func (r *reader) reportLookalikeNear(line int) bool {
	for _, number := range []int{line, line - 1} {
		text := lineOf(r.lines, max(number, 1))
		if comment := strings.Index(text, "#"); comment >= 0 {
			text = text[:comment]
		}

		if offset, name := plaintext.Find(text); name != "" {
			r.addProblemAt(max(number, 1), len([]rune(text[:offset]))+1, "", "here is the character %s", name)
			return true
		}
	}

	return false
}

// reportBlank adds a tab or an unusual space that may have caused the problems,
// unless a problem names such a character already.
func (r *reader) reportBlank() {
	for _, p := range r.problems {
		if strings.Contains(p.Message, "U+") || strings.Contains(p.Message, "here is a tab") {
			return
		}
	}

	if blank, found := plaintext.BlankInYAML(r.text); found {
		r.addProblemAt(blank.Line, blank.Column, "", "%s", blank.Cause)
	}
}

// reportMisreadSQL notes where YAML reads a statement differently than its author
// means it, and returns true if it does.
func (r *sqlReader) reportMisreadSQL(f field, text string) bool {
	start, _ := position(f.node)
	switch n := f.node.(type) {
	case *ast.LiteralNode:
		if strings.HasPrefix(n.Start.Value, "|") {
			return false
		}
	case *ast.StringNode:
		if n.Token.Type == token.StringType && r.reportTruncatedSQL(f, text) {
			return true
		}
	}

	return r.reportFoldedComment(f, text, start)
}

// reportFoldedComment finds an SQL comment that swallows the next line, because
// YAML has folded the lines into one.
func (r *sqlReader) reportFoldedComment(f field, text string, start int) bool {
	for _, comment := range sqltext.Comments(text) {
		for number := start; number <= len(r.lines); number++ {
			before, rest, found := strings.Cut(r.lines[number-1], "--")
			rest = strings.TrimRight(rest, " \t\r")
			if !found || !strings.HasPrefix(comment, "--"+rest) {
				continue
			}

			if strings.TrimRight(comment, " \t\r\n") != "--"+rest {
				r.addProblemAt(number, len([]rune(before))+1, f.path,
					"this comment would hide the following lines, because YAML joins them into one line: "+
						"write the SQL after a |")
				return true
			}
			break
		}
	}

	return false
}

// commentLikeOperator matches PostgreSQL's JSON operators that YAML reads as
// the beginning of a comment.
var commentLikeOperator = regexp.MustCompile(`\s(#>>?|#-)`)

// reportTruncatedSQL finds a statement without quotes that YAML has cut off at
// the operator #>, because it looks like a comment.
func (r *sqlReader) reportTruncatedSQL(f field, text string) bool {
	line, column := position(f.node)
	source := []rune(r.linesWith(line, column, len(strings.Fields(text))+1))
	if column > len(source) {
		return false
	}

	written := string(source[column-1:])
	at := commentLikeOperator.FindStringSubmatchIndex(written)
	if at == nil {
		return false
	}

	// YAML has cut the statement only if the text ends at the operator.
	beforeOperator := strings.Join(strings.Fields(written[:at[0]]), " ")
	if beforeOperator != strings.Join(strings.Fields(text), " ") {
		return false
	}

	before := written[:at[2]]
	line += strings.Count(before, "\n")
	if i := strings.LastIndexByte(before, '\n'); i >= 0 {
		before = before[i+1:]
		column = 1
	}

	r.addProblemAt(line, column+len([]rune(before)), f.path,
		"YAML takes %s and the rest of the line for a comment: write the SQL after a |", written[at[2]:at[3]])
	return true
}

// linesWith returns the file's lines from one on, until they have that many words
// from a column on.
func (r *reader) linesWith(line, column, words int) string {
	if line < 1 || line > len(r.lines) {
		return ""
	}

	first := []rune(r.lines[line-1])
	words -= len(strings.Fields(string(first[min(column-1, len(first)):])))

	end := line
	for ; words > 0 && end < len(r.lines); end++ {
		words -= len(strings.Fields(r.lines[end]))
	}

	return strings.Join(r.lines[line-1:end], "\n")
}
