package payload_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/payload"
)

func TestNamesInAnotherCase(t *testing.T) {
	const (
		sku    = `{"properties": {"sku": {}}}`
		draft7 = `"$schema": "http://json-schema.org/draft-07/schema#", `
		kelvin = "\u212a"
		longS  = "\u017f"
	)

	for _, tt := range []struct{ name, schema, payload, pointer string }{
		{"beside the declared name", sku, `{"sku": 1, "SKU": 2}`, "/SKU"},
		{"alone", sku, `{"Sku": 1}`, "/Sku"},
		{"escaped", sku, `{"\u0053ku": 1}`, "/Sku"},
		{"Kelvin sign", sku, `{"s` + kelvin + `u": 1}`, "/s" + kelvin + "u"},
		{"long s", sku, `{"` + longS + `ku": 1}`, "/" + longS + "ku"},
		{"only required", `{"required": ["sku"]}`, `{"sku": 1, "SKU": 2}`, "/SKU"},
		{"dependentRequired", `{"dependentRequired": {"a": ["sku"]}}`, `{"SKU": 2}`, "/SKU"},
		{"dependentSchemas", `{"dependentSchemas": {"a": ` + sku + `}}`, `{"a": 1, "SKU": 2}`, "/SKU"},
		{"dependencies", `{` + draft7 + `"dependencies": {"a": ` + sku + `}}`, `{"a": 1, "SKU": 2}`, "/SKU"},
		{"nested", `{"properties": {"a": ` + sku + `}}`, `{"b": {"SKU": 1}, "a": {"SKU": 1}}`, "/a/SKU"},
		{"items", `{"items": ` + sku + `}`, `[{"sku": 1}, 1, {"SKU": 1}]`, "/2/SKU"},
		{"prefixItems", `{"prefixItems": [{}, ` + sku + `]}`, `[{"SKU": 1}, {"SKU": 1}]`, "/1/SKU"},
		{"items of draft 7", `{` + draft7 + `"items": ` + sku + `}`, `[{"SKU": 1}]`, "/0/SKU"},
		{
			"additionalItems", `{` + draft7 + `"items": [{}], "additionalItems": ` + sku + `}`,
			`[{"SKU": 1}, {"SKU": 1}]`, "/1/SKU",
		},
		{"contains", `{"contains": ` + sku + `}`, `[{"SKU": 1}]`, "/0/SKU"},
		{"unevaluatedItems", `{"unevaluatedItems": ` + sku + `}`, `[{"SKU": 1}]`, "/0/SKU"},
		{
			"additionalProperties", `{"properties": {"a": {}}, "additionalProperties": ` + sku + `}`,
			`{"a": {"SKU": 1}, "b": {"SKU": 1}}`, "/b/SKU",
		},
		{"patternProperties", `{"patternProperties": {"^x": ` + sku + `}}`, `{"a": {"SKU": 1}, "x": {"SKU": 1}}`, "/x/SKU"},
		{"unevaluatedProperties", `{"unevaluatedProperties": ` + sku + `}`, `{"a": {"SKU": 1}}`, "/a/SKU"},
		{"$ref", `{"$ref": "#/$defs/a", "$defs": {"a": ` + sku + `}}`, `{"SKU": 1}`, "/SKU"},
		{"recursion", `{"properties": {"sku": {}, "in": {"$ref": "#"}}}`, `{"in": {"in": {"SKU": 1}}}`, "/in/in/SKU"},
		{"allOf", `{"allOf": [{}, ` + sku + `]}`, `{"SKU": 1}`, "/SKU"},
		{"anyOf", `{"anyOf": [{}, ` + sku + `]}`, `{"SKU": 1}`, "/SKU"},
		{"oneOf", `{"oneOf": [false, ` + sku + `]}`, `{"SKU": 1}`, "/SKU"},
		{"not", `{"not": {"required": ["sku"]}}`, `{"SKU": 1}`, "/SKU"},
		{"if", `{"if": ` + sku + `, "then": {}}`, `{"SKU": 1}`, "/SKU"},
		{"then", `{"if": {}, "then": ` + sku + `}`, `{"SKU": 1}`, "/SKU"},
		{"else", `{"if": {"type": "array"}, "else": ` + sku + `}`, `{"SKU": 1}`, "/SKU"},
		{
			"$dynamicRef",
			`{"$ref": "list.json", "$defs": {"item": {"$dynamicAnchor": "item", "properties": {"sku": {}}}}}`,
			`[{"SKU": 1}]`, "/0/SKU",
		},

		{"declared", sku, `{"sku": 1}`, ""},
		{"other names", sku, `{"s_ku": 1, "skus": 2, "a": 3, "A": 4}`, ""},
		{"both declared", `{"properties": {"sku": {}, "SKU": {}}}`, `{"sku": 1, "SKU": 2}`, ""},
		{"declared by another part", `{"allOf": [` + sku + `, {"required": ["SKU"]}]}`, `{"sku": 1, "SKU": 2}`, ""},
		{"declared for another place", sku, `{"sku": {"SKU": 1}, "a": [{"SKU": 1}]}`, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			const list = `{"items": {"$dynamicRef": "#item"}, "$defs": {"any": {"$dynamicAnchor": "item"}}}`
			s, err := payload.Compile(files("schema.json", tt.schema, "list.json", list), "schema.json")
			if err != nil {
				t.Fatal(err)
			}

			var want []txn.FieldError
			if tt.pointer != "" {
				want = []txn.FieldError{{Pointer: tt.pointer, Message: "differs from sku only in letter case"}}
			}
			if diff := cmp.Diff(want, s.Validate(json.RawMessage(tt.payload))); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

// The check allocates nothing for the values of a payload, even where several
// subschemas lead to the same one at every level.
func TestNamesNeedNoMemory(t *testing.T) {
	s := mustCompile(t, `{"properties": {"sku": {}}, "items": {"$ref": "#"}, "allOf": [{"items": {"$ref": "#"}}]}`)
	items := strings.Repeat(`{"sku": 1, "other": 2},`, 10_000)
	text := json.RawMessage(strings.Repeat("[", 100) + items + `{"SKU": 1}` + strings.Repeat("]", 100))

	allocations := testing.AllocsPerRun(1, func() {
		if len(s.CheckNames(text)) != 1 {
			t.Error("the last name was not found")
		}
	})
	if allocations > 200 {
		t.Errorf("got %.0f allocations for 10,000 objects, want at most 200", allocations)
	}
}
