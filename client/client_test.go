package client_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/client"
)

func TestNewRefuses(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct {
		url    string
		option client.Option
		want   string
	}{
		"no URL":        {":", nil, "not a URL"},
		"no scheme":     {"localhost:8080", nil, "must be http:// or https://"},
		"no host":       {"http:///a", nil, "must be http:// or https:// and a host"},
		"a user":        {"http://u:hunter2@h", nil, "must not have a user"},
		"a query":       {"http://h?token=hunter2", nil, "must not have a query"},
		"a bad URL":     {"http://u:hunter2@[h", nil, "not a URL"},
		"empty key":     {"http://h", client.WithKey(""), "the key is empty"},
		"key with line": {"http://h", client.WithKey("hunter2\n"), "the key has characters"},
		"nil client":    {"http://h", client.WithHTTPClient(nil), "is nil"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			options := []client.Option{}
			if tc.option != nil {
				options = append(options, tc.option)
			}

			c, err := client.New(tc.url, options...)
			if err == nil || c != nil {
				t.Fatalf("got %v (%v), want only an error", c, err)
			}
			if !strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("got %v (%v), want an error with %q, and no secret", c, err, tc.want)
			}
		})
	}
}

// The payload arrives byte for byte, the other fields as JSON.
func TestSubmitSends(t *testing.T) {
	t.Parallel()

	s := serve(t, committed)
	c := newClient(t, s.URL+"/below/", client.WithKey("txsvc_k"))

	raw := "{ \"b\": 1.00,\n\t\"a\": \"<&>\u2028\\u00e9\" }"
	for _, payload := range []any{
		json.RawMessage(raw), json.RawMessage("null"), json.RawMessage("1e2"),
		map[string]any{"t": "<&>"},
	} {
		_, err := c.Submit(t.Context(), client.TransactionRequest{
			Kind:        "k",
			ShardKey:    "s",
			ID:          "a/b",
			Payload:     payload,
			SelectorArg: 3,
			LocalArg:    "<l>",
			Tag:         "t",
			Keys:        []string{"one"},
			Properties:  map[string]string{"p": "v"},
			Header:      http.Header{"x-lane": {"canary"}},
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	const rest = `"kind":"k","shard_key":"s","id":"a/b","selector_arg":3,"local_arg":"<l>",` +
		`"tag":"t","keys":["one"],"properties":{"p":"v"}`

	for i, want := range []string{raw, "null", "1e2", `{"t":"<&>"}`} {
		got := s.requests()[i]
		if diff := cmp.Diff("{"+rest+`,"payload":`+want+"}", got.Body); diff != "" {
			t.Errorf("body (-want +got):\n%s", diff)
		}

		for name, want := range map[string]string{
			"Authorization": "Bearer txsvc_k",
			"Content-Type":  "application/json",
			"X-Lane":        "canary",
		} {
			if value := got.Header.Get(name); value != want {
				t.Errorf("header %s: got %q, want %q", name, value, want)
			}
		}
		if got.Method+got.URI != "POST/below/v1/transactions" {
			t.Errorf("got %s %s", got.Method, got.URI)
		}
	}

	for name, bad := range map[string]any{
		"no payload":  nil,
		"not JSON":    json.RawMessage("{"),
		"not a value": func() {},
	} {
		_, err := c.Submit(t.Context(), client.TransactionRequest{Kind: "k", ShardKey: "s", Payload: bad})
		if err == nil || len(s.requests()) != 4 {
			t.Errorf("%s: got %v, want an error before anything is sent", name, err)
		}
	}
}

func TestSubmitOfWhatIsRolledBack(t *testing.T) {
	t.Parallel()

	c := newClient(t, serve(t, transaction(201, "rolled_back", "none")).URL)
	got, err := c.Submit(t.Context(), client.TransactionRequest{Kind: "k", ShardKey: "s", ID: "a", Payload: 1})

	failed, ok := errors.AsType[*client.SubmitError](err)
	known := ok && !failed.Unknown
	if !errors.Is(err, client.ErrRolledBack) || !known || got != nil {
		t.Errorf("got %v and %v, want ErrRolledBack as a known outcome", got, err)
	}
}

func TestSendEncodes(t *testing.T) {
	t.Parallel()

	s := serve(t, answer(201, `{"status": "SEND_OK", "queue": {"broker": "b", "id": 2}, "message_ids": ["m"]}`))
	c := newClient(t, s.URL)
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

	for i, tc := range []struct {
		m    client.MessageRequest
		want string
	}{
		{
			client.MessageRequest{
				Topic:      "t",
				ShardKey:   "k",
				Message:    client.Message{Body: json.RawMessage(`{ }`), Tag: "a"},
				DelayLevel: 3,
			},
			`{"topic":"t","shard_key":"k","tag":"a","delay_level":3,"body":{ }}`,
		},
		{
			client.MessageRequest{
				Topic:     "t",
				ShardKey:  "k",
				Mode:      client.ModeOneway,
				Message:   client.Message{BodyBase64: []byte("hello")},
				DeliverAt: at,
			},
			`{"topic":"t","shard_key":"k","mode":"oneway","body_base64":"aGVsbG8=","deliver_at":"2026-01-02T03:04:05Z"}`,
		},
		{
			client.MessageRequest{
				Topic:    "t",
				ShardKey: "k",
				Batch: []client.Message{
					{Body: json.RawMessage(` 1`)},
					{BodyBase64: []byte("x"), Keys: []string{"y"}},
				},
			},
			`{"topic":"t","shard_key":"k","batch":[{"body": 1},{"body_base64":"eA==","keys":["y"]}]}`,
		},
		{client.MessageRequest{Topic: "t", ShardKey: "k"}, "has either Body or BodyBase64"},
		{
			client.MessageRequest{Message: client.Message{Body: 1, BodyBase64: []byte("x")}},
			"has either Body or BodyBase64",
		},
		{client.MessageRequest{Batch: []client.Message{{Body: 1}, {}}}, "message 1 of the batch"},
		{
			client.MessageRequest{Message: client.Message{Body: 1}, Batch: []client.Message{{Body: 1}}},
			"no body of its own",
		},
	} {
		receipt, err := c.Send(t.Context(), tc.m)
		if err != nil {
			if !strings.Contains(err.Error(), tc.want) {
				t.Errorf("message %d: got %v, want %s", i, err, tc.want)
			}
			continue
		}

		got := s.requests()[len(s.requests())-1]
		if diff := cmp.Diff(tc.want, got.Body); diff != "" || receipt.Queue.ID != 2 || got.URI != "/v1/messages" {
			t.Errorf("message %d: got %v, body (-want +got):\n%s", i, receipt, diff)
		}
	}
}

func TestGetAndRedeliver(t *testing.T) {
	t.Parallel()

	s := serve(t, problem(503, "database_unavailable"), transaction(200, "committed", "pending"),
		transaction(202, "committed", "pending"), problem(404, "not_found"))
	c := newClient(t, s.URL)

	if got, err := c.Get(t.Context(), "a/b %?"); err != nil || got.Delivery != client.DeliveryPending {
		t.Errorf("got %v (%v), want it pending", got, err)
	}
	if _, err := c.Redeliver(t.Context(), "a"); err != nil {
		t.Error(err)
	}
	if _, err := c.Get(t.Context(), "gone"); !errors.Is(err, client.CodeNotFound) {
		t.Errorf("got %v, want not_found", err)
	}

	for _, id := range []string{"", ".", ".."} {
		if _, err := c.Get(t.Context(), id); err == nil {
			t.Errorf("the id %q: got no error", id)
		}
	}

	var got []string
	for _, r := range s.requests() {
		got = append(got, r.Method+" "+r.URI)
	}
	want := []string{
		"GET /v1/transactions/a%2Fb%20%25%3F", "GET /v1/transactions/a%2Fb%20%25%3F",
		"POST /v1/transactions/a/redeliver", "GET /v1/transactions/gone",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("requests (-want +got):\n%s", diff)
	}
}

func TestListGoesThroughPages(t *testing.T) {
	t.Parallel()

	steps := []step{
		answer(200, `{"items": [{"id": "a"}, {"id": "b"}], "next_cursor": "one+two"}`),
		answer(200, `{"items": [], "next_cursor": "three"}`),
		problem(503, "overloaded"),
		answer(200, `{"items": [{"id": "c"}], "next_cursor": null}`),
	}
	s := serve(t, steps...)
	c := newClient(t, s.URL)
	filter := client.Filter{
		Kind:          "k",
		Topic:         "t",
		ShardKey:      "a&b",
		State:         client.StateCommitted,
		Delivery:      client.DeliveryPending,
		Limit:         2,
		CreatedAfter:  time.Date(2026, 1, 2, 3, 4, 5, 6000, time.FixedZone("", 3600)),
		CreatedBefore: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC),
	}

	var got []string
	for transaction, err := range c.List(t.Context(), filter) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, transaction.ID)
	}
	if diff := cmp.Diff([]string{"a", "b", "c"}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	const query = "created_after=2026-01-02T02%3A04%3A05.000006Z&created_before=2027-01-01T00%3A00%3A00Z&"
	for i, cursor := range []string{"", "cursor=one%2Btwo&", "cursor=three&", "cursor=three&"} {
		want := "/v1/transactions?" + query + cursor +
			"delivery=pending&kind=k&limit=2&shard_key=a%26b&state=committed&topic=t"
		if uri := s.requests()[i].URI; uri != want {
			t.Errorf("request %d: got %s, want %s", i, uri, want)
		}
	}

	again := serve(t, steps...)
	for _, err := range newClient(t, again.URL).List(t.Context(), client.Filter{}) {
		if err != nil {
			t.Error(err)
		}
		break
	}
	if n := len(again.requests()); n != 1 {
		t.Errorf("got %d requests for the first transaction, want 1", n)
	}

	failing := serve(t, steps[0], problem(401, "unauthenticated"))
	var last error
	n := 0
	for _, last = range newClient(t, failing.URL).List(t.Context(), client.Filter{}) {
		n++
	}
	if n != 3 || !errors.Is(last, client.CodeUnauthenticated) {
		t.Errorf("got %d steps and %v at the end, want two transactions and then the error", n, last)
	}
}

func TestWaitDelivered(t *testing.T) {
	t.Parallel()

	undeliverable := answer(200, `{"id": "a", "state": "committed", "delivery": "pending", `+
		`"error": {"code": "undeliverable", "message": "m", "rejection": null}}`)
	pending := transaction(200, "committed", "pending")

	for name, tc := range map[string]struct {
		steps []step
		state client.State
		err   error
	}{
		"delivered": {[]step{
			transaction(200, "unknown", "none"), cutConnection, transaction(200, "prepared", "none"), pending,
			problem(503, "overloaded"), htmlPage(502),
			pending, transaction(200, "committed", "delivered"),
		}, client.StateCommitted, nil},
		"nothing to deliver": {[]step{transaction(200, "committed", "none")}, client.StateCommitted, nil},
		"rolled back": {
			[]step{transaction(200, "unknown", "none"), transaction(200, "rolled_back", "none")},
			client.StateRolledBack,
			client.ErrRolledBack,
		},
		"undeliverable": {[]step{pending, undeliverable}, client.StateCommitted, client.ErrUndeliverable},
		"gone": {
			[]step{transaction(200, "unknown", "none"), problem(404, "not_found")},
			client.StateUnknown,
			client.CodeNotFound,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()

			s := serve(t, tc.steps...)
			got, err := newClient(t, s.URL).WaitDelivered(ctx, "a")
			if !errors.Is(err, tc.err) || got == nil || got.State != tc.state {
				t.Errorf("got %v (%v), want %s (%v)", got, err, tc.state, tc.err)
			}
			if n := len(s.requests()); n != len(tc.steps) {
				t.Errorf("got %d requests, want %d", n, len(tc.steps))
			}
		})
	}
}

// When the time is over, WaitDelivered returns the last state that it has seen.
func TestWaitDeliveredRunsOutOfTime(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()

		got, err := newMemoryClient(t, transaction(200, "committed", "pending")).WaitDelivered(ctx, "a")
		if !errors.Is(err, context.DeadlineExceeded) || got == nil || got.State != client.StateCommitted {
			t.Errorf("got %v (%v), want it committed, and the deadline as the error", got, err)
		}
	})
}

func TestKeysAreNeverShown(t *testing.T) {
	t.Parallel()

	const key = "txsvc_hunter2"
	s := serve(t, problem(401, "unauthenticated"), cutConnection, htmlPage(400))
	c := newClient(t, s.URL, client.WithKey(key))

	var shown strings.Builder
	log := slog.New(slog.NewTextHandler(&shown, nil))
	for range 3 {
		_, err := c.Get(t.Context(), "a")
		fmt.Fprintf(&shown, "%v %+v %#v", err, err, err)
		log.Info("m", "client", c, "err", err)
	}
	//nolint:govet // copied on purpose: fmt prints the fields of a Client value
	fmt.Fprintf(&shown, "%v %+v %#v %+v", c, c, c, *c)

	if strings.Contains(shown.String(), "hunter2") {
		t.Errorf("the key is shown: %s", &shown)
	}
	if got := s.requests()[0].Header.Get("Authorization"); got != "Bearer "+key {
		t.Errorf("got the header %q", got)
	}
}

// A redirect would turn a POST into a GET, and could send the key to another host.
func TestRedirectsAreNotFollowed(t *testing.T) {
	t.Parallel()

	other := serve(t, committed)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, other.URL, http.StatusMovedPermanently)
	})

	_, err := newClient(t, s.URL, client.WithHTTPClient(&http.Client{})).Submit(t.Context(), order)
	var p *client.Problem
	isRedirect := errors.As(err, &p) && p.Status == http.StatusMovedPermanently && p.Code == ""
	if !isRedirect || len(other.requests())+len(s.requests()) != 1 {
		t.Errorf("got %v, want one request, and an error that names the redirect", err)
	}
}

// countingTransport counts the response bodies that are still open.
type countingTransport struct {
	http.RoundTripper
	open atomic.Int64
}

type closeNotifier struct {
	io.ReadCloser
	close func()
}

func (c closeNotifier) Close() error {
	c.close()
	return c.ReadCloser.Close()
}

func (c *countingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := c.RoundTripper.RoundTrip(r)
	if err == nil {
		c.open.Add(1)
		response.Body = closeNotifier{response.Body, func() { c.open.Add(-1) }}
	}
	return response, err
}

func TestBodiesAreClosed(t *testing.T) {
	t.Parallel()

	large := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		chunk := bytes.Repeat([]byte(" "), 1<<20)
		for range 17 {
			if _, err := w.Write(chunk); err != nil {
				return
			}
		}
	}

	for _, s := range []step{
		committed, problem(503, "overloaded"), problem(400, "invalid_request"), cutMidAnswer, htmlPage(200),
		htmlPage(502), answer(200, "{"), large,
	} {
		server := httptest.NewServer(http.HandlerFunc(s))
		transport := &countingTransport{RoundTripper: http.DefaultTransport.(*http.Transport).Clone()}
		c := newClient(t, server.URL, client.WithHTTPClient(&http.Client{Transport: transport}))

		_, _ = c.Submit(t.Context(), order)
		_, _ = c.Send(t.Context(), client.MessageRequest{Message: client.Message{Body: 1}})
		if n := transport.open.Load(); n != 0 {
			t.Errorf("%d bodies are open", n)
		}

		transport.RoundTripper.(*http.Transport).CloseIdleConnections()
		server.Close()
	}
}
