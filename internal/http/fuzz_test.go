package http_test

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
)

// FuzzBody: each body is accepted, or refused with a JSON Pointer to the
// mistake; none is answered 500. An accepted body is also valid for other JSON
// parsers, and its payload reaches Submit unchanged.
func FuzzBody(f *testing.F) {
	for _, seed := range []string{
		`{"kind":"order.create","shard_key":"acme","payload":{"a":[1.0e5,null]}}`,
		`{"kind":"k","shard_key":"\u0061\ud83d\ude00","payload":"\\","keys":["a"],"properties":{"a/b":"c"},` +
			`"id":"i","tag":"t"}`,
		`{"kind":"k","payload":{"a":1,"a":2}}`,
		`{"payload":`,
		`[]`,
		``,
		"\xff",
		`{"keys":[[[`,
		`{"id":"","x":1}`,
		`{"k":1}{`,
	} {
		f.Add([]byte(seed))
	}

	h := setup(f)
	var got *txn.Request
	h.transactions.submit = func(_ context.Context, r txn.Request) (*txn.Transaction, error) {
		got = &r
		return delivered(r), nil
	}

	f.Fuzz(func(t *testing.T, body []byte) {
		got = nil
		r := httptest.NewRequest(http.MethodPost, "/v1/transactions", bytes.NewReader(body))
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		h.handler.ServeHTTP(w, r)

		switch {
		case w.Code == http.StatusCreated:
			checkCarriedOut(t, body, got)
		case w.Code == http.StatusBadRequest && got == nil:
			checkRefused(t, w.Body.Bytes())
		default:
			t.Errorf("got status %d, reached the flow: %t", w.Code, got != nil)
		}
	})
}

func checkCarriedOut(t *testing.T, body []byte, r *txn.Request) {
	t.Helper()

	var other map[string]json.RawMessage
	if err := json.Unmarshal(body, &other); err != nil {
		t.Fatalf("encoding/json refuses what was carried out: %v", err)
	}
	if r.Payload != nil && !bytes.Equal(r.Payload, other["payload"]) {
		t.Errorf("got payload %q, want %q", r.Payload, other["payload"])
	}

	var key string
	if err := json.Unmarshal(other["shard_key"], &key); r.ShardKey != "" && (err != nil || key != r.ShardKey) {
		t.Errorf("got shard key %q, want %q (%v)", r.ShardKey, key, err)
	}
}

func checkRefused(t *testing.T, answer []byte) {
	t.Helper()

	var p problem
	if err := json.Unmarshal(answer, &p); err != nil || p.Code != "invalid_request" || len(p.Errors) == 0 {
		t.Fatalf("got %s, want a problem document that says what is wrong (%v)", answer, err)
	}

	for _, e := range p.Errors {
		if !jsontext.Pointer(e.Pointer).IsValid() || e.Message == "" {
			t.Errorf("got pointer %q and message %q", e.Pointer, e.Message)
		}
	}
}

// FuzzMessages: messages reach the sender complete, or are refused with the
// place of the mistake.
func FuzzMessages(f *testing.F) {
	for _, body := range []string{
		`{"topic":"orders","shard_key":"a","body":{},"delay_level":1}`,
		`{"topic":"orders","shard_key":"a","batch":[{"body":1,"keys":["k"]},` +
			`{"body_base64":"AA==","properties":{"a":"b"}}]}`,
		`{"topic":"orders","shard_key":"a","body_base64":"AA==","deliver_at":"2030-01-31T12:00:00Z","mode":"oneway"}`,
		`{}`, `{"batch":[{},{"body":`, `{"batch":[[]]}`,
	} {
		f.Add([]byte(body))
	}

	h := setup(f)
	f.Fuzz(func(t *testing.T, body []byte) {
		h.messages.requests = nil
		w := httptest.NewRecorder()
		h.handler.ServeHTTP(w, newRequest(pathMessages, string(body)))

		switch got := h.messages.requests; {
		case w.Code == http.StatusCreated && len(got) == 1:
			var other struct {
				Body  json.RawMessage
				Batch []struct{ Body json.RawMessage }
			}
			if err := json.Unmarshal(body, &other); err != nil {
				t.Fatalf("encoding/json refuses what was sent: %v", err)
			}

			r := got[0]
			whole := len(r.Messages) == len(other.Batch)
			if !r.Batch {
				whole = len(r.Messages) == 1 && (!r.Messages[0].JSON || bytes.Equal(r.Messages[0].Body, other.Body))
			}
			if !whole {
				t.Errorf("got %+v of %s", r, body)
			}
		case w.Code == http.StatusBadRequest && len(got) == 0:
			checkRefused(t, w.Body.Bytes())
		default:
			t.Errorf("got status %d, and %d requests at the sender", w.Code, len(got))
		}
	})
}

// FuzzPreview: a preview reaches the router with the values of the body, or is
// refused with the place of the mistake.
func FuzzPreview(f *testing.F) {
	for _, seed := range []string{
		`{"kind":"order.create","shard_key":"acme","selector_arg":{"id":1},"payload":[1],"headers":{"x-lane":"a"}}`,
		`{"topic":"orders","shard_key":"\u00fc","headers":{"":"","a\n":"b","A":"1","a":"2"}}`,
		`{"kind":"","topic":1}`, `{"headers":{"a":`, `[]`, "\xff",
	} {
		f.Add([]byte(seed))
	}

	h := setup(f)
	var got *txn.RouteQuery
	h.routes.preview = func(q txn.RouteQuery) (txn.RoutePreview, error) {
		got = &q
		return txn.RoutePreview{}, nil
	}

	f.Fuzz(func(t *testing.T, body []byte) {
		got = nil
		w := httptest.NewRecorder()
		h.handler.ServeHTTP(w, newRequest("/v1/routes/preview", string(body)))

		var other map[string]json.RawMessage
		switch {
		case w.Code == http.StatusOK && json.Unmarshal(body, &other) == nil:
			if (got.Kind == "") == (got.Topic == "") || got.ShardKey == "" ||
				!bytes.Equal(got.Payload, other["payload"]) {
				t.Errorf("got %+v", got)
			}
		case w.Code == http.StatusBadRequest && got == nil:
			checkRefused(t, w.Body.Bytes())
		default:
			t.Errorf("got status %d, was asked for: %t", w.Code, got != nil)
		}
	})
}

// FuzzHeaders: a header is read as its specification says, or refused, or
// ignored; none is answered 500. If an accepted Idempotency-Key is quoted,
// quoting the id again gives exactly that header value.
func FuzzHeaders(f *testing.F) {
	const trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	f.Add("k-1", trace, "application/json", "req-1")
	f.Add(`"k\"\\1"`, "cc"+trace[2:]+"-more", `Application/JSON; charset="UTF-8"`, "a b")
	f.Add(`"k\n"`, "00-0-0-01", "application/vnd.x+json", "ü")
	f.Add(`"`, "", "a/b; =", "")

	valid := regexp.MustCompile(`^00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$`)
	h := setup(f)

	f.Fuzz(func(t *testing.T, key, trace, media, requestID string) {
		h.requests = nil
		r := newRequest("/v1/orders", `{"shard_key":"acme","payload":{}}`)
		r.Header = http.Header{
			"Idempotency-Key": {key},
			"Traceparent":     {trace},
			"Content-Type":    {media},
			"X-Request-Id":    {requestID},
		}

		w := httptest.NewRecorder()
		h.handler.ServeHTTP(w, r)

		got := w.Header().Get("X-Request-Id")
		unprintable := strings.ContainsFunc(got, func(c rune) bool { return c <= ' ' || c > '~' })
		if got == "" || len(got) > 128 || unprintable {
			t.Errorf("got request id %q", got)
		}

		switch w.Code {
		case http.StatusCreated:
			checkHeaders(t, h.requests[0], key, valid)
		case http.StatusBadRequest:
			checkRefused(t, w.Body.Bytes())
		case http.StatusUnsupportedMediaType:
		default:
			t.Errorf("got status %d", w.Code)
		}
	})
}

func checkHeaders(t *testing.T, r txn.Request, key string, trace *regexp.Regexp) {
	t.Helper()

	encoded := r.ID
	if strings.HasPrefix(key, `"`) {
		encoded = `"` + strings.NewReplacer(`"`, `\"`, `\`, `\\`).Replace(r.ID) + `"`
	}
	if encoded != key || r.ID == "" {
		t.Errorf("got id %q of key %q", r.ID, key)
	}

	if r.Traceparent != "" && !trace.MatchString(r.Traceparent) {
		t.Errorf("got traceparent %q", r.Traceparent)
	}
}

// FuzzPath: openapi.yaml allows the answer to any path and method. The API
// looks up only the id in the path, and only if a transaction can have that id.
func FuzzPath(f *testing.F) {
	for _, seed := range []string{
		"/v1/transactions/a%2Fb", "/v1/transactions/a/redeliver", "/v1/topics/t/queues", "//",
		"/v1/%2e%2e/x", "/docs/x", "/v1/transactions/%zz",
	} {
		f.Add("GET", seed)
	}
	f.Add("PUT", "/v1/orders")

	h := setup(f)
	var asked []string
	h.transactions.get = func(_ context.Context, id string) (*txn.Transaction, error) {
		asked = append(asked, id)
		return nil, txn.Errorf(txn.CodeNotFound, "no transaction has this id")
	}
	h.transactions.redeliver = func(id string) (*txn.Transaction, error) {
		return h.transactions.get(context.Background(), id)
	}
	h.routes.topic = func(string) (txn.TopicQueues, error) {
		return txn.TopicQueues{}, txn.Errorf(txn.CodeNotFound, "no such topic")
	}

	f.Fuzz(func(t *testing.T, method, path string) {
		u, err := url.ParseRequestURI(path)
		if err != nil || !strings.HasPrefix(path, "/") {
			return // net/http answers these itself
		}

		asked = nil
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Method = method
		r.URL = u
		r.RequestURI = path
		w := httptest.NewRecorder()
		h.handler.ServeHTTP(w, r)

		if w.Code >= http.StatusInternalServerError {
			t.Errorf("got %d: %s", w.Code, w.Body)
		}
		for _, id := range asked {
			unprintable := strings.ContainsFunc(id, func(c rune) bool { return c <= ' ' || c > '~' })
			impossible := id == "" || len(id) > txn.MaxIDLength || unprintable
			if impossible || !strings.Contains(u.Path, id) {
				t.Errorf("%s asks for %q", path, id)
			}
		}
	})
}

// FuzzList: a query is read or refused with the place of the mistake, and a
// forged cursor is never accepted.
func FuzzList(f *testing.F) {
	for _, query := range []string{
		"kind=a&state=committed&delivery=pending&topic=t&shard_key=%C3%BC&created_after=2030-01-31T12:00:00Z&limit=200",
		"cursor=AQ&limit=1",
		"limit=0&limit=1",
		"created_before=2030-01-31T12:00:00+01:00",
		"%zz",
		";",
		"kind=&x[]=1",
		"cursor=",
	} {
		f.Add(query)
	}

	h := setup(f)
	var got *txn.Filter
	h.lookups.list = func(filter txn.Filter, limit int, after *txn.Position) (txn.Page, error) {
		if limit < 1 || limit > 200 || after != nil {
			return txn.Page{}, fmt.Errorf("limit %d after %v", limit, after)
		}
		got = &filter
		return txn.Page{}, nil
	}

	f.Fuzz(func(t *testing.T, query string) {
		got = nil
		r := httptest.NewRequest(http.MethodGet, "/v1/transactions", nil)
		r.URL.RawQuery = query
		w := httptest.NewRecorder()
		h.handler.ServeHTTP(w, r)

		switch {
		case w.Code == http.StatusOK && got != nil:
			if text := got.Kind + got.Topic + got.ShardKey; strings.ContainsAny(text, "\x00\x01\x02") ||
				!utf8.ValidString(text) {
				t.Errorf("got %+v, which the database would refuse", got)
			}
		case w.Code == http.StatusBadRequest && got == nil:
			checkRefused(t, w.Body.Bytes())
		default:
			t.Errorf("got status %d %s, was asked for: %t", w.Code, w.Body, got != nil)
		}
	})
}

// FuzzOperations: decisions, redeliveries and reconciliations are read
// completely, or refused with the place of the mistake.
func FuzzOperations(f *testing.F) {
	paths := []string{
		"/v1/decisions", "/v1/transactions/o-1/commit", "/v1/transactions/o-1/rollback",
		"/v1/redeliveries", "/v1/reconciliations", "/v1/dead-letters/replays",
	}
	for i, body := range []string{
		`[{"id":"a","decision":"commit","result":{"a":1}},{"id":"b","decision":"rollback"}]`,
		`{"result":null,"reason":"r","payload":[1]}`,
		`{}`,
		`{"dry_run":true,"reason":"r","limit":1e1,"kind":"k","created_after":"2030-01-31T12:00:00Z"}`,
		`[[{"id":`,
		`[]`,
		`{"reason":""}`,
		`{"dry_run":1}`,
	} {
		f.Add(uint8(i), []byte(body))
	}
	f.Add(uint8(len(paths)-1), []byte(repair))

	h := setup(f)
	var done []string // one entry per action carried out: its arguments if they are invalid, else ""
	h.transactions.decide = func(_ txn.Author, _ bool, d txn.DecisionRequest) txn.DecisionAnswer {
		wrong := ""
		knownDecision := d.Decision == txn.DecisionCommit || d.Decision == txn.DecisionRollback
		validResult := d.Result == nil || json.Valid(d.Result)
		if d.ID == "" || !knownDecision || !validResult {
			wrong = fmt.Sprintf("%+v", d)
		}
		done = append(done, wrong)
		return txn.DecisionAnswer{Transaction: delivered(txn.Request{ID: d.ID, Kind: "order.create"})}
	}

	h.lookups.redeliver = func(r txn.Redelivery) (txn.Redelivered, error) {
		wrong := ""
		if r.Reason == "" || r.Limit < 1 || r.Limit > 1000 {
			wrong = fmt.Sprintf("%+v", r)
		}
		done = append(done, wrong)
		return txn.Redelivered{}, nil
	}

	h.reconciler.reconcile = func(
		_ context.Context, q txn.Reconciliation, _ func(txn.Finding), _ func(txn.Reconciled),
	) (txn.Reconciled, error) {
		wrong := ""
		if q.Since.IsZero() || q.Repair && q.Reason == "" {
			wrong = fmt.Sprintf("%+v", q)
		}
		done = append(done, wrong)
		return txn.Reconciled{}, nil
	}

	f.Fuzz(func(t *testing.T, which uint8, body []byte) {
		done = nil
		h.audit.list = nil
		w := httptest.NewRecorder()
		h.handler.ServeHTTP(w, newRequest(paths[int(which)%len(paths)], string(body)))

		if wrong := strings.Join(done, ""); wrong != "" {
			t.Errorf("carried out %s", wrong)
		}

		switch {
		case w.Code < 300 && (len(done) > 0):
			if !json.Valid(w.Body.Bytes()) {
				t.Errorf("got %s", w.Body)
			}
		case w.Code == http.StatusBadRequest && len(done) == 0:
			checkRefused(t, w.Body.Bytes())
		default:
			t.Errorf("got status %d %s, after %d operations", w.Code, w.Body, len(done))
		}
	})
}

// FuzzAuthorization: only the right key is accepted, whatever text surrounds it.
func FuzzAuthorization(f *testing.F) {
	h := setupKeyed(f)
	good := h.keyWithScopes(access.Scopes()...)
	key := strings.TrimPrefix(good, "Bearer ")

	for _, header := range []string{
		"Bearer KEY", "bearer  KEY ", "Basic KEY", "KEY", "Bearer KEYx", "Bearer a.b.c", "Bearer ",
		"", "Bearer\tKEY",
	} {
		f.Add(header)
	}

	f.Fuzz(func(t *testing.T, header string) {
		header = strings.ReplaceAll(header, "KEY", key) // the key differs in each run
		r := httptest.NewRequest(http.MethodGet, "/v1/kinds", nil)
		r.Header["Authorization"] = []string{header}
		w := httptest.NewRecorder()
		h.handler.ServeHTTP(w, r)

		scheme, rest, _ := strings.Cut(header, " ")
		want := http.StatusUnauthorized
		if strings.EqualFold(scheme, "bearer") && strings.Trim(rest, " ") == key {
			want = http.StatusOK
		}
		if w.Code != want {
			t.Errorf("%q: got %d, want %d", strings.ReplaceAll(header, key, "KEY"), w.Code, want)
		}

		if strings.Contains(w.Body.String()+w.Header().Get("WWW-Authenticate"), key) {
			t.Error("the answer repeats the key")
		}
	})
}
