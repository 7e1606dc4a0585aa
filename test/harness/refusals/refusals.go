// Package refusals lists requests that the API must refuse, with their exact
// answers. Two tests use the list. The one in package http calls the API in its
// own process, and checks that the request reaches nothing behind it. The one
// in test/e2e/api sends the requests to the real program, and checks that no row
// and no half message is left. This package imports no other package of this
// module.
package refusals

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// Case is a request with the answer that refuses it.
type Case struct {
	Name         string
	Method, Path string
	Header       http.Header
	Body         string

	Status int
	Code   string
	Detail string  // the detail of the answer; empty: it follows from Errors
	Errors []Field // all errors of the answer, in their order
	Allow  string  // the header Allow

	// Deep: the API accepts the form of the request, and the request is refused
	// later, because of the kinds, topics or queues.
	Deep bool
}

// Field is a mistake with its place, which is a JSON Pointer.
type Field struct{ Pointer, Message string }

// Request returns the HTTP request. base is the base URL of a server, or empty
// for a handler in the same process.
func (c *Case) Request(ctx context.Context, base string) (*http.Request, error) {
	r, err := http.NewRequestWithContext(ctx, c.Method, base+c.Path, strings.NewReader(c.Body))
	if err != nil {
		return nil, fmt.Errorf("making the request %s: %w", c.Name, err)
	}
	r.Header = c.Header.Clone()
	return r, nil
}

// problem is a problem document as clients read it.
type problem struct {
	Type, Title, Detail, Code string
	Status                    int
	RequestID                 string `json:"request_id"`
	Errors                    []Field
}

// Check returns an error if the answer differs from the expected one.
func (c *Case) Check(status int, header http.Header, body []byte) error {
	var got problem
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&got); err != nil {
		return fmt.Errorf("got %d %.300s: %w", status, body, err)
	}

	want := problem{
		Type:      "urn:txsvc:problem:" + c.Code,
		Title:     got.Title,
		Detail:    c.detail(),
		Code:      c.Code,
		Status:    c.Status,
		RequestID: header.Get("X-Request-Id"),
		Errors:    c.Errors,
	}
	incomplete := got.Title == "" || got.RequestID == ""

	switch {
	case status != c.Status || incomplete || !reflect.DeepEqual(got, want):
		return fmt.Errorf("got status %d and\n%+v, want\n%+v", status, got, want)
	case header.Get("Content-Type") != "application/problem+json":
		return fmt.Errorf("got Content-Type %q, want application/problem+json", header.Get("Content-Type"))
	case header.Get("Allow") != c.Allow:
		return fmt.Errorf("got Allow %q, want %q", header.Get("Allow"), c.Allow)
	default:
		return nil
	}
}

// detail returns the expected detail (RFC 9457). It is the text of the mistake
// if there is only one.
func (c *Case) detail() string {
	switch {
	case c.Detail != "":
		return c.Detail
	case len(c.Errors) == 1 && c.Errors[0].Pointer == "":
		return c.Errors[0].Message
	case len(c.Errors) == 1:
		return c.Errors[0].Pointer + ": " + c.Errors[0].Message
	default:
		return "the request is not valid"
	}
}

// CheckResponse is Check for a response, whose body it reads.
func (c *Case) CheckResponse(response *http.Response) error {
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return fmt.Errorf("reading the answer: %w", err)
	}
	return c.Check(response.StatusCode, response.Header, body)
}

// All returns all cases, for a service with the configuration of Config.
func All(topic string) []Case {
	t := table{topic: topic}
	t.syntax()
	t.transactions()
	t.kinds()
	t.severalMistakes()
	t.ids()
	t.idempotencyKeys()
	t.labels()
	t.payloads()
	t.sizes()
	t.selectors()
	t.messages()
	t.batches()
	t.previews()
	t.reconciliations()
	t.replays()
	t.mediaTypes()
	t.paths()
	t.methods()
	return t.cases
}

// Config returns the configuration that the cases need.
func Config(topic string) string {
	return fmt.Sprintf(`
topics:
  %[1]s: {selector: {type: hash}}
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, local: {handler: orders}}
  note: {topic: %[1]s, local: {sql: "select 1"}}
  named: {topic: %[1]s, selector: {type: queue}, local: {sql: "select 1"}}
  laned:
    topic: %[1]s
    selector:
      type: lanes
      by: selector_arg
      lanes: {big: {queues: [0], match: ["acme"]}}
    local: {sql: "select 1"}
  by-header:
    topic: %[1]s
    selector:
      type: lanes
      by: header:X-Lane
      lanes: {big: {queues: [0], match: ["acme"]}}
    local: {sql: "select 1"}
  by-payload:
    topic: %[1]s
    selector:
      type: lanes
      by: payload:/tenant/name
      lanes: {big: {queues: [0], match: ["acme"]}}
    local: {sql: "select 1"}
`, topic)
}

type table struct {
	topic string
	cases []Case
}

// endpoint is a path that accepts JSON. validFields are fields for its body, as
// JSON without the braces.
type endpoint struct{ path, validFields string }

func (t *table) orderEndpoint() endpoint {
	return endpoint{"/v1/orders", `"shard_key":"acme","payload":{ }`}
}

// noteEndpoint returns the endpoint of the kind "note". That kind accepts any
// payload, so its schema adds no errors to a case.
func (t *table) noteEndpoint() endpoint {
	return endpoint{"/v1/transactions", `"kind":"note","shard_key":"acme","payload":{ }`}
}

func (t *table) messageEndpoint() endpoint {
	return endpoint{"/v1/messages", `"topic":"` + t.topic + `","shard_key":"acme"`}
}

func (t *table) previewEndpoint() endpoint {
	return endpoint{"/v1/routes/preview", `"kind":"note","shard_key":"acme"`}
}

// mistake is a body with one mistake, and the expected error. In body, %s
// stands for the valid fields of the endpoint, and « marks a position and is
// not sent. In message, « stands for that position in bytes.
type mistake struct{ name, body, pointer, message string }

// addMalformed adds bodies that the HTTP layer refuses because of their form.
// addDeep adds bodies that are refused later; see Case.Deep.
func (t *table) addMalformed(at endpoint, list ...mistake) { t.addMistakes(at, false, list) }
func (t *table) addDeep(at endpoint, list ...mistake)      { t.addMistakes(at, true, list) }

func (t *table) addMistakes(at endpoint, deep bool, list []mistake) {
	for _, m := range list {
		body := strings.ReplaceAll(m.body, "%s", at.validFields)
		place := strings.Index(body, "«")
		t.add(Case{
			Name:   at.path + " " + m.name,
			Path:   at.path,
			Body:   strings.Replace(body, "«", "", 1),
			Deep:   deep,
			Errors: []Field{{m.pointer, strings.ReplaceAll(m.message, "«", strconv.Itoa(place))}},
		})
	}
}

// add adds a case. Its defaults are POST, JSON and status 400.
func (t *table) add(c Case) {
	if c.Method == "" {
		c.Method = http.MethodPost
	}
	if c.Header == nil {
		c.Header = http.Header{}
	}
	if c.Header["Content-Type"] == nil {
		c.Header.Set("Content-Type", "application/json")
	}

	if c.Status == 0 {
		c.Status = http.StatusBadRequest
		c.Code = "invalid_request"
	}

	if slices.ContainsFunc(t.cases, func(other Case) bool { return other.Name == c.Name }) {
		panic("two cases have the name " + c.Name)
	}
	t.cases = append(t.cases, c)
}
