package http_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/refusals"
)

// TestRefused: each malformed request gets its exact answer, and reaches
// nothing behind the API. Cases marked Deep need real kinds, topics and queues,
// so they are left to test/e2e/api, which sends all cases to the real program.
func TestRefused(t *testing.T) {
	for _, c := range refusals.All("orders") {
		if c.Deep {
			continue
		}

		t.Run(c.Name, func(t *testing.T) {
			h := setup(t)
			h.forbidBackendCalls()

			r, err := c.Request(t.Context(), "")
			if err != nil {
				t.Fatal(err)
			}

			a := h.serve(r)
			if err := c.Check(a.Code, a.Header(), a.Body.Bytes()); err != nil {
				t.Error(err)
			}

			encodings := "" // only answers about a wrong encoding have the header Accept-Encoding
			if c.Header.Get("Content-Encoding") != "" {
				encodings = "gzip, identity"
			}
			wantHeader(t, a, "Accept-Encoding", encodings)

			if len(h.requests)+len(h.messages.requests) > 0 {
				t.Error("the request came through")
			}
		})
	}
}

// forbidBackendCalls fails the test if a request reaches anything behind the API.
func (h *harness) forbidBackendCalls() {
	found := func(what string) { h.t.Errorf("it was asked for %s", what) }

	h.transactions.get = func(context.Context, string) (*txn.Transaction, error) {
		found("a transaction")
		return nil, txn.ErrNotFound
	}
	h.transactions.redeliver = func(string) (*txn.Transaction, error) {
		found("a delivery")
		return nil, txn.ErrNotFound
	}
	h.routes.preview = func(txn.RouteQuery) (txn.RoutePreview, error) {
		found("a route")
		return txn.RoutePreview{}, txn.ErrNotFound
	}
	h.routes.topic = func(string) (txn.TopicQueues, error) {
		found("a topic")
		return txn.TopicQueues{}, txn.ErrNotFound
	}
}

// TestAnswersStaySmall: the answer to a bad request does not grow with the request.
func TestAnswersStaySmall(t *testing.T) {
	long := strings.Repeat("n", 1<<20)
	for name, body := range map[string]string{
		"many errors":         `{"shard_key":"a","payload":1,"keys":[` + strings.Repeat("1,", 100_000) + `1]}`,
		"long name":           `{"` + long + `":1}`,
		"long name of a part": `{"properties":{"` + long + `":1}}`,
		"long kind":           `{"kind":"` + long + `"}`,
	} {
		t.Run(name, func(t *testing.T) {
			a := setup(t).post("/v1/transactions", body)
			a.problem(http.StatusBadRequest, "invalid_request")
			if a.Body.Len() > 4096 {
				t.Errorf("got an answer of %d bytes, want at most 4096", a.Body.Len())
			}
		})
	}
}

func TestMediaTypesTaken(t *testing.T) {
	for _, test := range []struct{ contentType, encoding string }{
		{"application/json", ""},
		{"application/json; charset=utf-8", ""},
		{"Application/JSON;charset=\"UTF-8\"", "identity"},
		{"application/vnd.acme.order+json", ""},
	} {
		r := newRequest("/v1/orders", `{"shard_key":"acme","payload":{}}`)
		r.Header.Set("Content-Type", test.contentType)
		if test.encoding != "" {
			r.Header.Set("Content-Encoding", test.encoding)
		}

		setup(t).serve(r).want(http.StatusCreated)
	}
}
