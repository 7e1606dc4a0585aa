package contract

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/santhosh-tekuri/jsonschema/v6"
)

// CheckAnswer returns an error unless the document allows this answer to the
// request. It checks JSON bodies itself, because kin-openapi compiles the
// schema again for each answer, which takes far longer than the request.
func CheckAnswer(to *openapi3filter.RequestValidationInput, status int, header http.Header, body []byte) error {
	var media *openapi3.MediaType
	contentType := header.Get("Content-Type")
	response := to.Route.Operation.Responses.Status(status)
	if response != nil && strings.HasSuffix(contentType, "json") {
		media = response.Value.Content.Get(contentType)
	}
	isJSON := media != nil && media.Schema != nil && to.Request.Method != http.MethodHead

	err := openapi3filter.ValidateResponse(context.Background(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: asOpenAPI30(to),
		Status:                 status,
		Header:                 header,
		Body:                   io.NopCloser(bytes.NewReader(body)),
		Options:                &openapi3filter.Options{IncludeResponseStatus: true, ExcludeResponseBody: isJSON},
	})
	if err != nil || !isJSON {
		return err
	}

	if contentType != "application/x-ndjson" {
		return validate(to.Route.Spec, media.Schema, body)
	}

	// OpenAPI 3.1 cannot give the lines of an answer a schema.
	schema := "ReconciliationLine"
	if to.Route.Path == "/v1/dead-letters/replays" {
		schema = "ReplayLine"
	}
	for line := range bytes.Lines(body) {
		if err := validate(to.Route.Spec, to.Route.Spec.Components.Schemas[schema], line); err != nil {
			return err
		}
	}

	return nil
}

// asOpenAPI30 returns a copy of the input whose document claims to be of OpenAPI
// 3.0. kin-openapi then checks headers and parameters without compiling their
// schemas each time. These schemas mean the same in both versions.
func asOpenAPI30(in *openapi3filter.RequestValidationInput) *openapi3filter.RequestValidationInput {
	doc := *in.Route.Spec
	doc.OpenAPI = "3.0.3"

	route := *in.Route
	route.Spec = &doc

	other := *in
	other.Route = &route
	return &other
}

func validate(doc *openapi3.T, ref *openapi3.SchemaRef, body []byte) error {
	schema, err := compile(doc, ref)
	if err != nil {
		return err
	}

	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(body))
	if err != nil {
		return err
	}

	return schema.Validate(value)
}

// compiled has a *jsonschema.Schema for each *openapi3.Schema.
var compiled sync.Map

func compile(doc *openapi3.T, ref *openapi3.SchemaRef) (*jsonschema.Schema, error) {
	if known, ok := compiled.Load(ref.Value); ok {
		return known.(*jsonschema.Schema), nil
	}

	text, err := json.Marshal(map[string]any{
		"allOf":      []any{ref},
		"components": map[string]any{"schemas": doc.Components.Schemas},
	})
	if err != nil {
		return nil, err
	}
	resource, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return nil, err
	}

	compiler := jsonschema.NewCompiler()
	compiler.AssertFormat()
	if err := compiler.AddResource("answer.json", resource); err != nil {
		return nil, err
	}

	schema, err := compiler.Compile("answer.json")
	if err == nil {
		compiled.Store(ref.Value, schema)
	}
	return schema, err
}
