package servicetest

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"

	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/getkin/kin-openapi/routers/gorillamux"

	contracts "github.com/txsvc/txsvc/test/harness/contract"
)

// contract returns a router that finds a request's operation in openapi.yaml,
// whatever the server's address.
var contract = sync.OnceValues(func() (routers.Router, error) {
	text, err := os.ReadFile(filepath.Join(root(), "openapi.yaml"))
	if err != nil {
		return nil, err
	}
	document, err := contracts.Load(text)
	if err != nil {
		return nil, err
	}

	document.Servers = nil
	return gorillamux.NewRouter(document)
})

// CheckContract returns an error if openapi.yaml does not allow the response.
func CheckContract(response *http.Response, body []byte) error {
	router, err := contract()
	if err != nil {
		return err
	}
	route, params, err := router.FindRoute(response.Request)
	if err != nil {
		return fmt.Errorf("%s %s is not in openapi.yaml: %w", response.Request.Method, response.Request.URL.Path, err)
	}

	request := &openapi3filter.RequestValidationInput{Request: response.Request, PathParams: params, Route: route}
	if err := contracts.CheckAnswer(request, response.StatusCode, response.Header, body); err != nil {
		return fmt.Errorf("the answer to %s %s is not as openapi.yaml says: %w",
			response.Request.Method, response.Request.URL.Path, err)
	}

	return nil
}
