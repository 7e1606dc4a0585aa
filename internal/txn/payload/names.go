package payload

import (
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"slices"
	"unicode"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/strictjson"
)

// This file refuses a name that differs from a declared one only in letter case.
// JSON Schema and PostgreSQL take Amount for another name than amount, while Go's
// encoding/json and other readers do not. A consumer would then read a value
// that was neither validated nor stored.
//
// A name counts as declared at a place if any subschema for that place names it,
// also an alternative that the payload does not match.

// CheckNames returns the first name in the payload that the schema declares only
// in another letter case. It reads the payload once, and builds no values. It
// leaves all other mistakes to Validate.
func (s *Schema) CheckNames(payload json.RawMessage) []txn.FieldError {
	w := nameWalker{names: s.names, json: strictjson.Open(payload), stack: make([]*nameNode, 0, 8)}
	defer w.json.Close()

	w.push(0, s.compiled)
	if wrong, ok := errors.AsType[*caseError](w.value(0)); ok {
		return []txn.FieldError{{Pointer: wrong.pointer, Message: wrong.Error()}}
	}
	return nil
}

type caseError struct{ pointer, declared string }

func (e *caseError) Error() string { return "differs from " + e.declared + " only in letter case" }

// names has a node for each subschema that validation can reach.
type names map[*jsonschema.Schema]*nameNode

// nameNode has the names that one subschema declares.
type nameNode struct {
	schema   *jsonschema.Schema
	declared map[string]bool
	byFolded map[string]string    // a declared name for each result of appendFolded
	inPlace  []*jsonschema.Schema // the subschemas for the same value, such as those of $ref and allOf
}

// namesOf collects the names of a schema that the compiler has made from the files.
func namesOf(root *jsonschema.Schema, compiler *jsonschema.Compiler, files map[string][]byte) names {
	all := make(names)
	all.add(root)

	// A dynamic reference can lead to its anchor in any file, even where no other
	// keyword leads. Such a target can have dynamic references of its own.
	for count := 0; count < len(all); {
		count = len(all)
		for _, schema := range slices.Collect(maps.Keys(all)) {
			if ref := schema.DynamicRef; ref != nil && ref.Anchor != "" {
				all.addAnchors(ref.Anchor, compiler, files)
			}
		}
	}

	for _, node := range all {
		if node.schema.DynamicRef != nil || node.schema.RecursiveRef != nil {
			node.inPlace = append(node.inPlace, all.dynamicTargets(node.schema)...)
		}
	}

	return all
}

func (all names) addAnchors(anchor string, compiler *jsonschema.Compiler, files map[string][]byte) {
	for _, file := range slices.Sorted(maps.Keys(files)) {
		location := url.URL{Scheme: scheme, Path: "/" + file, Fragment: anchor}
		if target, err := compiler.Compile(location.String()); err == nil { // most files lack the anchor
			all.add(target)
		}
	}
}

// dynamicTargets returns the subschemas to which the $dynamicRef or $recursiveRef
// of a schema may lead.
func (all names) dynamicTargets(from *jsonschema.Schema) (targets []*jsonschema.Schema) {
	for schema := range all {
		hasAnchor := from.DynamicRef != nil && schema.DynamicAnchor != "" && schema.DynamicAnchor == from.DynamicRef.Anchor
		if hasAnchor || from.RecursiveRef != nil && schema.RecursiveAnchor {
			targets = append(targets, schema)
		}
	}
	return targets
}

// add adds a schema, which may be nil, and all its subschemas.
func (all names) add(s *jsonschema.Schema) {
	if s == nil || all[s] != nil {
		return
	}

	node := &nameNode{schema: s, declared: map[string]bool{}, byFolded: map[string]string{}, inPlace: inPlaceOf(s)}
	all[s] = node
	for _, name := range declaredBy(s) {
		node.declared[name] = true
		node.byFolded[string(appendFolded(nil, []byte(name)))] = name
	}

	first, rest := itemsOf(s)
	for _, sub := range slices.Concat(
		node.inPlace, slices.Collect(maps.Values(s.Properties)), slices.Collect(maps.Values(s.PatternProperties)), first,
		[]*jsonschema.Schema{asSchema(s.AdditionalProperties), s.UnevaluatedProperties, rest, s.Contains, s.UnevaluatedItems},
	) {
		all.add(sub)
	}
}

// declaredBy returns the names of members that a schema mentions, sorted.
func declaredBy(s *jsonschema.Schema) []string {
	list := slices.AppendSeq(slices.Clone(s.Required), maps.Keys(s.Properties))
	list = slices.AppendSeq(list, maps.Keys(s.DependentSchemas))
	for name, required := range s.DependentRequired {
		list = append(append(list, name), required...)
	}
	for name, dependency := range s.Dependencies {
		required, _ := dependency.([]string)
		list = append(append(list, name), required...)
	}

	slices.Sort(list)
	return list
}

// inPlaceOf returns the subschemas that apply to the same value as s.
func inPlaceOf(s *jsonschema.Schema) []*jsonschema.Schema {
	list := slices.Concat(
		[]*jsonschema.Schema{s.Ref, s.RecursiveRef, s.Not, s.If, s.Then, s.Else}, s.AllOf, s.AnyOf, s.OneOf)
	list = slices.AppendSeq(list, maps.Values(s.DependentSchemas))
	for _, dependency := range s.Dependencies {
		list = append(list, asSchema(dependency))
	}
	if s.DynamicRef != nil {
		list = append(list, s.DynamicRef.Ref)
	}

	return slices.DeleteFunc(list, func(s *jsonschema.Schema) bool { return s == nil })
}

// itemsOf returns the schemas of an array's first items, and that of the other
// items or nil. The keywords depend on the draft.
func itemsOf(s *jsonschema.Schema) (first []*jsonschema.Schema, rest *jsonschema.Schema) {
	switch items := s.Items.(type) {
	case *jsonschema.Schema:
		return nil, items
	case []*jsonschema.Schema:
		return items, asSchema(s.AdditionalItems)
	default:
		return s.PrefixItems, s.Items2020
	}
}

// asSchema returns the value of a keyword if it is a schema, or else nil.
func asSchema(keyword any) *jsonschema.Schema {
	s, _ := keyword.(*jsonschema.Schema)
	return s
}

// appendFolded appends a form of the name that all its letter cases share. That
// covers bytes.EqualFold, which takes the Kelvin sign for a k, and the comparisons
// of Java, which also take the Turkish forms of i for an i.
func appendFolded(b, name []byte) []byte {
	for _, r := range string(name) {
		if r < utf8.RuneSelf {
			b = append(b, byte(unicode.ToUpper(r)))
			continue
		}

		r = unicode.ToLower(unicode.ToUpper(r))
		smallest := r
		for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
			smallest = min(smallest, other)
		}
		b = utf8.AppendRune(b, smallest)
	}

	return b
}

// nameWalker reads one payload. The top of its stack has the subschemas for the
// next value, each once, so the work for a value depends only on the schema.
type nameWalker struct {
	names  names
	json   *strictjson.Reader
	stack  []*nameNode
	folded []byte
}

// push adds a schema, which may be nil, and those for the same value to the part
// of the stack that begins at from.
func (w *nameWalker) push(from int, s *jsonschema.Schema) {
	node := w.names[s]
	if node == nil || slices.Contains(w.stack[from:], node) {
		return
	}

	w.stack = append(w.stack, node)
	for _, sub := range node.inPlace {
		w.push(from, sub)
	}
}

// value reads the next value. Its subschemas are stack[from:], and are removed.
func (w *nameWalker) value(from int) (err error) {
	nodes := w.stack[from:]
	switch kind := w.json.Kind(); {
	case len(nodes) > 0 && kind == '{':
		err = w.json.Each(func() error { return w.member(nodes) })
	case len(nodes) > 0 && kind == '[':
		index := -1
		err = w.json.Each(func() error {
			index++
			return w.item(nodes, index)
		})
	default:
		err = w.json.Skip()
	}

	w.stack = w.stack[:from]
	return err
}

func (w *nameWalker) member(nodes []*nameNode) error {
	name, err := w.json.Name()
	if err != nil {
		return err
	}
	if declared := w.otherCase(nodes, name); declared != "" {
		return &caseError{pointer: w.json.Pointer(), declared: declared}
	}

	from := len(w.stack)
	isEvaluated := false
	for _, node := range nodes {
		sub, matches := node.schema.Properties[string(name)]
		w.push(from, sub)
		for pattern, sub := range node.schema.PatternProperties {
			if pattern.MatchString(string(name)) {
				w.push(from, sub)
				matches = true
			}
		}

		if !matches {
			w.push(from, asSchema(node.schema.AdditionalProperties))
		}
		isEvaluated = isEvaluated || matches
	}

	for i := 0; !isEvaluated && i < len(nodes); i++ {
		w.push(from, nodes[i].schema.UnevaluatedProperties)
	}

	return w.value(from)
}

// otherCase returns the declared name from which an undeclared name differs only
// in letter case, or "".
func (w *nameWalker) otherCase(nodes []*nameNode, name []byte) string {
	for _, node := range nodes {
		if node.declared[string(name)] {
			return ""
		}
	}

	w.folded = appendFolded(w.folded[:0], name)
	for _, node := range nodes {
		if declared, ok := node.byFolded[string(w.folded)]; ok {
			return declared
		}
	}

	return ""
}

func (w *nameWalker) item(nodes []*nameNode, index int) error {
	from := len(w.stack)
	for _, node := range nodes {
		first, sub := itemsOf(node.schema)
		if index < len(first) {
			sub = first[index]
		}
		if sub == nil {
			sub = node.schema.UnevaluatedItems
		}

		w.push(from, sub)
		w.push(from, node.schema.Contains)
	}

	return w.value(from)
}
