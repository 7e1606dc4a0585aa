package http_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
)

// partialConsumers are brokers that refuse to show the offsets of one group.
type partialConsumers struct{}

func (partialConsumers) Consumption(context.Context, string, txn.Queue, string) txn.Consumption {
	return txn.Consumption{Offset: new(int64(4)), Detail: "no right", Groups: []txn.GroupOffset{
		{Group: "at", Offset: new(int64(4))}, {Group: "beyond", Offset: new(int64(5))},
		{Group: "hidden", Detail: "no right"},
	}, GaveUp: map[string]bool{"at": false, "beyond": true}}
}

func (partialConsumers) Lags(_ context.Context, _ string, queues []txn.Queue) txn.Lags {
	shown := txn.GroupLag{Group: "shown"}
	for _, q := range queues {
		shown.Queues = append(shown.Queues, txn.QueueLag{Queue: q, Offset: 1, Lag: 2})
	}
	return txn.Lags{Detail: "no right", Groups: []txn.GroupLag{{Group: "hidden", Detail: "no right"}, shown}}
}

// SampleQueues returns two queues of a broker that name servers do not list.
func (*lookups) SampleQueues(context.Context, txn.Filter) ([]txn.QueueSample, error) {
	return []txn.QueueSample{
		{Queue: txn.Queue{Broker: "b", ID: 1}, Messages: 9, Keys: 3},
		{Queue: txn.Queue{Broker: "b"}, Messages: 2, Keys: 1},
	}, nil
}

func TestConsumers(t *testing.T) {
	h := setup(t)
	h.routes.topic = func(string) (txn.TopicQueues, error) {
		return txn.TopicQueues{Queues: []txn.QueueState{{Queue: txn.Queue{Broker: "a"}}}}, nil
	}

	for path, parts := range map[string][]string{
		"/v1/transactions/o-1/consumers": {
			`{"group":"at","offset":4,"passed":false,"gave_up":false,"detail":null}`,
			`{"group":"beyond","offset":5,"passed":true,"gave_up":true,"detail":null}`,
			`{"group":"hidden","offset":null,"passed":null,"gave_up":null,"detail":"no right"}`,
			`"complete":false,"detail":"no right"`,
		},
		"/v1/topics/orders/usage": {
			`"sample":{"messages":11,"keys":4,`,
			`{"broker":"a","id":0,"messages":0,"keys":0,"key_share":0}`,
			`"keys":3,"key_share":0.75}`,
			`{"group":"hidden","lag":null,"queues":[],"detail":"no right"}`,
			`{"group":"shown","lag":6,`,
			`"complete":false,"detail":"no right"`,
		},
	} {
		for _, want := range parts {
			if got := h.get(path).want(http.StatusOK).Body.String(); !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %s in it", path, got, want)
			}
		}
	}

	h.routes.topic = func(string) (txn.TopicQueues, error) {
		return txn.TopicQueues{}, txn.Errorf(txn.CodeNotFound, "no such topic")
	}
	h.get("/v1/topics/others/usage").problem(http.StatusNotFound, "not_found")
}

// An ordered key can have messages of several tenants and kinds. An API key learns only the
// ids that it may read.
func TestBlockerIsNamedByRights(t *testing.T) {
	h := setupKeyed(t)
	read := []access.Scope{access.ScopeRead}

	for name, tc := range map[string]struct {
		who        access.Principal
		path, want string
		blocker    txn.Blocker
	}{
		"own": {
			access.Principal{Tenant: "acme", Scopes: read},
			"o-2",
			"first",
			txn.Blocker{ID: "acme/first", Tenant: "acme", Kind: "other"},
		},
		"operator": {
			access.Principal{Scopes: access.Scopes()},
			"acme%2Fo-2",
			"zeta/first",
			txn.Blocker{ID: "zeta/first", Tenant: "zeta", Kind: "other"},
		},
		"other tenant": {
			access.Principal{Tenant: "acme", Scopes: read},
			"o-2",
			"",
			txn.Blocker{ID: "zeta/first", Tenant: "zeta", Kind: "order.create"},
		},
		"other kind": {
			access.Principal{Tenant: "acme", Scopes: read, Kinds: []string{"order.create"}},
			"o-2",
			"",
			txn.Blocker{ID: "acme/first", Tenant: "acme", Kind: "other"},
		},
	} {
		h.transactions.get = func(_ context.Context, id string) (*txn.Transaction, error) {
			found := delivered(txn.Request{ID: id, Kind: "order.create"})
			found.Tenant = "acme"
			found.Delivery = txn.DeliveryPending
			found.Blocker = &tc.blocker
			return found, nil
		}

		got := h.requestAs(h.key(tc.who), http.MethodGet, "/v1/transactions/"+tc.path, "").want(http.StatusOK).Body.String()
		want := `"message":"an earlier message of this topic and shard key has to be delivered first","rejection":null}`
		if tc.want != "" {
			want = `"message":"the earlier message ` + tc.want +
				` of this topic and shard key has to be delivered first","rejection":null,"blocked_by":"` + tc.want + `"}`
		}

		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s in it", name, got, want)
		}
	}
}
