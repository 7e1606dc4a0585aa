package sqltext

import (
	"cmp"
	"strconv"
	"strings"
)

// Field is a place where a statement reads a member of a JSON parameter, such
// as (@payload->'amount')::text::bigint.
type Field struct {
	Param string   // Payload, LocalArg or SelectorArg
	Path  []string // names of members, and indexes of arrays
	Text  bool     // the member is read as text, with ->> or #>>
	Cast  string   // the first word of the type that the member is cast to, in lower case; empty: there is no cast
	// ViaText says that the member's JSON is cast to text first, and then to Cast.
	ViaText bool
	// Column is the column that gets the member: its place in the VALUES of an
	// INSERT, or the left side of =, or else its own name.
	Column string
}

// Fields returns the members that the statement reads by a constant path.
func (s Statement) Fields() (fields []Field) {
	var w words
	scan := scanner{text: s.Text, allowPositional: true}
	for t, err := scan.next(); err == nil && t.kind != end; t, err = scan.next() {
		w = append(w, s.Text[t.begin:t.end])
	}

	for i := range w {
		for n, name := range s.Args {
			if w.at(i) != "$"+strconv.Itoa(n+1) || types[name] != "jsonb" {
				continue
			}

			f := Field{Param: name}
			behind := w.path(&f, i+len([]string{"$1", ":", ":", "jsonb", ")"}))
			f.Cast, f.ViaText = w.cast(i-2, behind)
			if len(f.Path) > 0 {
				f.Column = cmp.Or(w.column(i), f.Path[len(f.Path)-1])
				fields = append(fields, f)
			}
		}
	}

	return fields
}

// words are the tokens of a statement as texts.
type words []string

func (w words) at(i int) string {
	if i < 0 || i >= len(w) {
		return ""
	}
	return w[i]
}

// path reads operators and subscripts from token i on into the field, and
// returns the index of the next token.
func (w words) path(f *Field, i int) int {
	for !f.Text {
		operator := w.at(i)
		key, ok := constant(w.at(i + 1))

		switch {
		case ok && (operator == "->" || operator == "->>"):
			f.Path = append(f.Path, key)
			i += 2
		case ok && (operator == "#>" || operator == "#>>"):
			for key := range strings.SplitSeq(strings.Trim(key, "{}"), ",") {
				f.Path = append(f.Path, strings.Trim(key, ` "`))
			}
			i += 2
		case ok && operator == "[" && w.at(i+2) == "]":
			f.Path = append(f.Path, key)
			i += 3
		default:
			return i
		}
		f.Text = strings.HasSuffix(operator, ">>")
	}

	return i
}

// cast returns the type that the expression between two tokens is cast to, or "".
// For ::text::bigint, it returns bigint and true.
func (w words) cast(before, behind int) (name string, viaText bool) {
	castAt := func(i int) bool { return w.at(i) == ":" && w.at(i+1) == ":" }

	at := -1
	switch {
	case w.at(behind-1) == "]" && castAt(behind):
		at = behind + 2
	case w.at(before) != "(":
	case w.at(behind) == ")" && castAt(behind+1):
		at = behind + 3
	case strings.EqualFold(w.at(before-1), "cast") && strings.EqualFold(w.at(behind), "as"):
		at = behind + 1
	}

	if strings.EqualFold(w.at(at), "text") && castAt(at+1) {
		return strings.ToLower(w.at(at + 3)), true
	}
	return strings.ToLower(w.at(at)), false
}

// column returns the column that the expression with token i is assigned to, or "".
func (w words) column(i int) string {
	for i--; w.at(i) == "(" || strings.EqualFold(w.at(i), "cast"); i-- {
		if strings.EqualFold(w.at(i-1), "values") {
			break
		}
	}
	if w.at(i) == "=" {
		return identifier(w.at(i - 1))
	}

	open, position := w.list(i)
	if !strings.EqualFold(w.at(open-1), "values") || w.at(open-2) != ")" {
		return ""
	}

	columns, _ := w.list(open - 3)
	return identifier(w.at(columns + 1 + 2*position))
}

// list returns the index of the parenthesis that opens the list with token i,
// and the number of commas between the two.
func (w words) list(i int) (open, commas int) {
	for depth := 0; i >= 0; i-- {
		switch token := w[i]; {
		case token == "(" && depth == 0:
			return i, commas
		case token == "(", token == "[":
			depth--
		case token == ")", token == "]":
			depth++
		case token == "," && depth == 0:
			commas++
		}
	}
	return -1, 0
}

func identifier(token string) string {
	if strings.HasPrefix(token, `"`) {
		return strings.Trim(token, `"`)
	}
	return strings.ToLower(token)
}

// constant returns the value of a plain string or number.
func constant(token string) (string, bool) {
	if len(token) >= 2 && token[0] == '\'' {
		return strings.ReplaceAll(token[1:len(token)-1], "''", "'"), true
	}
	return token, token != "" && isDigit(token[0])
}
