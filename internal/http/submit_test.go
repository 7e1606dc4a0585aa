package http_test

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
)

func TestRequestReachesTheFlowAsSent(t *testing.T) {
	payload := "{ \"b\" : 1.50e+01,\t\"a\":[1 , 2],\n \"\\u0063\": \"\\/ü\" , \"big\": 12345678901234567890.0 }"
	h := setup(t)

	h.post("/v1/transactions", `{"payload": `+payload+` , "kind":"order.create","shard_key":"\u0061cme","id":"o-1",
		"selector_arg": {"id" : 3 }, "local_arg": null, "tag":"t", "keys":["k1","k\"2"], "properties":{"p":"v","q":"x"}}`,
		"traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01").want(http.StatusCreated)

	want := []txn.Request{{
		Kind: "order.create", ID: "o-1", ShardKey: "acme", Payload: json.RawMessage(payload),
		SelectorArg: json.RawMessage(`{"id" : 3 }`), LocalArg: json.RawMessage(`null`), Tag: "t",
		Keys: []string{"k1", `k"2`}, Properties: map[string]string{"p": "v", "q": "x"},
		Traceparent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
	}}
	if diff := cmp.Diff(want, h.requests); diff != "" {
		t.Errorf("request (-want +got):\n%s", diff)
	}
}

// TestNullMeansNotSet: many clients write null for fields that are not set.
func TestNullMeansNotSet(t *testing.T) {
	h := setup(t)
	h.post("/v1/orders", `{"shard_key":"acme","payload":null,"tag":null,"keys":null,"properties":null}`).
		want(http.StatusCreated)

	want := []txn.Request{
		{Kind: "order.create", Path: "/v1/orders", ShardKey: "acme", Payload: json.RawMessage(`null`)},
	}
	if diff := cmp.Diff(want, h.requests); diff != "" {
		t.Errorf("request (-want +got):\n%s", diff)
	}
}

func TestKindOfThePath(t *testing.T) {
	h := setup(t)
	h.post("/v1/orders", `{"shard_key":"acme","payload":0}`).want(http.StatusCreated)

	want := []txn.Request{
		{Kind: "order.create", Path: "/v1/orders", ShardKey: "acme", Payload: json.RawMessage(`0`)},
	}
	if diff := cmp.Diff(want, h.requests); diff != "" {
		t.Errorf("request (-want +got):\n%s", diff)
	}
}

// Windows programs write a byte order mark before JSON. It is not a part of the
// payload.
func TestByteOrderMark(t *testing.T) {
	h := setup(t)
	h.post("/v1/orders", "\ufeff"+`{"shard_key":"acme","payload":{"a": "ü"}}`).want(http.StatusCreated)

	want := []txn.Request{
		{Kind: "order.create", Path: "/v1/orders", ShardKey: "acme", Payload: json.RawMessage(`{"a": "ü"}`)},
	}
	if diff := cmp.Diff(want, h.requests); diff != "" {
		t.Errorf("request (-want +got):\n%s", diff)
	}
}

func TestEscapedFieldName(t *testing.T) {
	h := setup(t)
	h.post("/v1/orders", `{"shar\u0064_key":"acme","payload":0}`).want(http.StatusCreated)
	if got := h.requests[0].ShardKey; got != "acme" {
		t.Errorf("got shard key %q, want acme", got)
	}
}

func TestAnswers(t *testing.T) {
	order := txn.Request{ID: "o/1 ?", Kind: "order.create", ShardKey: "acme"}
	order.ID = "o/1?%"
	unknown := &txn.Transaction{
		ID:        "u",
		Kind:      "order.create",
		State:     txn.StateUnknown,
		Delivery:  txn.DeliveryNone,
		ShardKey:  "acme",
		CreatedAt: time.Unix(1, 0),
	}

	rejected := delivered(order)
	rejected.State = txn.StateRolledBack
	rejected.Delivery = txn.DeliveryNone
	rejected.Result = nil
	rejected.DeliveredAt = time.Time{}
	rejected.Rejection = &txn.Rejection{Message: "the order exists", SQLState: "23505", Constraint: "orders_pkey"}

	abandoned := &txn.Transaction{
		ID:        "a",
		Kind:      "order.create",
		State:     txn.StateCommitted,
		Delivery:  txn.DeliveryNone,
		Abandoned: true,
	}

	replayed := delivered(order)
	replayed.Replayed = true
	replayed.Tag = ""

	head := `{"id":"o/1?%","tenant":null,"kind":"order.create","state":`
	route := `"queue":{"broker":"broker-a","id":3},"message_id":"7F0000010A2C18B4AAC27E5D1F3C0001",` +
		`"route":{"selector":"hash","lane":null,"reason":"fnv1a64(shard_key) mod 8 = 3"},`
	times := `"created_at":"2024-05-17T09:30:00.104211Z","decided_at":"2024-05-17T09:30:00.105211Z",`

	for _, test := range []struct {
		name     string
		t        *txn.Transaction
		status   int // of the answer to the POST
		location string
		body     string
	}{
		{
			"delivered",
			delivered(order),
			201,
			"/v1/transactions/o%2F1%3F%25",
			head + `"committed","delivery":"delivered","shard_key":"acme","topic":"orders","tag":"created",` + route +
				`"result":{"total_minor":12.50},"error":null,` + times +
				`"delivered_at":"2024-05-17T09:30:00.106211Z","expires_at":null,"replayed":false}`,
		},
		{
			"replayed",
			replayed,
			201,
			"/v1/transactions/o%2F1%3F%25",
			head + `"committed","delivery":"delivered","shard_key":"acme","topic":"orders","tag":null,` + route +
				`"result":{"total_minor":12.50},"error":null,` + times +
				`"delivered_at":"2024-05-17T09:30:00.106211Z","expires_at":null,"replayed":true}`,
		},
		{
			"unknown",
			unknown,
			202,
			"/v1/transactions/u",
			`{"id":"u","tenant":null,"kind":"order.create","state":"unknown","delivery":"none","shard_key":"acme",` +
				`"topic":null,"tag":null,"queue":null,"message_id":null,` +
				`"route":null,"result":null,"error":null,"created_at":"1970-01-01T00:00:01.000000Z",` +
				`"decided_at":null,"delivered_at":null,"expires_at":null,"replayed":false}`,
		},
		{
			"rejected",
			rejected,
			0,
			"",
			head + `"rolled_back","delivery":"none","shard_key":"acme","topic":"orders","tag":"created",` + route +
				`"result":null,"error":{"code":"rejected","message":"the order exists",` +
				`"rejection":{"sqlstate":"23505","constraint":"orders_pkey"}},` + times + `"delivered_at":null,` +
				`"expires_at":null,"replayed":false}`,
		},
		{
			"abandoned",
			abandoned,
			0,
			"",
			`{"id":"a","tenant":null,"kind":"order.create","state":"rolled_back","delivery":"none","shard_key":null,` +
				`"topic":null,"tag":null,"queue":null,"message_id":null,` +
				`"route":null,"result":null,"error":{"code":"abandoned",` +
				`"message":"the request ended before its local transaction committed, ` +
				`and nothing was changed; its id may be used again","rejection":null},` +
				`"created_at":null,"decided_at":null,"delivered_at":null,"expires_at":null,"replayed":false}`,
		},
		{
			"delayed",
			pending(false),
			201,
			"/v1/transactions/p",
			pendingBody(`{"code":"delayed","message":"the broker is busy","rejection":null}`),
		},
		{
			"undeliverable",
			pending(true),
			201,
			"/v1/transactions/p",
			pendingBody(`{"code":"undeliverable","message":"the broker is busy","rejection":null}`),
		},
		{
			"nothing but the id",
			&txn.Transaction{ID: "x", State: txn.StateUnknown, Delivery: txn.DeliveryNone},
			0,
			"",
			`{"id":"x","tenant":null,"kind":null,"state":"unknown","delivery":"none","shard_key":null,"topic":null,` +
				`"tag":null,"queue":null,"message_id":null,"route":null,"result":null,"error":null,` +
				`"created_at":null,"decided_at":null,"delivered_at":null,"expires_at":null,"replayed":false}`,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := setup(t)
			h.transactions.submit = func(context.Context, txn.Request) (*txn.Transaction, error) { return test.t, nil }
			h.transactions.get = func(context.Context, string) (*txn.Transaction, error) { return test.t, nil }

			if test.status != 0 {
				a := h.post("/v1/orders", `{"shard_key":"acme","payload":{}}`).want(test.status)
				wantHeader(t, a, "Location", test.location)
				wantBody(t, a, test.body)
			}

			want := strings.Replace(strings.TrimSuffix(test.body, "}")+`,"history":[]}`, `,"replayed"`,
				`,"payload":null,"replayed"`, 1)
			wantBody(t, h.get("/v1/transactions/x").want(http.StatusOK), want)
		})
	}
}

// pending returns a committed transaction whose message is not visible yet.
func pending(parked bool) *txn.Transaction {
	return &txn.Transaction{
		ID: "p", Kind: "k", State: txn.StateCommitted, Delivery: txn.DeliveryPending, ShardKey: "acme", Topic: "t",
		PendingReason: "the broker is busy", Parked: parked,
	}
}

func pendingBody(failure string) string {
	return `{"id":"p","tenant":null,"kind":"k","state":"committed","delivery":"pending","shard_key":"acme",` +
		`"topic":"t","tag":null,"queue":null,"message_id":null,` +
		`"route":null,"result":null,"error":` + failure +
		`,"created_at":null,"decided_at":null,"delivered_at":null,"expires_at":null,"replayed":false}`
}

func wantBody(t *testing.T, a *answer, want string) {
	t.Helper()
	if got := a.Body.String(); got != want {
		t.Errorf("got body\n%s, want\n%s", got, want)
	}

	wantHeader(t, a, "Content-Type", "application/json")
	wantHeader(t, a, "X-Content-Type-Options", "nosniff")
	wantHeader(t, a, "Cache-Control", "no-store")
}

func wantHeader(t *testing.T, a *answer, name, want string) {
	t.Helper()
	if got := a.Header().Get(name); got != want {
		t.Errorf("got header %s %q, want %q", name, got, want)
	}
}

// TestGetByID: every id that a transaction can have can be read, also by the
// path in the header Location.
func TestGetByID(t *testing.T) {
	for _, test := range []struct{ path, want string }{
		{"/v1/transactions/o-1", "o-1"},
		{"/v1/transactions/a%2Fb", "a/b"},
		{"/v1/transactions/a%2Fb%2541", "a/b%41"},
		{"/v1/transactions/a%2541", "a%41"},
		{"/v1/transactions/a%41", "aA"},
		{"/v1/transactions/" + strings.Repeat("x", 255), strings.Repeat("x", 255)},
		{"/v1/transactions/" + strings.Repeat("x", 256), ""},
		{"/v1/transactions/a%20b", ""},
		{"/v1/transactions/a%00", ""},
		{"/v1/transactions/%FF", ""},
		{"/v1/transactions/%C3%BC", ""},
	} {
		t.Run(test.path, func(t *testing.T) {
			h := setup(t)
			var asked string
			h.transactions.get = func(_ context.Context, id string) (*txn.Transaction, error) {
				asked = id
				return delivered(txn.Request{ID: id, Kind: "order.create"}), nil
			}

			a := h.get(test.path)
			if asked != test.want {
				t.Errorf("got asked for %q, want %q", asked, test.want)
			}
			if test.want == "" {
				a.problem(http.StatusNotFound, "not_found")
			}
		})
	}
}

// TestSeveralMessages: the answer lists all messages of a transaction. Its
// delivery is "delivered" only after all are delivered.
func TestSeveralMessages(t *testing.T) {
	h := setup(t)
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	further := txn.Further{
		ID:          "acme/F1",
		Topic:       "stock",
		ShardKey:    "pen",
		Delivery:    txn.DeliveryDelivered,
		DeliveredAt: at.Add(time.Hour),
		Queue:       txn.Queue{Broker: "b", ID: 2},
	}
	late := txn.Further{
		ID:            "acme/F2",
		Topic:         "mail",
		ShardKey:      "c-7",
		Tag:           "new",
		Delivery:      txn.DeliveryPending,
		Parked:        true,
		PendingReason: "too large",
	}

	var all []txn.Further
	h.transactions.get = func(_ context.Context, id string) (*txn.Transaction, error) {
		t := delivered(txn.Request{ID: id, Kind: "order.create", ShardKey: "k"})
		t.Tenant = "acme"
		t.ID = "acme/" + id
		t.DeliveredAt = at
		t.Further = all
		return t, nil
	}

	for _, tt := range []struct {
		all  []txn.Further
		want []string
	}{
		{[]txn.Further{further}, []string{
			`"delivery":"delivered","shard_key":"k"`,
			`"delivered_at":"2026-01-02T04:04:05.000000Z"`,
			`"messages":[{"id":"o-1",`,
			`{"id":"F1","topic":"stock","shard_key":"pen","tag":null,"queue":{"broker":"b","id":2},` +
				`"delivery":"delivered","delivered_at":"2026-01-02T04:04:05.000000Z","error":null}]`,
		}},
		{[]txn.Further{further, late}, []string{
			`"delivery":"pending","shard_key":"k"`,
			`"delivered_at":null,"expires_at"`,
			`"error":{"code":"undeliverable","message":"a further message: too large"`,
			`{"id":"F2","topic":"mail","shard_key":"c-7","tag":"new","queue":null,"delivery":"pending",` +
				`"delivered_at":null,"error":{"code":"undeliverable","message":"too large"`,
		}},
	} {
		all = tt.all
		got := h.get("/v1/transactions/o-1").want(http.StatusOK).Body.String()
		for _, want := range tt.want {
			if !strings.Contains(got, want) {
				t.Errorf("got %s, want %s in it", got, want)
			}
		}
	}
}

func TestIdempotencyKey(t *testing.T) {
	const body = `{"shard_key":"acme","payload":{}}`
	const withID = `{"shard_key":"acme","payload":{},"id":"o-1"}`

	for _, test := range []struct{ name, body, key, want string }{
		{"only the header", body, "k-1", "k-1"},
		{"both equal", withID, "o-1", "o-1"},
		{"quoted", body, `"k-1"`, "k-1"},
		{"quoted, with escapes", body, `"k\"\\1"`, `k"\1`},
		{"quoted, and equal", withID, `"o-1"`, "o-1"},
		{"quotes within", body, `k"1"`, `k"1"`},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := setup(t)
			h.post("/v1/orders", test.body, "Idempotency-Key", test.key).want(http.StatusCreated)
			if got := h.requests[0].ID; got != test.want {
				t.Errorf("got id %q, want %q", got, test.want)
			}
		})
	}
}

func wantFieldError(t *testing.T, a *answer, pointer, message string) {
	t.Helper()

	p := a.problem(http.StatusBadRequest, "invalid_request")
	for _, e := range p.Errors {
		if e.Pointer == pointer && e.Message == message {
			return
		}
	}

	t.Errorf("got errors %q, want one at %q: %s", p.Errors, pointer, message)
}

func TestTraceparent(t *testing.T) {
	const trace, parent = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
	const valid = "00-" + trace + "-" + parent + "-01"

	for _, test := range []struct{ name, header, want string }{
		{"valid", valid, valid},
		{"later version", "cc-" + trace + "-" + parent + "-01-what-comes-later", valid},
		{"later version of the same length", "01-" + trace + "-" + parent + "-01", valid},
		{"version 00 with more", valid + "-more", ""},
		{"later version with another separator", "cc-" + trace + "-" + parent + "-01.x", ""},
		{"version ff", "ff-" + trace + "-" + parent + "-01", ""},
		{"upper case", "00-" + strings.ToUpper(trace) + "-" + parent + "-01", ""},
		{"zero trace", "00-" + strings.Repeat("0", 32) + "-" + parent + "-01", ""},
		{"zero parent", "00-" + trace + "-" + strings.Repeat("0", 16) + "-01", ""},
		{"short", valid[:54], ""},
		{"separator missing", strings.Replace(valid, "-00f", "a00f", 1), ""},
		{"no hex inside", strings.Replace(valid, "3577", "35g7", 1), ""},
		{"empty", "", ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := setup(t)
			h.post("/v1/orders", `{"shard_key":"acme","payload":{}}`, "traceparent", test.header).
				want(http.StatusCreated)
			if got := h.requests[0].Traceparent; got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestTracestate(t *testing.T) {
	t.Parallel()

	const parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	entry := func(key string, size int) string { return key + "=" + strings.Repeat("v", size) }
	four := strings.Join([]string{entry("a", 120), entry("b", 120), entry("c", 120), entry("d", 120)}, ",")

	for _, test := range []struct{ parent, state, want string }{
		{parent, "a=1, b=2", "a=1,b=2"},
		{parent, "no entry", ""},
		{"broken", "a=1", ""},
		{parent, entry("long", 200) + "," + four + "," + entry("e", 120), four},
	} {
		h := setup(t)
		h.post("/v1/orders", `{"shard_key":"acme","payload":{}}`,
			"traceparent", test.parent, "tracestate", test.state).want(http.StatusCreated)
		if got := h.requests[0].Tracestate; got != test.want {
			t.Errorf("%s: got %q, want %q", test.state, got, test.want)
		}
	}
}
