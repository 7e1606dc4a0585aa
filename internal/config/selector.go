package config

import (
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"

	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
)

// selectorReader reads selectors.
type selectorReader struct {
	*reader
	types selector.Registry

	// unchecked reads an unknown type like a user's own, and lets no type check
	// its options.
	unchecked bool
}

// selector reads a selector, and lets the selector's own type check the options.
func (r *selectorReader) selector(f field) selector.Spec {
	before := len(r.problems)
	spec, ok := r.spec(f, true)
	if !ok || r.unchecked {
		return spec
	}

	_, err := r.types.New(spec)
	for _, optionErr := range selector.OptionErrors(err) {
		r.addOptionError(f, optionErr, before)
	}

	for _, warning := range spec.Warnings() {
		path, line, column := r.locate(f, warning.Pointer)
		r.warnings = append(r.warnings, Problem{Line: line, Column: column, Path: path, Message: warning.Err.Error()})
	}

	return spec
}

// spec reads one selector. Selectors can be nested, and only the outermost may
// have on_change. If the type is unknown, spec ignores all other fields. It
// returns false if the options cannot be checked.
func (r *selectorReader) spec(f field, outermost bool) (selector.Spec, bool) {
	entries, ok := r.entries(f)
	if !ok {
		return selector.Spec{}, false
	}

	i := slices.IndexFunc(entries, func(e entry) bool { return e.name == "type" })
	if i < 0 {
		r.addProblem(f, "type is required")
		return selector.Spec{}, false
	}

	spec := selector.Spec{Type: r.string(entries[i].field)}
	if spec.Type == "" {
		return spec, false
	}

	before := len(r.problems)
	known := map[string]func(field){"type": func(field) {}}
	if outermost {
		known["on_change"] = func(f field) { spec.OnChange = txn.OnChange(r.string(f)) }
	}

	switch exists, own := r.types.Has(spec.Type); {
	case own, !exists && r.unchecked:
		spec.Options = r.options(f, known)
		entries = slices.DeleteFunc(entries, func(e entry) bool { return known[e.name] == nil })
	case spec.Type == selector.TypeJavaHash:
		known["key_type"] = func(f field) { spec.KeyType = r.string(f) }
	case spec.Type == selector.TypeLanes:
		spec.Lanes = new(selector.Lanes)
		// r.string has noted an empty value; the fallback avoids a second error.
		known["by"] = func(f field) { spec.Lanes.By = cmp.Or(r.string(f), "selector_arg") }
		known["lanes"] = func(f field) { spec.Lanes.Lanes = r.lanes(f) }
		known["within"] = func(f field) { spec.Lanes.Within = r.within(f) }
	case !exists:
		return spec, true
	}

	r.readFields(entries, known)

	return spec, len(r.problems) == before || spec.Options == nil
}

// within reads the selector that picks a queue inside a lane: the name of a
// type, or a whole selector.
func (r *selectorReader) within(f field) selector.Spec {
	if _, ok := f.asMapping(); ok {
		spec, _ := r.spec(f, false)
		return spec
	}
	return selector.Spec{Type: r.string(f)}
}

func (r *selectorReader) lanes(f field) []selector.Lane {
	entries, _ := r.entries(f)
	lanes := make([]selector.Lane, 0, len(entries))
	for _, e := range entries {
		lane := selector.Lane{Name: e.name}
		fields, _ := r.entries(e.field)
		r.readFields(fields, map[string]func(field){
			"queues": func(f field) { lane.Queues = readList(r.reader, f, r.queueRef) },
			"share":  func(f field) { lane.Share = r.number(f) },
			"match":  func(f field) { lane.Match = readList(r.reader, f, r.string) },
		})
		lanes = append(lanes, lane)
	}

	return lanes
}

func (r *selectorReader) queueRef(f field) selector.QueueRef {
	switch n := f.node.(type) {
	case *ast.IntegerNode:
		id := r.number(f)
		if id > math.MaxInt32 {
			r.addProblem(f, "is too large for the id of a queue")
			return selector.QueueRef{}
		}
		return selector.QueueRef{ID: int(id)}
	case *ast.StringNode:
		ref, err := selector.ParseQueueRef(n.Value)
		if err != nil {
			r.addProblem(f, "%v", err)
		}
		return ref
	default:
		r.addMismatch(f, "a queue's id, or broker and id like broker-a:0")
		return selector.QueueRef{}
	}
}

// options returns a decoder for all fields of the mapping that are not known,
// or nil if there are none.
func (r *selectorReader) options(f field, known map[string]func(field)) selector.Decode {
	var values []*ast.MappingValueNode
	mapping, _ := f.asMapping()
	for iter := mapping.MapRange(); iter.Next(); {
		if known[iter.Key().GetToken().Value] == nil {
			values = append(values, iter.KeyValue())
		}
	}

	if len(values) == 0 {
		return nil
	}

	node := ast.Mapping(f.node.GetToken(), false, values...)
	ast.Walk(tagFinder{r.reader, f.path}, node)

	return func(into any) error { return yaml.NodeToValue(node, into, yaml.Strict()) }
}

// tagFinder notes anchors, aliases and tags that are left in a selector's options
// as mistakes.
type tagFinder struct {
	r    *reader
	path string
}

// Visit implements ast.Visitor.
func (t tagFinder) Visit(node ast.Node) ast.Visitor {
	switch node.(type) {
	case *ast.AnchorNode, *ast.AliasNode, *ast.TagNode:
		t.r.addMismatch(field{t.path, node}, "")
		return nil
	}
	return t
}

// addOptionError notes a mistake that a selector found in its options. It skips the
// mistake as a duplicate if r.problems[before:] already has one for that
// option.
func (r *selectorReader) addOptionError(f field, optionErr *selector.OptionError, before int) {
	path, line, column := r.locate(f, optionErr.Pointer)
	message := optionErr.Err.Error()
	if at, ok := errors.AsType[yaml.Error](optionErr.Err); ok && at.GetToken() != nil {
		// Use only the position and the message, because the YAML library's
		// full text also quotes lines of the file.
		position := at.GetToken().Position
		line = position.Line
		column = position.Column
		message = strings.TrimSuffix(message, at.Error()) + decodeMessage(at)
	}

	known := func(p Problem) bool { return within(p.Path, path) || within(path, p.Path) }
	if path == f.path || !slices.ContainsFunc(r.problems[before:], known) {
		r.addProblemAt(line, column, path, "%s", message)
	}
}

// decodeMessage returns the message of a YAML error. For a type mismatch, it
// names only the wanted and the given type.
func decodeMessage(err yaml.Error) string {
	if mismatch, ok := errors.AsType[*yaml.TypeError](err); ok {
		return fmt.Sprintf("must be %s, not %s", mismatch.DstType, mismatch.SrcType)
	}
	return err.GetMessage()
}

// within reports whether the inner path equals the outer one or continues it.
func within(inner, outer string) bool {
	rest, ok := strings.CutPrefix(inner, outer)
	return ok && (rest == "" || rest[0] == '.' || rest[0] == '[')
}

// locate returns the place in the file that a JSON Pointer names, or the
// nearest place around it. The place of a mapping is its key.
func (r *selectorReader) locate(f field, pointer string) (path string, line, column int) {
	line, column = position(f.node)
	for token := range jsontext.Pointer(pointer).Tokens() {
		next, key, ok := followToken(f, token)
		if !ok {
			break
		}

		if _, isMapping := next.asMapping(); isMapping {
			line, column = position(key)
		} else {
			line, column = position(next.node)
		}
		f = next
	}

	return f.path, line, column
}

// followToken follows one token of a JSON Pointer into a mapping or a list. key
// is the node at which errors about next are reported.
func followToken(f field, token string) (next field, key ast.Node, ok bool) {
	if mapping, isMapping := f.asMapping(); isMapping {
		for iter := mapping.MapRange(); iter.Next(); {
			if iter.Key().GetToken().Value == token {
				return field{f.path + "." + token, iter.Value()}, iter.Key(), true
			}
		}
	}

	if list, isList := f.node.(*ast.SequenceNode); isList {
		if i, err := strconv.Atoi(token); err == nil && i >= 0 && i < len(list.Values) {
			return field{f.path + "[" + token + "]", list.Values[i]}, list.Values[i], true
		}
	}

	return field{}, nil, false
}
