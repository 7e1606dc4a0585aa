package http_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/txn"
)

const orderFields = `"kind":"order.create","shard_key":"acme","payload":{}`

// Submit gets the client's id and the tenant. Answers have only the client's
// id, and never the full one.
func TestTenantsSeeTheirOwnIDs(t *testing.T) {
	h := setupKeyed(t)
	acme := h.key(access.Principal{Tenant: "acme", Scopes: access.Scopes()})

	h.transactions.submit = func(_ context.Context, r txn.Request) (*txn.Transaction, error) {
		if r.Tenant != "acme" || r.ID != "" && r.ID != "a/o-1" {
			t.Errorf("got tenant %q and id %q", r.Tenant, r.ID)
		}
		answered := delivered(r)
		answered.ID = txn.FullID(r.Tenant, answered.ID)
		answered.Tenant = r.Tenant
		return answered, nil
	}

	asked := ""
	h.transactions.get = func(_ context.Context, id string) (*txn.Transaction, error) {
		asked = id
		found := delivered(txn.Request{ID: id, Kind: "order.create"})
		found.Tenant = "acme"
		return found, nil
	}
	h.transactions.redeliver = func(id string) (*txn.Transaction, error) { return h.transactions.get(t.Context(), id) }

	a := h.requestAs(acme, http.MethodPost, "/v1/transactions", `{"id":"a/o-1",`+orderFields+`}`)
	wantOwnID(t, a, http.StatusCreated, "a/o-1")
	wantHeader(t, a, "Location", "/v1/transactions/a%2Fo-1")

	a = h.requestAs(acme, http.MethodPost, "/v1/transactions", `{`+orderFields+`}`)
	wantOwnID(t, a, http.StatusCreated, "0190163d-8694-739b-aea5-966c26f8ad91")

	for path, want := range map[string]string{
		"o-1":                    "acme/o-1",
		"a%2Fo-1":                "acme/a/o-1",
		"acme%2Fo-1":             "acme/acme/o-1",
		strings.Repeat("x", 255): "acme/" + strings.Repeat("x", 255),
		strings.Repeat("x", 256): "",
		"a%20b":                  "",
	} {
		own, _ := url.PathUnescape(path)
		for _, do := range []func() (*answer, int){
			func() (*answer, int) {
				return h.requestAs(acme, http.MethodGet, "/v1/transactions/"+path, ""), http.StatusOK
			},
			func() (*answer, int) {
				return h.requestAs(acme, http.MethodPost, "/v1/transactions/"+path+"/redeliver", ""), http.StatusAccepted
			},
		} {
			asked = ""
			a, status := do()
			if asked != want {
				t.Errorf("%s: got asked for %q, want %q", path, asked, want)
			}
			if want == "" {
				a.problem(http.StatusNotFound, "not_found")
			} else {
				wantOwnID(t, a, status, own)
			}
		}
	}

	for _, answered := range []*txn.Error{
		{Code: txn.CodeIdempotencyMismatch, Detail: "d", TransactionID: "acme/o-1"},
		{
			Code:          txn.CodeRejected,
			Detail:        "d",
			Rejection:     &txn.Rejection{Message: "d"},
			Final:         true,
			TransactionID: "acme/o-1",
		},
	} {
		h.transactions.submit = func(context.Context, txn.Request) (*txn.Transaction, error) { return nil, answered }
		a := h.requestAs(acme, http.MethodPost, "/v1/transactions", `{"id":"o-1",`+orderFields+`}`)
		a.problem(http.StatusUnprocessableEntity, string(answered.Code))
		if !strings.Contains(a.Body.String(), `"transaction_id":"o-1"`) || answered.TransactionID != "acme/o-1" {
			t.Errorf("got %s, want the client's id in it, and the error, which others may have as well, as it was (%s)",
				a.Body, answered.TransactionID)
		}
		if !strings.Contains(h.log.String(), `"id":"acme/o-1"`) {
			t.Errorf("the log does not have the full id: %s", h.log)
		}
	}
}

func wantOwnID(t *testing.T, a *answer, status int, id string) {
	t.Helper()

	var got struct{ ID, Tenant string }
	if err := json.Unmarshal(a.want(status).Body.Bytes(), &got); err != nil || got.ID != id || got.Tenant != "acme" {
		t.Errorf("got %s (%v), want id %s and tenant acme", a.Body, err, id)
	}

	if strings.Contains(a.Body.String(), `"acme/`) && !strings.HasPrefix(id, "acme/") {
		t.Errorf("the answer has the full id: %s", a.Body)
	}
}

// As soon as there are tenants, a principal without one cannot use an id that
// could be a tenant's full id.
func TestIDsWithASlash(t *testing.T) {
	const message = "must not contain a slash: the part before it would name a tenant, and the key has no tenant"
	h := setupKeyed(t)
	none := h.keyWithScopes(access.Scopes()...)

	post := func(key string) *answer {
		return h.requestAs(key, http.MethodPost, "/v1/transactions", `{"id":"acme/o-1",`+orderFields+`}`)
	}

	post(none).want(http.StatusCreated)

	acme := h.key(access.Principal{Tenant: "acme", Scopes: access.Scopes()})
	if p := post(none).problem(http.StatusBadRequest, "invalid_request"); len(p.Errors) != 1 ||
		p.Errors[0].Pointer != "/id" || p.Errors[0].Message != message {
		t.Errorf("got %+v, want /id: %s", p.Errors, message)
	}

	r := newRequest("/v1/transactions", `{`+orderFields+`}`)
	r.Header.Set("Authorization", none)
	r.Header.Set("Idempotency-Key", "acme/o-1")
	if p := h.serve(r).problem(http.StatusBadRequest, "invalid_request"); len(p.Errors) != 1 ||
		p.Errors[0].Message != "the header Idempotency-Key "+message {
		t.Errorf("got %+v, want that the header %s", p.Errors, message)
	}

	post(acme).want(http.StatusCreated)
	if got := h.requests[len(h.requests)-1]; len(h.requests) != 2 || got.ID != "acme/o-1" || got.Tenant != "acme" {
		t.Errorf("of %d requests that reached the flow, the last has id %q and tenant %q",
			len(h.requests), got.ID, got.Tenant)
	}
}

// The column tenant names the owner of a row. An abandoned row has no tenant,
// so its id names the owner.
func TestRowsOfTenants(t *testing.T) {
	h := setupKeyed(t)
	acme := h.key(access.Principal{Tenant: "acme", Scopes: access.Scopes()})
	other := h.key(access.Principal{Tenant: "b", Scopes: access.Scopes()})
	none := h.keyWithScopes(access.ScopeRead, access.ScopeSubmit)
	operator := h.keyWithScopes(access.ScopeRead, access.ScopeSubmit, access.ScopeOperate)

	var row txn.Transaction
	h.transactions.get = func(_ context.Context, id string) (*txn.Transaction, error) {
		if id != row.ID {
			return nil, txn.Errorf(txn.CodeNotFound, "no transaction has this id")
		}
		found := row
		return &found, nil
	}
	h.transactions.redeliver = func(id string) (*txn.Transaction, error) { return h.transactions.get(t.Context(), id) }
	h.transactions.decide = func(who txn.Author, _ bool, d txn.DecisionRequest) txn.DecisionAnswer {
		found, err := h.transactions.get(t.Context(), d.ID)
		if err == nil && !who.Sees(found) {
			err = txn.Errorf(txn.CodeNotFound, "no transaction has this id")
		}
		return txn.DecisionAnswer{Transaction: found, Err: err}
	}

	state := func(tenant, id string, abandoned bool) txn.Transaction {
		found := *delivered(txn.Request{ID: id, Kind: "order.create"})
		found.Tenant = tenant
		found.Abandoned = abandoned
		if abandoned {
			found.State = txn.StateRolledBack
			found.Delivery = txn.DeliveryNone
			found.Result = nil
		}
		return found
	}

	long := strings.Repeat("x", 255)
	tenant := strings.Repeat("t", 63-len("%2F")+1) // openapi.yaml counts the path in its escaped form
	for _, test := range []struct {
		name          string
		row           txn.Transaction
		key, path, id string // id is the one in the answer; empty: 404
	}{
		{"own", state("acme", "acme/1", false), acme, "1", "1"},
		{"another's", state("acme", "acme/1", false), other, "1", ""},
		{"another's by the full id", state("acme", "acme/1", false), other, "acme%2F1", ""},
		{"a tenant's", state("acme", "acme/1", false), none, "acme%2F1", ""},
		{"a tenant's, for an operator", state("acme", "acme/1", false), operator, "acme%2F1", "1"},
		{"as long as can be", state(tenant, tenant+"/"+long, false), operator, tenant + "%2F" + long, long},
		{"longer", state(tenant, tenant+"/"+long+"xxx", false), operator, tenant + "%2F" + long + "xxx", ""},
		{"nobody's", state("", "1", false), none, "1", "1"},
		{"nobody's, for a tenant", state("", "1", false), acme, "1", ""},
		{"nobody's, with a slash", state("", "acme/1", false), none, "acme%2F1", "acme/1"},
		{"nobody's, with a slash, for the tenant of this name", state("", "acme/1", false), acme, "1", ""},
		{"fence", state("", "acme/1", true), acme, "1", "1"},
		{"another's fence", state("", "acme/1", true), other, "acme%2F1", ""},
		{"a tenant's fence", state("", "acme/1", true), none, "acme%2F1", ""},
		{"a tenant's fence, for an operator", state("", "acme/1", true), operator, "acme%2F1", "1"},
		{"nobody's fence", state("", "1", true), none, "1", "1"},
		{"nobody's fence, for a tenant", state("", "1", true), acme, "1", ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			row = test.row

			a := h.requestAs(test.key, http.MethodGet, "/v1/transactions/"+test.path, "")
			again := h.requestAs(test.key, http.MethodPost, "/v1/transactions/"+test.path+"/redeliver", "")
			want := http.StatusNotFound
			if test.id != "" {
				want = http.StatusAccepted
			}
			if test.key != none && again.Code != want {
				t.Errorf("redeliver: got %d, want %d", again.Code, want)
			}

			reason := ""
			if test.key == operator { // without a reason, the operator would decide as a participant of another tenant
				h.requestAs(test.key, http.MethodPost, "/v1/transactions/"+test.path+"/commit", "").
					problem(http.StatusNotFound, "not_found")
				reason = `{"reason": "gone"}`
			}
			decided := h.requestAs(test.key, http.MethodPost, "/v1/transactions/"+test.path+"/commit", reason)
			if test.id == "" {
				decided.problem(http.StatusNotFound, "not_found")
			}

			if test.id == "" {
				if p := a.problem(http.StatusNotFound, "not_found"); p.Detail != "no transaction has this id" {
					t.Errorf("got detail %q", p.Detail)
				}
				return
			}

			var got struct{ ID, Tenant string }
			if err := json.Unmarshal(a.want(http.StatusOK).Body.Bytes(), &got); err != nil {
				t.Fatal(err)
			}

			h.stubList(txn.Page{Items: []*txn.Transaction{new(test.row)}})
			var list struct{ Items []struct{ ID, Tenant string } }
			a = h.requestAs(test.key, http.MethodGet, "/v1/transactions", "")
			if err := json.Unmarshal(a.want(http.StatusOK).Body.Bytes(), &list); err != nil || len(list.Items) != 1 ||
				list.Items[0] != got {
				t.Errorf("got %s (%v) in a list, want as alone %+v", a.Body, err, got)
			}

			var same struct{ ID, Tenant string }
			if err := json.Unmarshal(decided.want(http.StatusOK).Body.Bytes(), &same); err != nil || same != got {
				t.Errorf("decided: got %s (%v), want it as it is read %+v", decided.Body, err, got)
			}

			wantTenant := test.row.Tenant
			if test.row.Abandoned && strings.Contains(test.row.ID, "/") {
				wantTenant = "acme"
			}
			if got.ID != test.id || got.Tenant != wantTenant {
				t.Errorf("got id %q and tenant %q, want %q and %q", got.ID, got.Tenant, test.id, wantTenant)
			}
		})
	}
}

// fakeTenants is a fake Tenants whose method Ever returns these two values.
type fakeTenants [2]bool

func (r fakeTenants) Ever() (ever, known bool) { return r[0], r[1] }

// TestTenantsThatEnded: ids with a slash are allowed only if it is certain that
// there never was a tenant.
func TestTenantsThatEnded(t *testing.T) {
	for had, want := range map[fakeTenants]int{
		{false, true}:  http.StatusCreated,
		{true, true}:   http.StatusBadRequest,
		{false, false}: http.StatusServiceUnavailable,
	} {
		h := setupKeyed(t, func(a *permit.Access) { a.Tenants = had })
		a := h.requestAs(h.keyWithScopes(access.ScopeSubmit), http.MethodPost, "/v1/orders",
			`{"id":"acme/1","shard_key":"acme","payload":{}}`)
		if a.Code != want {
			t.Errorf("with %v: got %d %s, want %d", had, a.Code, a.Body, want)
		}

		h.requestAs(h.keyWithScopes(access.ScopeSubmit), http.MethodPost, "/v1/orders",
			`{"id":"1","shard_key":"acme","payload":{}}`).want(http.StatusCreated)
	}
}

// TestDocumentByRights: if /openapi.yaml needs a key, it shows only the kinds
// that the key may use.
func TestDocumentByRights(t *testing.T) {
	h := setupKeyed(t, func(a *permit.Access) { a.DocumentKey = true })
	h.requestAs("", "GET", "/openapi.yaml", "").want(http.StatusUnauthorized)

	for kind, want := range map[string]bool{"order.create": true, "payment.capture": false} {
		key := h.key(access.Principal{Scopes: []access.Scope{access.ScopeRead}, Kinds: []string{kind}})
		for range 2 {
			body := h.requestAs(key, "GET", "/openapi.yaml", "").want(http.StatusOK).Body.String()
			if got := strings.Contains(body, "submit.order.create"); got != want {
				t.Errorf("a key for %s: got the kind order.create %t, want %t", kind, got, want)
			}
		}
	}

	if !strings.Contains(h.requestAs(h.keyWithScopes(access.ScopeRead), "GET", "/openapi.yaml", "").Body.String(),
		"submit.order.create") {
		t.Error("a key for all kinds does not get them")
	}
}

// TestDocumentHidesKinds: if the API has keys, only a key with the scope read sees
// kinds in /openapi.yaml. Everybody else gets the general API.
func TestDocumentHidesKinds(t *testing.T) {
	h := setupKeyed(t)
	reader := func(kind string) string {
		return h.key(access.Principal{Scopes: []access.Scope{access.ScopeRead}, Kinds: []string{kind}})
	}

	for name, tc := range map[string]struct {
		key  string
		want bool
	}{
		"no key":       {"", false},
		"wrong key":    {"txsvc_wrong", false},
		"other scope":  {h.keyWithScopes(access.ScopeSend), false},
		"another kind": {reader("payment.capture"), false},
		"the kind":     {reader("order.create"), true},
	} {
		body := h.requestAs(tc.key, "GET", "/openapi.yaml", "").want(http.StatusOK).Body.String()
		if got := strings.Contains(body, "submit.order.create"); got != tc.want {
			t.Errorf("%s: got the kind order.create %t, want %t", name, got, tc.want)
		}
		if !strings.Contains(body, "submitTransaction") {
			t.Errorf("%s: the general API is missing", name)
		}
	}
}
