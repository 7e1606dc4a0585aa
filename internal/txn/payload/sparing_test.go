package payload

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/txsvc/txsvc/internal/txn"
)

const manyValues = 5000

// countDetailed counts the errors in the validator's tree that have a location.
func countDetailed(e *jsonschema.ValidationError) (n int) {
	for _, cause := range e.Causes {
		n += countDetailed(cause)
	}
	if len(e.InstanceLocation) > 0 {
		n++
	}
	return n
}

// Each keyword for many values has the same verdicts with filters, and keeps few errors.
func TestSparingSchema(t *testing.T) {
	array := func(value string) string { return "[" + strings.Repeat(value+",", manyValues-1) + value + "]" }
	object := func(value string) string {
		members := make([]string, manyValues)
		for i := range members {
			members[i] = fmt.Sprintf(`"a%d":%s`, i, value)
		}
		return "{" + strings.Join(members, ",") + "}"
	}
	nested := func(value string) string { return "[[" + array(value) + "]]" }

	const (
		text   = `{"type":"string"}`
		draft7 = `"$schema":"http://json-schema.org/draft-07/schema#"`
	)
	for schema, shape := range map[string]func(string) string{
		`{"items":` + text + `}`:                                                        array,
		`{` + draft7 + `,"items":` + text + `}`:                                         array,
		`{` + draft7 + `,"items":[true],"additionalItems":` + text + `}`:                array,
		`{"unevaluatedItems":` + text + `}`:                                             array,
		`{"contains":` + text + `}`:                                                     array,
		`{"anyOf":[{"type":"null"},{"items":` + text + `}]}`:                            array,
		`{"additionalProperties":` + text + `}`:                                         object,
		`{"patternProperties":{"^a":` + text + `}}`:                                     object,
		`{"unevaluatedProperties":` + text + `}`:                                        object,
		`{"type":["array","string"],"items":{"$ref":"#"}}`:                              nested,
		`{"$dynamicAnchor":"n","type":["array","string"],"items":{"$dynamicRef":"#n"}}`: nested,
	} {
		s, err := CompileText([]byte(schema))
		if err != nil {
			t.Fatal(err)
		}

		if got := s.Validate([]byte(shape(`"x"`))); got != nil {
			t.Errorf("%s: got %v for a valid payload", schema, got)
		}
		if got := s.Validate([]byte(shape("1"))); len(got) == 0 || !strings.Contains(got[0].Message, " of ") {
			t.Errorf("%s: got %v, want errors about the type or the form", schema, got)
		}

		value, _ := decode([]byte(shape("1")))
		err = newSparingSchema(memoryFiles{oneFileName: []byte(schema)}, oneFileName).reset().Validate(value)
		invalid, _ := errors.AsType[*jsonschema.ValidationError](err)
		if got := countDetailed(invalid); got > 3*maxDetailed {
			t.Errorf("%s: got %d detailed errors, want at most %d", schema, got, 3*maxDetailed)
		}
	}
}

// Failed alternatives of valid items do not use up the details.
func TestOneWrongValueAmongMany(t *testing.T) {
	s, err := CompileText([]byte(`{"items":{"type":"array","anyOf":[{"items":{"type":"null"}},true]}}`))
	if err != nil {
		t.Fatal(err)
	}

	got := s.Validate([]byte("[" + strings.Repeat("[1],", manyValues) + "1]"))
	want := txn.FieldError{Pointer: "/5000", Message: "must be of type array, not number"}
	if len(got) != 1 || got[0] != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestErrorsDoNotRepeatALongName(t *testing.T) {
	s, err := CompileText([]byte(`{"properties":{"a":{"additionalProperties":{"items":false}}}}`))
	if err != nil {
		t.Fatal(err)
	}

	got := s.Validate([]byte(`{"a":{"` + strings.Repeat("x", 2*maxPointerLength) + `":[1,2]}}`))
	if want := (txn.FieldError{Pointer: "/a", Message: "is not allowed"}); len(got) != 1 || got[0] != want {
		t.Errorf("got %.100v, want %v", got, want)
	}
}
