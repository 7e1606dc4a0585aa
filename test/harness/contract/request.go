package contract

import (
	"bytes"
	"context"
	"io"
	"strings"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
)

// CheckRequest returns an error unless the document allows the request with
// this body. Like [CheckAnswer], it checks JSON bodies itself.
func CheckRequest(in *openapi3filter.RequestValidationInput, body []byte) error {
	var media *openapi3.MediaType
	contentType := in.Request.Header.Get("Content-Type")
	if allowed := in.Route.Operation.RequestBody; allowed != nil && strings.HasSuffix(contentType, "json") {
		media = allowed.Value.Content.Get(contentType)
	}
	isJSON := media != nil && media.Schema != nil && len(body) > 0

	// The service takes an empty body for none, whatever its Content-Type says.
	if len(body) == 0 {
		in.Request.Header.Del("Content-Type")
	}

	in.Request.Body = io.NopCloser(bytes.NewReader(body))
	in.Options = &openapi3filter.Options{
		MultiError:         true,
		ExcludeRequestBody: isJSON,
		AuthenticationFunc: openapi3filter.NoopAuthenticationFunc,
	}
	if err := openapi3filter.ValidateRequest(context.Background(), asOpenAPI30(in)); err != nil || !isJSON {
		return err
	}

	return validate(in.Route.Spec, media.Schema, body)
}
