package payload

import "github.com/santhosh-tekuri/jsonschema/v6"

// The validator keeps an error of 200 bytes or more for each value that fails,
// also within an alternative of a valid payload. A million wrong items would
// fill the process's memory. So this file puts a filter before each schema that
// applies to any number of items or members. The filters change no verdict.

// maxDetailed is the number of failures that keep their details.
const maxDetailed = 1000

// errOmitted stands for each further failure.
var errOmitted = &jsonschema.ValidationError{}

// sparingSchema is a schema with filters. It is not safe for concurrent use.
type sparingSchema struct {
	root     *jsonschema.Schema
	blank    *jsonschema.Schema // accepts everything
	detailed int                // failures of the present payload that have kept their details
}

// newSparingSchema compiles files that have compiled before, so it cannot fail.
func newSparingSchema(files memoryFiles, name string) *sparingSchema {
	root, all, _ := compile(loader{files, make(memoryFiles)}, name)
	blank, _, _ := compile(loader{memoryFiles{name: []byte(`{"title": ""}`)}, make(memoryFiles)}, name)

	s := &sparingSchema{root: root, blank: blank}
	for schema := range all {
		s.addFilters(schema)
	}

	return s
}

// reset returns the schema, ready for the next payload.
func (s *sparingSchema) reset() *jsonschema.Schema {
	s.detailed = 0
	return s.root
}

func (s *sparingSchema) addFilters(schema *jsonschema.Schema) {
	for _, each := range []**jsonschema.Schema{
		&schema.Items2020, &schema.UnevaluatedItems, &schema.UnevaluatedProperties, &schema.PropertyNames,
	} {
		*each = s.filtered(*each, maxDetailed)
	}

	for _, each := range []*any{&schema.Items, &schema.AdditionalItems, &schema.AdditionalProperties} {
		if inner, ok := (*each).(*jsonschema.Schema); ok {
			*each = s.filtered(inner, maxDetailed)
		}
	}

	for pattern, inner := range schema.PatternProperties {
		schema.PatternProperties[pattern] = s.filtered(inner, maxDetailed)
	}

	schema.Contains = s.filtered(schema.Contains, 0) // no message says why an item does not match
}

// filtered returns a schema that accepts the same values as inner.
func (s *sparingSchema) filtered(inner *jsonschema.Schema, limit int) *jsonschema.Schema {
	if inner == nil {
		return nil
	}

	outer := *s.blank
	outer.Location = inner.Location
	outer.Extensions = []jsonschema.SchemaExt{filter{inner, &s.detailed, limit}}
	return &outer
}

// filter drops the details of a failure once limit failures have kept theirs.
type filter struct {
	inner    *jsonschema.Schema
	detailed *int
	limit    int
}

// Validate implements jsonschema.SchemaExt.
func (f filter) Validate(ctx *jsonschema.ValidatorContext, value any) {
	before := *f.detailed
	err := ctx.Validate(f.inner, value, nil)

	switch {
	case err == nil:
		*f.detailed = before // any failures within the value were those of alternatives
	case before < f.limit:
		*f.detailed++
		ctx.AddErr(err)
	default:
		*f.detailed = before
		ctx.AddErr(errOmitted)
	}
}
