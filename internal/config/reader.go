package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
)

// reader reads the values of the YAML tree by hand, and collects the mistakes.
// A decoder into structs would stop at the first mistake, and could not tell
// unknown fields from those of later versions. The readers of the file's parts
// embed it.
type reader struct {
	text     string
	lines    []string // of text
	problems []Problem
	warnings []Problem
}

// field is a value and its path in the file.
type field struct {
	path string
	node ast.Node
}

func (r *reader) addProblemAt(line, column int, path, format string, args ...any) {
	r.problems = append(r.problems, Problem{
		Line:    line,
		Column:  column,
		Path:    path,
		Message: fmt.Sprintf(format, args...),
	})
}

// addProblem notes a mistake at the value of the field.
func (r *reader) addProblem(f field, format string, args ...any) {
	line, column := position(f.node)
	r.addProblemAt(line, column, f.path, "%s", fmt.Sprintf(format, args...)+lookalikeHint(textOf(f.node)))
}

func position(n ast.Node) (line, column int) {
	if token := n.GetToken(); token != nil && token.Position != nil {
		return token.Position.Line, token.Position.Column
	}
	return 1, 1
}

// document returns the root of the document. If there is not exactly one
// document, it notes the mistake and returns nil.
func (r *reader) document() ast.Node {
	file, err := parser.ParseBytes([]byte(r.text), 0)
	if err != nil {
		r.addSyntaxError(err)
		return nil
	}

	var roots []ast.Node
	for _, doc := range file.Docs {
		if doc.Body != nil {
			roots = append(roots, doc.Body)
		}
	}

	switch len(roots) {
	case 0:
		r.addProblemAt(1, 1, "", "the file is empty")
		return nil
	case 1:
		return r.expand(roots[0])
	default:
		line, column := position(roots[1])
		r.addProblemAt(line, column, "", "the file must contain only one YAML document")
		return nil
	}
}

// addSyntaxError notes an error of the YAML parser. It names the cause instead,
// if that is a common one.
func (r *reader) addSyntaxError(err error) {
	located, ok := errors.AsType[yaml.Error](err)
	if !ok || located.GetToken() == nil {
		r.addProblemAt(1, 1, "", "%s", err)
		return
	}

	at := located.GetToken().Position
	if r.reportLookalikeNear(at.Line) {
		return
	}

	line := lineOf(r.lines, at.Line)
	indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]

	switch {
	case strings.HasPrefix(line, "```"):
		r.addProblemAt(at.Line, 1, "", "this line is Markdown, not YAML")
	case strings.Contains(indent, "\t"):
		r.addProblemAt(at.Line, strings.Index(indent, "\t")+1, "", "here is a tab: YAML is indented with spaces")
	default:
		r.addProblemAt(at.Line, at.Column, "", "%s", located.GetMessage())
	}
}

// entry is a key of a mapping with its value.
type entry struct {
	key  ast.Node
	name string
	field
}

// entries returns the entries of a mapping in the order of the file. For any
// other value, it records a mistake and returns false.
func (r *reader) entries(f field) ([]entry, bool) {
	mapping, ok := f.asMapping()
	if !ok {
		r.addMismatch(f, "a mapping")
		return nil, false
	}

	var list []entry
	for iter := mapping.MapRange(); iter.Next(); {
		name := iter.Key().GetToken().Value
		path := name
		if f.path != "" {
			path = f.path + "." + name
		}
		list = append(list, entry{key: iter.Key(), name: name, field: field{path, iter.Value()}})
	}

	return list, true
}

// addMismatch notes that the value has the wrong type, or an unsupported YAML tag.
func (r *reader) addMismatch(f field, want string) {
	switch f.node.(type) {
	case *ast.AliasNode: // the mistake is noted already
	case *ast.TagNode:
		r.addProblem(f, "this YAML tag is not supported")
	default:
		r.addProblem(f, "must be %s", want)
	}
}

// asMapping returns the value as a YAML mapping, or false if it is something else.
func (f field) asMapping() (ast.MapNode, bool) {
	switch n := f.node.(type) {
	case *ast.MappingNode:
		return n, true
	case *ast.MappingValueNode:
		return n, true
	default:
		return nil, false
	}
}

// addKeyProblem notes a mistake at the key.
func (r *reader) addKeyProblem(e entry, format string, args ...any) {
	line, column := position(e.key)
	r.addProblemAt(line, column, e.path, "%s", fmt.Sprintf(format, args...)+lookalikeHint(e.name))
}

// readFields calls the reader of each entry, and returns the names that it saw. An
// entry without a reader is a mistake.
func (r *reader) readFields(entries []entry, readers map[string]func(field)) map[string]bool {
	seen := make(map[string]bool)
	for _, e := range entries {
		read, ok := readers[e.name]
		if !ok {
			r.addKeyProblem(e, "unknown field; known are %s", strings.Join(slices.Sorted(maps.Keys(readers)), ", "))
			continue
		}

		seen[e.name] = true
		read(e.field)
	}

	return seen
}

func placeOf(f field) Place {
	line, column := position(f.node)
	return Place{line, column, f.path}
}

// lineOf returns the line with this number, counted from 1, without its line break.
func lineOf(lines []string, number int) string {
	if number > len(lines) {
		return ""
	}

	return strings.TrimSuffix(lines[number-1], "\r")
}
