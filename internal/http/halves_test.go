package http_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
)

func TestHalfMessages(t *testing.T) {
	h := setup(t)
	wantBody(t, h.get("/v1/half-messages").want(http.StatusOK), `{"items":[],"brokers":[]}`)

	queue := txn.Queue{Broker: "broker-a", ID: 3}
	h.halfMessages = halfMessages{
		Items: []txn.HeldHalf{
			{
				Message: txn.Message{
					UniqKey:  "M1",
					Topic:    "orders",
					TxID:     "o1",
					Kind:     "order.create",
					ShardKey: "acme",
					Queue:    queue,
				},
				StoredAt: noon,
				Checks:   2,
			},
			{
				Message:  txn.Message{UniqKey: "M2", Topic: "orders", TxID: "lost", Kind: "order.create", Queue: queue},
				StoredAt: noon,
				Checks:   15,
				GivenUp:  true,
			},
			{Message: txn.Message{UniqKey: "M3", Topic: "foreign", Queue: queue}, StoredAt: noon},
		},
		Brokers: []txn.HalfScan{{Broker: "broker-a", Complete: true}, {Broker: "broker-b", Detail: "does not answer"}},
	}

	h.transactions.get = func(_ context.Context, id string) (*txn.Transaction, error) {
		if id == "lost" {
			return nil, txn.Errorf(txn.CodeNotFound, "no transaction has this id")
		}
		return &txn.Transaction{
			ID:       id,
			Kind:     "order.create",
			Topic:    "orders",
			State:    txn.StatePrepared,
			Delivery: txn.DeliveryNone,
		}, nil
	}
	h.lookups.history = func(string) ([]txn.Event, error) {
		return []txn.Event{
			{At: noon, Kind: txn.EventCheckback, Detail: "unknown"},
			{At: noon.Add(time.Minute), Kind: txn.EventCheckback, Detail: "prepared"},
			{At: noon.Add(time.Hour), Kind: txn.EventAsked},
		}, nil
	}

	const (
		known = `{"id":"o1","message_id":"M1","kind":"order.create","topic":"orders","shard_key":"acme",` +
			`"queue":{"broker":"broker-a","id":3},"stored_at":"2026-01-01T12:00:00.000000Z",` +
			`"checks":2,"given_up":false,"state":"prepared","delivery":"none","answer":{"said":"prepared",` +
			`"at":"2026-01-01T12:01:00.000000Z"}}`
		lost = `{"id":"lost","message_id":"M2","kind":"order.create","topic":"orders","shard_key":null,` +
			`"queue":{"broker":"broker-a","id":3},"stored_at":"2026-01-01T12:00:00.000000Z",` +
			`"checks":15,"given_up":true,"state":null,"delivery":null,"answer":null}`
		foreign = `{"id":null,"message_id":"M3","kind":null,"topic":"foreign","shard_key":null,` +
			`"queue":{"broker":"broker-a","id":3},"stored_at":"2026-01-01T12:00:00.000000Z",` +
			`"checks":0,"given_up":false,"state":null,"delivery":null,"answer":null}`
		brokers = `"brokers":[{"broker":"broker-a","complete":true,"detail":null},` +
			`{"broker":"broker-b","complete":false,"detail":"does not answer"}]}`
	)
	wantBody(t, h.get("/v1/half-messages").want(http.StatusOK), `{"items":[`+known+`,`+lost+`,`+foreign+`],`+brokers)

	for want, p := range map[string]*access.Principal{
		known + `,` + lost: {Topics: []string{"orders"}},
		"":                 {Kinds: []string{"other"}, Topics: []string{"other"}},
		" ":                {Tenant: "globex"},
	} {
		p.Scopes = access.Scopes()
		r := httptest.NewRequest(http.MethodGet, "/v1/half-messages", nil)
		wantBody(t, h.serve(r.WithContext(access.With(r.Context(), p))).want(http.StatusOK),
			`{"items":[`+strings.TrimSpace(want)+`],`+brokers)
	}

	h.transactions.get = func(context.Context, string) (*txn.Transaction, error) {
		return nil, txn.DatabaseUnavailable(errors.New("away"), "the database did not answer")
	}
	h.get("/v1/half-messages").problem(http.StatusServiceUnavailable, "database_unavailable")
}
