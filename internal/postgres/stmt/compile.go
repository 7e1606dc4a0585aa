package stmt

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// macro is a piece of SQL that statements share.
type macro struct {
	params []string
	text   string
}

// maxDepth ends the expansion of a macro that uses itself.
const maxDepth = 10

// compile returns plain SQL with the lines of its source, and the names of $1, $2
// and so on.
func compile(text string, macros map[string]macro) (sql string, params []string, err error) {
	tokens, err := expand(tokenize(tidy(text)), macros, nil, 0)
	if err != nil {
		return "", nil, err
	}

	for i, token := range tokens {
		switch {
		case token == "$":
			return "", nil, fmt.Errorf("%q is not supported; use named parameters and plain quotes", token)
		case slices.Contains([]string{"'", `"`, "}", "/*", "E'", "e'"}, token):
			return "", nil, fmt.Errorf("%q is unmatched or not supported", token)
		case len(token) > 1 && token[0] == '@':
			if !slices.Contains(params, token[1:]) {
				params = append(params, token[1:])
			}
			tokens[i] = "$" + strconv.Itoa(slices.Index(params, token[1:])+1)
		}
	}

	return strings.Join(tokens, ""), params, nil
}

// tidy drops comments and empty lines. Each remaining gap is one space, or a line
// break with its indentation.
func tidy(text string) string {
	var kept strings.Builder
	gap := ""
	for _, token := range tokenize(text) {
		switch {
		case strings.HasPrefix(token, "--"):
		case !isGap(token):
			kept.WriteString(gap)
			kept.WriteString(token)
			gap = ""
		case strings.Contains(token, "\n"):
			gap = token[strings.LastIndexByte(token, '\n'):]
		default:
			gap = " "
		}
	}

	return strings.TrimSpace(kept.String())
}

// oneLine puts the SQL on one line, because pg_stat_activity shows only the first
// kilobyte of a statement.
func oneLine(sql string) string {
	tokens := tokenize(sql)
	for i, token := range tokens {
		if isGap(token) {
			tokens[i] = " "
		}
	}

	return strings.Join(tokens, "")
}

// expand replaces the macros among the tokens. If the tokens are a macro's text,
// bound has that macro's arguments.
func expand(tokens []string, macros map[string]macro, bound map[string][]string, depth int) ([]string, error) {
	var expanded []string
	for len(tokens) > 0 {
		if tokens[0] != "{" {
			expanded = append(expanded, tokens[0])
			tokens = tokens[1:]
			continue
		}

		name, args, rest, err := cutCall(tokens)
		if err != nil {
			return nil, err
		}
		tokens = rest

		if value, ok := bound[name]; ok && len(args) == 0 {
			expanded = appendIndented(expanded, value)
			continue
		}

		m, ok := macros[name]
		switch {
		case !ok:
			return nil, fmt.Errorf("the macro {%s} is unknown", name)
		case len(args) != len(m.params):
			return nil, fmt.Errorf("the macro {%s} takes %d arguments, and got %d", name, len(m.params), len(args))
		case depth == maxDepth:
			return nil, fmt.Errorf("the macro {%s} uses itself", name)
		}

		values := make(map[string][]string)
		for i, param := range m.params {
			if values[param], err = expand(args[i], macros, bound, depth); err != nil {
				return nil, err
			}
		}

		text, err := expand(tokenize(m.text), macros, values, depth+1)
		if err != nil {
			return nil, err
		}
		expanded = appendIndented(expanded, text)
	}

	return expanded, nil
}

// appendIndented appends a macro's text, and indents its further lines like the
// line that uses the macro.
func appendIndented(tokens, text []string) []string {
	indentation := ""
	for _, token := range slices.Backward(tokens) {
		if token[0] == '\n' {
			indentation = token[1:]
			break
		}
	}

	for _, token := range text {
		if token[0] == '\n' {
			token += indentation
		}
		tokens = append(tokens, token)
	}

	return tokens
}

// cutCall reads {name} or {name(a, b)} from the front of the tokens.
func cutCall(tokens []string) (name string, args [][]string, rest []string, err error) {
	if len(tokens) >= 3 && tokens[2] == "}" {
		return tokens[1], nil, tokens[3:], nil
	}

	var arg []string
	depth := 0
	for i := 3; i+1 < len(tokens) && tokens[2] == "("; i++ {
		token := tokens[i]
		switch {
		case depth == 0 && token == ")" && tokens[i+1] == "}":
			return tokens[1], append(args, arg), tokens[i+2:], nil
		case depth == 0 && token == ",":
			args = append(args, arg)
			arg = nil
			continue
		case isGap(token) && arg == nil:
			continue
		case token == "(" || token == "[":
			depth++
		case token == ")" || token == "]":
			depth--
		}
		arg = append(arg, token)
	}

	return "", nil, nil, fmt.Errorf("%.40q is not a macro, want {name} or {name(a, b)}", strings.Join(tokens, ""))
}
