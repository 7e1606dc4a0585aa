package sqltext

import (
	"slices"
	"strings"
)

// xactLock is appended to the error about a session-level advisory lock.
const xactLock = "; use pg_advisory_xact_lock, whose lock ends with the transaction"

// lastingFunctions has the functions whose effect outlasts the transaction, each with
// its message.
var lastingFunctions = map[string]string{
	"pg_advisory_lock": leavesBehind + xactLock, "pg_advisory_lock_shared": leavesBehind + xactLock,
	"pg_try_advisory_lock": leavesBehind + xactLock, "pg_try_advisory_lock_shared": leavesBehind + xactLock,
	"pg_advisory_unlock": unlocks, "pg_advisory_unlock_shared": unlocks, "pg_advisory_unlock_all": unlocks,
	"dblink_connect": leavesBehind, "dblink_connect_u": leavesBehind, "setseed": leavesBehind,
}

const (
	unlocks     = " is not allowed: only the service may take or release session locks" + xactLock
	withoutTrue = " without true as its third argument" + leavesBehind
	dropped     = "; in a function, CREATE TEMPORARY TABLE with ON COMMIT DROP is possible"
)

// residue looks for a part of a statement that would leave something in the
// session, as far as the text shows it. It returns the place and the reason.
func residue(text string, tokens []token) (offset int, reason string) {
	for i, t := range tokens[:max(len(tokens)-1, 0)] {
		if tokens[i+1].kind != opening {
			continue
		}

		name := nameOf(text, t)
		if why, ok := lastingFunctions[name]; ok {
			return t.begin, name + why
		}
		if name == "set_config" && !slices.Equal(argument(text, tokens[i+1:], 2), []string{"TRUE"}) {
			return t.begin, name + withoutTrue
		}
	}

	return tokens[0].begin, residueOf(wordsOutside(text, tokens))
}

// argument returns the tokens of a call's n-th argument, counted from 0. tokens
// must begin with the call's opening parenthesis.
func argument(text string, tokens []token, n int) (found []string) {
	depth := 0
	for _, t := range tokens {
		part := text[t.begin:t.end]
		switch {
		case t.kind == opening || part == "[":
			depth++
			if depth == 1 {
				continue
			}
		case t.kind == closing || part == "]":
			depth--
		}

		switch {
		case depth == 0:
			return found
		case depth == 1 && part == ",":
			n--
		case n == 0:
			found = append(found, strings.ToUpper(part))
		}
	}

	return found
}

// wordsOutside returns the words outside of parentheses, in upper case.
func wordsOutside(text string, tokens []token) (words []string) {
	depth := 0
	for _, t := range tokens {
		switch t.kind {
		case opening:
			depth++
		case closing:
			depth--
		case word:
			if depth == 0 {
				words = append(words, upper(text, t))
			}
		}
	}

	return words
}

// residueOf returns the reason to refuse a statement that leaves a temporary
// object or a cursor in the session, or "".
func residueOf(words []string) string {
	if len(words) == 0 {
		return ""
	}

	switch words[0] {
	case "CREATE":
		made := words[:slices.IndexFunc(append(words, "TABLE"), isRelation)] // OR REPLACE, LOCAL and the like
		outlastsCommit := slices.ContainsFunc(made, isTemporary) && !containsSequence(words, "ON", "COMMIT", "DROP")
		if outlastsCommit || slices.Contains(words, "PG_TEMP") {
			return "CREATE TEMPORARY" + leavesBehind + dropped
		}
	case "DECLARE":
		if containsSequence(words, "WITH", "HOLD") {
			return "a cursor WITH HOLD" + leavesBehind
		}
	case "SELECT":
		if i := slices.Index(words, "INTO"); i > 0 && slices.ContainsFunc(words[i:min(i+3, len(words))], isTemporary) {
			return "INTO TEMPORARY" + leavesBehind + dropped
		}
	}

	return ""
}

func isRelation(word string) bool { return word == "TABLE" || word == "VIEW" || word == "SEQUENCE" }

func isTemporary(word string) bool { return word == "TEMP" || word == "TEMPORARY" }

// containsSequence reports whether row is a contiguous part of words.
func containsSequence(words []string, row ...string) bool {
	for i := range words {
		if i+len(row) <= len(words) && slices.Equal(words[i:i+len(row)], row) {
			return true
		}
	}
	return false
}
