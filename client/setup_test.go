package client_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/client"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// step answers one request in a test.
type step func(w http.ResponseWriter, r *http.Request)

// RoundTrip answers without a socket, so that a test can use the fake clock of
// package synctest.
func (s step) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	s(w, r)

	response := w.Result()
	response.Request = r
	return response, nil
}

// received is one request as a server got it.
type received struct {
	Method, URI, Body string
	Header            http.Header
}

// scriptedServer is a server on a real socket. It answers each request with the next
// step, and repeats the last one.
type scriptedServer struct {
	*httptest.Server
	mu   sync.Mutex
	seen []received
}

func serve(t *testing.T, steps ...step) *scriptedServer {
	t.Helper()

	s := &scriptedServer{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)

		s.mu.Lock()
		next := steps[min(len(s.seen), len(steps)-1)]
		s.seen = append(s.seen, received{r.Method, r.RequestURI, string(body), r.Header})
		s.mu.Unlock()

		next(w, r)
	}))
	t.Cleanup(s.Close)

	return s
}

func (s *scriptedServer) requests() []received {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen
}

// quickRetry makes a test's pauses short.
var quickRetry = client.Retry{
	Attempts:       4,
	Wait:           time.Millisecond,
	MaxWait:        5 * time.Second,
	AttemptTimeout: 20 * time.Second,
}

func newClient(t *testing.T, url string, options ...client.Option) *client.Client {
	t.Helper()

	c, err := client.New(url, append([]client.Option{client.WithRetry(quickRetry)}, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.CloseIdleConnections)

	return c
}

// newMemoryClient returns a client whose requests go directly to the step.
func newMemoryClient(t *testing.T, s step) *client.Client {
	t.Helper()
	return newClient(t, "http://localhost", client.WithHTTPClient(&http.Client{Transport: s}))
}

// answer returns a step that answers with JSON.
func answer(status int, body string, header ...string) step {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if status >= 300 {
			w.Header().Set("Content-Type", "application/problem+json")
		}
		for i := 0; i < len(header); i += 2 {
			w.Header().Set(header[i], header[i+1])
		}

		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

// problem returns a step that answers with a problem document of the service.
func problem(status int, code string, header ...string) step {
	body := fmt.Sprintf(`{"type": "urn:txsvc:problem:%s", "title": "t", "status": %d, "detail": "d", `+
		`"code": %q, "request_id": "r-1"}`, code, status, code)
	return answer(status, body, header...)
}

// htmlPage returns a step that answers with HTML, like a proxy.
func htmlPage(status int) step {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, "<p>not to be shown</p>")
	}
}

// transaction returns a step that answers with the transaction that the request
// names.
func transaction(status int, state, delivery string) step {
	return func(w http.ResponseWriter, r *http.Request) {
		id := r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:]
		answer(status, fmt.Sprintf(`{"id": %q, "state": %q, "delivery": %q, "queue": null, "created_at": null}`,
			id, state, delivery))(w, r)
	}
}

var committed = transaction(http.StatusCreated, "committed", "delivered")

// cutConnection breaks the connection after it has read the request.
func cutConnection(w http.ResponseWriter, _ *http.Request) {
	conn, _, err := w.(http.Hijacker).Hijack()
	if err == nil {
		conn.Close()
	}
}

// cutMidAnswer breaks the connection in the middle of a successful answer.
func cutMidAnswer(w http.ResponseWriter, _ *http.Request) {
	conn, buffer, err := w.(http.Hijacker).Hijack()
	if err == nil {
		_, _ = buffer.WriteString("HTTP/1.1 201 Created\r\nContent-Type: application/json\r\n" +
			"Content-Length: 500\r\n\r\n{\"id\": \"a\",")
		_ = buffer.Flush()
		conn.Close()
	}
}

// hang waits until the client hangs up.
func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

var order = client.TransactionRequest{
	Kind:     "order.create",
	ShardKey: "acme",
	Payload:  json.RawMessage(`{"customer": "acme"}`),
}
