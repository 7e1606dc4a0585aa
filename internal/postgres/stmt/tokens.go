package stmt

import (
	"strings"
	"unicode/utf8"
)

// tokenize splits a text into quoted strings and names, comments, spaces,
// parameters, words and single characters. Statements may not use the other
// ways to quote and to comment, which are E'…', $$…$$ and /* … */.
//
// Each start of the program runs it on all statements, and a regular expression
// is too slow for that.
func tokenize(text string) []string {
	var tokens []string
	for text != "" {
		n := tokenLength(text)
		tokens = append(tokens, text[:n])
		text = text[n:]
	}

	return tokens
}

// tokenLength returns the bytes of the first token. An unmatched quote is a token
// of its own.
func tokenLength(text string) int {
	first, rest := text[0], text[1:]

	switch {
	case first == '\'' || first == '"':
		return strings.IndexByte(rest, first) + 2
	case strings.HasPrefix(text, "--"):
		return runLength(text, func(c byte) bool { return c != '\n' })
	case strings.HasPrefix(text, "/*"), strings.HasPrefix(text, "E'"), strings.HasPrefix(text, "e'"):
		return 2
	case isSpace(first):
		return runLength(text, isSpace)
	case first == '@' && rest != "" && beginsName(rest[0]):
		return 1 + runLength(rest, isInWord)
	case isInWord(first):
		return runLength(text, isInWord)
	default:
		_, size := utf8.DecodeRuneInString(text)
		return size
	}
}

// runLength returns the number of leading bytes that match.
func runLength(text string, matches func(byte) bool) int {
	n := 0
	for n < len(text) && matches(text[n]) {
		n++
	}

	return n
}

// isGap reports whether a token is white space.
func isGap(token string) bool { return isSpace(token[0]) }

func isSpace(c byte) bool    { return c == ' ' || c == '\t' || c == '\n' || c == '\f' || c == '\r' }
func beginsName(c byte) bool { return c == '_' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' }
func isInWord(c byte) bool   { return beginsName(c) || '0' <= c && c <= '9' }
