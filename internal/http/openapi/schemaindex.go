package openapi

import (
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"
)

// The drafts of JSON Schema, as far as keywords differ between them. OpenAPI
// 3.1 uses 2020-12.
const (
	draft4 = iota
	draft7 // draft 6 has the same keywords
	draft2019
	draft2020
)

// draftOf returns the draft that a schema names. A schema that names none has
// the draft of the schema around it.
func draftOf(schema any, parent int) int {
	named, _ := get(schema, "$schema").(string)
	switch {
	case strings.Contains(named, "draft-04"):
		return draft4
	case strings.Contains(named, "draft-06"), strings.Contains(named, "draft-07"):
		return draft7
	case strings.Contains(named, "2019-09"):
		return draft2019
	case strings.Contains(named, "2020-12"):
		return draft2020
	default:
		return parent
	}
}

// subschema is a schema or a part of one, with its position in a JSON Schema
// document.
type subschema struct {
	schema         any
	at             string   // JSON Pointer from the root
	label          string   // last part of its name if it becomes an OpenAPI component
	describesValue bool     // it is directly below a keyword of valueKeywords
	base           *url.URL // the URL that its references are relative to
	draft          int
}

// schemaIndex finds the schema that a reference means.
type schemaIndex struct {
	tree             any
	subschemas       map[string]*subschema // by JSON Pointer
	pointers         map[string]string     // JSON Pointers, by the URI of the schema
	ambiguousAnchors map[string]bool       // dynamic anchors that several schemas have
}

func indexSchema(document json.RawMessage) (*schemaIndex, error) {
	tree, err := orderedJSON.Decode(document)
	if err != nil {
		return nil, errors.New("it has a number that is too large")
	}

	x := &schemaIndex{
		tree:             tree,
		subschemas:       make(map[string]*subschema),
		pointers:         make(map[string]string),
		ambiguousAnchors: make(map[string]bool),
	}

	base := &url.URL{Scheme: "schema", Path: "/"} // until the schema names its own URI
	x.pointers[base.String()] = ""
	x.register(&subschema{schema: tree, base: base, draft: draftOf(tree, draft2020), describesValue: true})

	return x, nil
}

// register records a schema and all schemas within it.
func (x *schemaIndex) register(p *subschema) {
	x.subschemas[p.at] = p

	schema, isObject := p.schema.(yaml.MapSlice)
	if !isObject {
		return
	}

	x.addIDs(p, schema)
	mapSubschemas(schema, p.at, func(at, label string, part any, describesValue bool) any {
		x.register(&subschema{
			schema:         part,
			at:             at,
			label:          labelOf(label),
			describesValue: describesValue,
			base:           p.base,
			draft:          draftOf(part, p.draft),
		})
		return part
	})
}

// addIDs records the URIs that a schema gives itself.
func (x *schemaIndex) addIDs(p *subschema, schema yaml.MapSlice) {
	keyword := "$id"
	if p.draft == draft4 {
		keyword = "id"
	}

	if id, ok := get(schema, keyword).(string); ok {
		if own, err := p.base.Parse(id); err == nil {
			x.pointers[own.String()] = p.at
			if !strings.HasPrefix(id, "#") { // before draft 2019-09, an id that begins with # is an anchor
				own.Fragment = ""
				p.base = own
				x.pointers[own.String()] = p.at
			}
		}
	}

	if anchor, ok := get(schema, "$anchor").(string); ok {
		x.pointers[p.base.String()+"#"+anchor] = p.at
	}
	if anchor, ok := get(schema, "$dynamicAnchor").(string); ok {
		_, known := x.pointers["#"+anchor]
		x.ambiguousAnchors[anchor] = known
		x.pointers["#"+anchor] = p.at
		x.pointers[p.base.String()+"#"+anchor] = p.at
	}
}

// resolve returns the target of the reference "to", which occurs in the schema
// "from".
func (x *schemaIndex) resolve(from *subschema, to string) (*subschema, error) {
	target, err := from.base.Parse(to)
	if err != nil {
		return nil, fmt.Errorf("it refers to %s", to)
	}

	fragment := target.Fragment
	if x.ambiguousAnchors[fragment] {
		return nil, fmt.Errorf("#%s means another schema in each place", fragment)
	}
	if at, ok := x.pointers[target.String()]; ok {
		return x.subschemas[at], nil
	}

	target.Fragment = ""
	resource, ok := x.pointers[target.String()]
	if !ok || fragment != "" && !strings.HasPrefix(fragment, "/") {
		return nil, fmt.Errorf("it refers to %s, which is not a part of it", to)
	}

	return x.find(resource, resource+fragment)
}

// find returns the schema at the pointer. It also finds schemas in places where
// no keyword expects one.
func (x *schemaIndex) find(within, at string) (*subschema, error) {
	if p := x.subschemas[at]; p != nil {
		return p, nil
	}

	value := x.tree
	label := ""
	for token := range jsontext.Pointer(at).Tokens() {
		label = token
		switch v := value.(type) {
		case yaml.MapSlice:
			value = get(v, token)
		case []any:
			i, err := strconv.Atoi(token)
			if err != nil || i < 0 || i >= len(v) {
				return nil, fmt.Errorf("it refers to %s, which it does not have", at)
			}
			value = v[i]
		}
	}

	parent := x.subschemas[within]
	x.register(&subschema{
		schema:         value,
		at:             at,
		label:          labelOf(label),
		describesValue: true,
		base:           parent.base,
		draft:          draftOf(value, parent.draft),
	})

	return x.subschemas[at], nil
}

// labelOf turns the name of a schema, which may be the name of a file, into a
// part of a component's name.
func labelOf(name string) string {
	name = strings.TrimSuffix(name[strings.LastIndexByte(name, '/')+1:], ".json")
	name = strings.Map(func(r rune) rune {
		isLetter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z'
		isDigit := r >= '0' && r <= '9'
		if isLetter || isDigit || strings.ContainsRune("_-", r) {
			return r
		}
		return '_'
	}, name)

	if normalizeName(name) == "" {
		return "part"
	}

	return name
}

// The keywords that contain subschemas: a single one, a list, or a map by name.
// A subschema below a keyword of valueKeywords describes a whole value, and so may
// become a type in a generated client. Others, as below allOf, only add
// constraints.
var (
	valueKeywords = []string{
		"items", "additionalItems", "additionalProperties", "properties", "patternProperties",
		"prefixItems", "oneOf", "anyOf", "$defs", "definitions",
	}
	singleSchemaKeywords = []string{
		"items", "additionalItems", "additionalProperties", "unevaluatedProperties",
		"unevaluatedItems", "contains", "propertyNames", "not", "if", "then", "else",
		"contentSchema",
	}
	listKeywords = []string{"items", "prefixItems", "allOf", "anyOf", "oneOf"}
	mapKeywords  = []string{
		"properties", "patternProperties", "dependentSchemas", "dependencies", "$defs",
		"definitions",
	}
)

// mapSubschemas returns a copy of the schema in which each direct subschema is
// replaced by the result of visit. visit gets the subschema's JSON Pointer, its
// name or keyword, the subschema, and whether its keyword is in valueKeywords.
func mapSubschemas(
	schema yaml.MapSlice, at string, visit func(at, label string, part any, describesValue bool) any,
) yaml.MapSlice {
	result := slices.Clone(schema)
	for i, member := range schema {
		keyword, _ := member.Key.(string)
		within := at + "/" + keyword
		describesValue := slices.Contains(valueKeywords, keyword)

		switch value := member.Value.(type) {
		case []any:
			if slices.Contains(listKeywords, keyword) {
				parts := make([]any, len(value))
				for j, part := range value {
					parts[j] = visit(within+"/"+strconv.Itoa(j), keyword, part, describesValue)
				}
				result[i].Value = parts
			}
		case yaml.MapSlice:
			switch {
			case slices.Contains(mapKeywords, keyword):
				parts := slices.Clone(value)
				for j, part := range value {
					name, _ := part.Key.(string)
					// Skip the lists of property names that "dependencies" may have.
					if _, isNames := part.Value.([]any); !isNames {
						pointer := string(jsontext.Pointer(within).AppendToken(name))
						parts[j].Value = visit(pointer, name, part.Value, describesValue)
					}
				}
				result[i].Value = parts
			case slices.Contains(singleSchemaKeywords, keyword):
				result[i].Value = visit(within, keyword, value, describesValue)
			}
		}
	}

	return result
}

// upgradeKeywords replaces the keywords of earlier drafts by those of 2020-12.
func upgradeKeywords(schema yaml.MapSlice, draft int) yaml.MapSlice {
	if draft == draft2020 {
		return schema
	}

	result := make(yaml.MapSlice, 0, len(schema)+1)
	_, isTuple := get(schema, "items").([]any)
	for _, member := range schema {
		switch keyword := member.Key; {
		case keyword == "items" && isTuple:
			member.Key = "prefixItems"
		case keyword == "additionalItems" && !isTuple:
			continue
		case keyword == "additionalItems":
			member.Key = "items"
			if member.Value == false {
				member.Value = yaml.MapSlice{{Key: "not", Value: yaml.MapSlice{}}}
			}
		case keyword == "dependencies":
			result = append(result, splitDependencies(member.Value)...)
			continue
		// In draft 4 this is a flag beside the limit.
		case draft == draft4 && (keyword == "exclusiveMinimum" || keyword == "exclusiveMaximum"):
			continue
		case draft == draft4 && keyword == "minimum" && get(schema, "exclusiveMinimum") == true:
			member.Key = "exclusiveMinimum"
		case draft == draft4 && keyword == "maximum" && get(schema, "exclusiveMaximum") == true:
			member.Key = "exclusiveMaximum"
		}

		result = append(result, member)
	}

	return result
}

// splitDependencies splits the old keyword dependencies in two: dependentRequired has
// lists of names, and dependentSchemas has schemas.
func splitDependencies(dependencies any) yaml.MapSlice {
	var required, schemas yaml.MapSlice
	members, _ := dependencies.(yaml.MapSlice)
	for _, member := range members {
		if _, isNames := member.Value.([]any); isNames {
			required = append(required, member)
		} else {
			schemas = append(schemas, member)
		}
	}

	var result yaml.MapSlice
	if len(required) > 0 {
		result = append(result, yaml.MapItem{Key: "dependentRequired", Value: required})
	}
	if len(schemas) > 0 {
		result = append(result, yaml.MapItem{Key: "dependentSchemas", Value: schemas})
	}

	return result
}
