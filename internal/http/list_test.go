package http_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
)

// listCall has the arguments of one call of List.
type listCall struct {
	Filter txn.Filter
	Limit  int
	After  *txn.Position
}

// stubList makes List return this page. The result has the arguments of all calls.
func (h *harness) stubList(page txn.Page) *[]listCall {
	asked := &[]listCall{}
	h.lookups.list = func(f txn.Filter, limit int, after *txn.Position) (txn.Page, error) {
		*asked = append(*asked, listCall{f, limit, after})
		return page, nil
	}
	return asked
}

type pageJSON struct {
	Items      []map[string]any
	NextCursor *string `json:"next_cursor"`
}

func (a *answer) page() pageJSON {
	a.t.Helper()
	a.want(http.StatusOK)
	var p pageJSON
	if err := json.Unmarshal(a.Body.Bytes(), &p); err != nil || p.Items == nil {
		a.t.Fatalf("got %s (%v)", a.Body, err)
	}
	return p
}

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func TestListFilters(t *testing.T) {
	h := setup(t)
	asked := h.stubList(txn.Page{})

	for query, want := range map[string]listCall{
		"":                                {Limit: 50},
		"?":                               {Limit: 50},
		"?limit=1":                        {Limit: 1},
		"?limit=200":                      {Limit: 200},
		"?kind=order.create&topic=orders": {Limit: 50, Filter: txn.Filter{Kind: "order.create", Topic: "orders"}},
		"?state=rolled_back&delivery=none": {
			Limit:  50,
			Filter: txn.Filter{State: txn.StateRolledBack, Delivery: txn.DeliveryNone},
		},
		"?shard_key=a%20b%26%3D%C3%A4+%2B":    {Limit: 50, Filter: txn.Filter{ShardKey: "a b&=ä +"}},
		"?created_after=2026-01-01T12:00:00Z": {Limit: 50, Filter: txn.Filter{CreatedAfter: noon}},
		// The zero time would mean no filter.
		"?created_before=0001-01-01T00:00:00Z": {
			Limit:  50,
			Filter: txn.Filter{CreatedBefore: time.Time{}.Add(1)},
		},
		"?created_before=2026-01-01T12:00:00Z": {Limit: 50, Filter: txn.Filter{CreatedBefore: noon}},
		"?created_before=2026-01-01T13:00:00.000000001%2B01:00": {
			Limit:  50,
			Filter: txn.Filter{CreatedBefore: noon.Add(1)},
		},
		"?shard_key=" + strings.Repeat("%C3%A4", 255): {
			Limit:  50,
			Filter: txn.Filter{ShardKey: strings.Repeat("ä", 255)},
		},
	} {
		*asked = nil
		p := h.get("/v1/transactions" + query).page()
		if len(p.Items) != 0 || p.NextCursor != nil {
			t.Errorf("%s: got %+v", query, p)
		}
		if diff := cmp.Diff([]listCall{want}, *asked); diff != "" {
			t.Errorf("%s: asked for (-want +got)\n%s", query, diff)
		}
	}
}

// A list has only the transactions that the principal may see.
func TestListOfPrincipal(t *testing.T) {
	h := setup(t)
	asked := h.stubList(txn.Page{})

	r := httptest.NewRequest(http.MethodGet, "/v1/transactions?kind=payment.capture", nil)
	p := &access.Principal{
		Kinds:  []string{"order.create"},
		Topics: []string{"orders"},
		Scopes: []access.Scope{access.ScopeRead},
	}
	h.serve(r.WithContext(access.With(r.Context(), p))).want(http.StatusOK)
	if diff := cmp.Diff([]listCall{
		{Limit: 50, Filter: txn.Filter{Kind: "payment.capture", Kinds: p.Kinds, Topics: p.Topics, Tenant: new("")}},
	}, *asked); diff != "" {
		t.Errorf("asked for (-want +got)\n%s", diff)
	}

	// A tenant sees its own transactions. Only operators without a tenant see all.
	read := []access.Scope{access.ScopeRead}
	operate := access.Scopes()
	for _, tc := range []struct {
		principal *access.Principal
		want      *string
	}{
		{&access.Principal{Tenant: "acme", Scopes: read}, new("acme")},
		{&access.Principal{Tenant: "acme", Scopes: operate}, new("acme")},
		{&access.Principal{Scopes: read}, new("")},
		{&access.Principal{Scopes: operate}, nil},
		{nil, nil},
	} {
		*asked = nil
		h.serve(r.WithContext(access.With(r.Context(), tc.principal))).want(http.StatusOK)
		if diff := cmp.Diff(tc.want, (*asked)[0].Filter.Tenant); diff != "" {
			t.Errorf("%+v: the tenant (-want +got)\n%s", tc.principal, diff)
		}
	}
}

// A cursor is not valid for another tenant.
func TestCursorOfAnotherTenant(t *testing.T) {
	h := setup(t)
	h.stubList(txn.Page{Next: &txn.Position{CreatedAt: noon, ID: "acme/1"}})
	principals := []*access.Principal{
		nil, {Scopes: []access.Scope{access.ScopeRead}}, {Tenant: "acme"}, {Tenant: "acme-2"},
	}
	list := func(p *access.Principal, query string) *answer {
		r := httptest.NewRequest(http.MethodGet, "/v1/transactions"+query, nil)
		return h.serve(r.WithContext(access.With(r.Context(), p)))
	}

	for i, owner := range principals {
		given := *list(owner, "").page().NextCursor
		for j, other := range principals {
			if a := list(other, "?cursor="+given); i == j {
				a.page()
			} else {
				a.problem(http.StatusBadRequest, "invalid_request")
			}
		}
	}
}

// A list has the same items as GET, but without results and history. HEAD
// answers the same without a body.
func TestListItems(t *testing.T) {
	h := setup(t)
	item := delivered(txn.Request{ID: "o/1", Kind: "order.create", ShardKey: "acme"})
	item.Result = nil
	h.stubList(txn.Page{Items: []*txn.Transaction{item, item}, Next: &txn.Position{CreatedAt: noon, ID: "o/1"}})

	p := h.get("/v1/transactions").page()
	wrongPage := len(p.Items) != 2 || p.NextCursor == nil
	if wrongPage || p.Items[1]["id"] != "o/1" || p.Items[0]["result"] != nil {
		t.Fatalf("got %+v", p)
	}
	if _, has := p.Items[0]["history"]; has {
		t.Error("items have a history")
	}

	head := httptest.NewRecorder()
	h.handler.ServeHTTP(head, httptest.NewRequest(http.MethodHead, "/v1/transactions", nil))
	if head.Code != http.StatusOK || head.Header().Get("Content-Type") != "application/json" {
		t.Errorf("HEAD: got %d, %v", head.Code, head.Header())
	}
}

func TestListCursors(t *testing.T) {
	h := setup(t)
	asked := h.stubList(txn.Page{Next: &txn.Position{CreatedAt: noon, ID: "acme/1"}})
	const query = "/v1/transactions?kind=order.create&created_after=2026-01-01T12:00:00Z"
	given := *h.get(query).page().NextCursor

	*asked = nil
	for _, again := range []string{
		query,
		"/v1/transactions?created_after=2026-01-01T13:00:00%2B01:00&limit=3&kind=order.create",
	} {
		h.get(again + "&cursor=" + given).page()
	}

	want := txn.Filter{Kind: "order.create", CreatedAfter: noon}
	position := &txn.Position{CreatedAt: noon, ID: "acme/1"}
	if diff := cmp.Diff([]listCall{{want, 50, position}, {want, 3, position}}, *asked); diff != "" {
		t.Errorf("asked for (-want +got)\n%s", diff)
	}

	*asked = nil
	const other = "belongs to a request with other parameters: send it with those that it was given out for"
	const foreign = "was not given out by this service"
	for refused, message := range map[string]string{
		"/v1/transactions?cursor=" + given:                                                          other,
		"/v1/transactions?kind=order.create&cursor=" + given:                                        other,
		"/v1/transactions?kind=order.create&created_before=2026-01-01T12:00:00Z&cursor=" + given:    other,
		query + "&state=committed&cursor=" + given:                                                  other,
		query + "&cursor=" + strings.ToLower(given):                                                 foreign,
		query + "&cursor=" + given[:len(given)-1]:                                                   foreign,
		query + "&cursor=" + given + "A":                                                            foreign,
		query + "&cursor=" + given + "%0A":                                                          foreign,
		query + "&cursor=":                                                                          foreign,
		query + "&cursor=2026-01-01T12:00:00Z":                                                      foreign,
		query + "&cursor=" + strings.Repeat("A", 4000):                                              foreign,
		query + "&cursor=" + url.QueryEscape(`{"created_at":"2026-01-01T12:00:00Z","id":"acme/1"}`): foreign,
	} {
		p := h.get(refused).problem(http.StatusBadRequest, "invalid_request")
		if len(p.Errors) != 1 || p.Errors[0].Pointer != "/cursor" || p.Errors[0].Message != message {
			t.Errorf("%s: got %+v, want %q", refused, p.Errors, message)
		}
	}

	if len(*asked) > 0 {
		t.Errorf("the list was asked for %+v", *asked)
	}
}

// A cursor is valid only with the filter that it was made for.
func TestCursorOfOtherFilters(t *testing.T) {
	h := setup(t)
	h.stubList(txn.Page{Next: &txn.Position{CreatedAt: noon, ID: "1"}})
	queries := []string{
		"limit=1", "kind=a", "kind=b", "topic=a", "shard_key=a", "state=committed",
		"state=rolled_back", "delivery=none", "delivery=pending",
		"created_after=2026-01-01T12:00:00Z", "created_before=2026-01-01T12:00:00Z",
		"created_before=2026-01-01T12:00:00.000001Z",
	}

	for i, query := range queries {
		given := *h.get("/v1/transactions?" + query).page().NextCursor
		for j, other := range queries {
			if a := h.get("/v1/transactions?" + other + "&cursor=" + given); i == j {
				a.page()
			} else if a.Code != http.StatusBadRequest {
				t.Errorf("the cursor of %s with %s: got %d", query, other, a.Code)
			}
		}
	}
}

// A query that the service does not understand is refused, with the name of the
// parameter.
func TestListRefuses(t *testing.T) {
	h := setup(t)
	asked := h.stubList(txn.Page{})

	const (
		unknown = "is not a parameter of this request; these are: kind, state, delivery, parked, scheduled, topic, " +
			"shard_key, key, created_after, created_before, order, limit, cursor"
		limit   = "must be a whole number from 1 to 200"
		state   = "must be one of prepared, committed, rolled_back"
		message = "must be one of none, pending, delivered"
		moment  = "must be a time as in RFC 3339, like 2030-01-31T12:00:00Z"
		plus    = moment + "; in a query, a + has to be written as %2B"
		empty   = "must not be empty"
		twice   = "is given more than once"
		control = "must not contain the characters U+0000, U+0001 or U+0002"
	)

	for _, tc := range []struct{ query, pointer, message string }{
		{"limit=0", "/limit", limit},
		{"limit=201", "/limit", limit},
		{"limit=-1", "/limit", limit},
		{"limit=%2B5", "/limit", limit},
		{"limit=05", "/limit", limit},
		{"limit=5.0", "/limit", limit},
		{"limit=1e2", "/limit", limit},
		{"limit=", "/limit", limit},
		{"limit=ten", "/limit", limit},
		{"limit=%205", "/limit", limit},
		{"limit=99999999999999999999", "/limit", limit},
		{"limit=0x10", "/limit", limit},
		{"limit=1&limit=1", "/limit", twice},
		{"kind=a&kind=b", "/kind", twice},
		{"cursor=a&cursor=a", "/cursor", twice},
		{"x=1&x=2", "/x", twice},
		{"state=unknown", "/state", state},
		{"state=COMMITTED", "/state", state},
		{"state=", "/state", empty},
		{"state=committed,prepared", "/state", state},
		{"state[]=committed", "/state[]", unknown},
		{"State=committed", "/State", unknown},
		{"state%20=committed", "/state ", unknown},
		{"delivery=tracked", "/delivery", message},
		{"delivery=", "/delivery", empty},
		{"delivery=parked", "/delivery", message},
		{"delivery=null", "/delivery", message},
		{"kind=", "/kind", empty},
		{"kind", "/kind", empty},
		{"topic=", "/topic", empty},
		{"shard_key=", "/shard_key", empty},
		{"kind=%00", "/kind", control},
		{"topic=a%01", "/topic", control},
		{"shard_key=%02", "/shard_key", control},
		{"kind=%ff", "/kind", "must be UTF-8"},
		{"shard_key=%C3", "/shard_key", "must be UTF-8"},
		{"shard_key=" + strings.Repeat("x", 256), "/shard_key", "has 256 characters, at most 255 are allowed"},
		{"kind=" + strings.Repeat("%C3%A4", 300), "/kind", "has 300 characters, at most 255 are allowed"},
		{"created_after=", "/created_after", empty},
		{"created_after=now", "/created_after", moment},
		{"created_after=2026-01-01", "/created_after", moment},
		{"created_after=1767268800", "/created_after", moment},
		{"created_after=2026-01-01T12:00:00", "/created_after", moment},
		{"created_after=2026-01-01T12:00:00+01:00", "/created_after", plus},
		{"created_before=2026-02-30T12:00:00Z", "/created_before", moment},
		{"created_before=2026-01-01T24:00:00Z", "/created_before", moment},
		{"created_before=2026-01-01T12:00:60Z", "/created_before", moment},
		{"created_before=2026-01-01T1:00:00Z", "/created_before", moment},
		{"created_before=2026-01-01T12:00:00,5Z", "/created_before", moment},
		{"created_before=2026-01-01t12:00:00z", "/created_before", moment},
		{"created_before=12026-01-01T12:00:00Z", "/created_before", moment},
		{"created_before=infinity", "/created_before", moment},
		{"created_at=2026-01-01T12:00:00Z", "/created_at", unknown},
		{"offset=10", "/offset", unknown},
		{"page=2", "/page", unknown},
		{"sort=created_at", "/sort", unknown},
		{"id=1", "/id", unknown},
		{"tenant=acme", "/tenant", unknown},
		{"a~b/c=1", "/a~0b~1c", unknown},
		{"=1", "/", unknown},
		{"%F0%9F%98%80=1", "/😀", unknown},
		{"kind=%zz", "", `the query cannot be read: invalid URL escape "%zz"`},
		{"kind=%", "", `the query cannot be read: invalid URL escape "%"`},
		{"kind=a;topic=b", "", "the query cannot be read: invalid semicolon separator in query"},
	} {
		r := httptest.NewRequest(http.MethodGet, "/v1/transactions", nil)
		r.URL.RawQuery = tc.query
		w := httptest.NewRecorder()
		h.handler.ServeHTTP(w, r)

		if w.Code != http.StatusBadRequest {
			t.Errorf("%s: got %d", tc.query, w.Code)
			continue
		}

		p := (&answer{t: t, ResponseRecorder: w}).problem(http.StatusBadRequest, "invalid_request")
		if len(p.Errors) != 1 || p.Errors[0].Pointer != tc.pointer || p.Errors[0].Message != tc.message {
			t.Errorf("%s: got %+v, want %s: %q", tc.query, p.Errors, tc.pointer, tc.message)
		}
	}

	// The answer lists all mistakes.
	p := h.get("/v1/transactions?limit=0&state=x&kind=").problem(http.StatusBadRequest, "invalid_request")
	var pointers []string
	for _, e := range p.Errors {
		pointers = append(pointers, e.Pointer)
	}
	if !cmp.Equal(pointers, []string{"/kind", "/limit", "/state"}) {
		t.Errorf("got %+v", p.Errors)
	}

	if len(*asked) > 0 {
		t.Errorf("the list was asked for %+v", *asked)
	}
}

func TestListWithoutDatabase(t *testing.T) {
	h := setup(t)
	h.lookups.list = func(txn.Filter, int, *txn.Position) (txn.Page, error) {
		return txn.Page{}, txn.DatabaseUnavailable(errors.New("away"), "the database did not answer")
	}
	wantHeader(t, h.get("/v1/transactions"), "Retry-After", "2")
	h.get("/v1/transactions").problem(http.StatusServiceUnavailable, "database_unavailable")

	h.lookups.history = func(string) ([]txn.Event, error) {
		return nil, txn.DatabaseUnavailable(errors.New("away"), "the database did not answer")
	}
	h.get("/v1/transactions/o1").problem(http.StatusServiceUnavailable, "database_unavailable")
}

func TestHistory(t *testing.T) {
	h := setup(t)
	h.lookups.history = func(id string) ([]txn.Event, error) {
		return []txn.Event{
			{At: noon, Kind: txn.EventFailed, By: "resolver", Detail: `the broker answered "busy"`},
			{At: noon.Add(time.Second), Kind: txn.EventRedelivered, By: id},
		}, nil
	}

	a := h.get("/v1/transactions/o1").want(http.StatusOK)
	const want = `"history":[{"at":"2026-01-01T12:00:00.000000Z","event":"delivery_failed","by":"resolver",` +
		`"detail":"the broker answered \"busy\""},` +
		`{"at":"2026-01-01T12:00:01.000000Z","event":"redelivered","by":"o1","detail":null}]}`
	if !strings.HasSuffix(a.Body.String(), want) {
		t.Errorf("got %s, want %s", a.Body, want)
	}
}

func TestRedeliveries(t *testing.T) {
	h := setup(t)
	var asked []txn.Redelivery
	ids := strings.Split(strings.Repeat("acme/o1 ", 149)+"acme/o1", " ")
	h.lookups.redeliver = func(r txn.Redelivery) (txn.Redelivered, error) {
		asked = append(asked, r)
		if r.Filter.Kind == "none" {
			return txn.Redelivered{}, nil
		}
		return txn.Redelivered{IDs: ids, More: true}, nil
	}

	wantBody(t, h.post("/v1/redeliveries", `{"dry_run":true,"reason":"x","kind":"none"}`).want(http.StatusOK),
		`{"dry_run":true,"count":0,"more":false,"ids":[]}`)

	a := h.post("/v1/redeliveries", `{"dry_run":false,"reason":"larger now","kind":"k","topic":"t","shard_key":"s","limit":1.50e2,
		"created_after":"2026-01-01T12:00:00Z","created_before":"2026-01-01T12:00:00.1Z"}`).want(http.StatusAccepted)
	var got struct {
		Count int
		More  bool
		IDs   []string
	}
	if err := json.Unmarshal(a.Body.Bytes(), &got); err != nil {
		t.Errorf("got %+v, %v", got, err)
	}
	if got.Count != 150 || !got.More || len(got.IDs) != 100 {
		t.Errorf("got %+v", got)
	}

	r := newRequest("/v1/redeliveries", `{"dry_run":false,"reason":"r"}`)
	p := &access.Principal{Name: "ops", Tenant: "acme", Kinds: []string{"k"}, Scopes: access.Scopes()}
	a = h.serve(r.WithContext(access.With(r.Context(), p))).want(http.StatusAccepted)
	if strings.Contains(a.Body.String(), "acme") {
		t.Errorf("got %s, want the tenant's own ids", a.Body)
	}

	last := h.audit.list[len(h.audit.list)-1]
	doneByOps := last.Principal == "ops" && last.Reason == "r" && last.Outcome == access.OutcomeDone
	if len(h.audit.list) != 3 || !doneByOps || string(last.Filter) != `{"dry_run":false,"limit":1000}` {
		t.Errorf("got the audit records %+v, the last with the filter %s", h.audit.list, last.Filter)
	}

	const wantFilter = `{"dry_run":false,"limit":150,"kind":"k","topic":"t","shard_key":"s",` +
		`"created_after":"2026-01-01T12:00:00.000000Z","created_before":"2026-01-01T12:00:00.100000Z"}`
	if filter := string(h.audit.list[1].Filter); filter != wantFilter {
		t.Errorf("got the filter %s", filter)
	}

	h.audit.err = errors.New("away")
	h.post("/v1/redeliveries", `{"dry_run":false,"reason":"r"}`).problem(http.StatusServiceUnavailable,
		"database_unavailable")

	want := []txn.Redelivery{
		{Filter: txn.Filter{Kind: "none"}, Limit: 1000, DryRun: true, Reason: "x"},
		{
			Filter: txn.Filter{
				Kind:          "k",
				Topic:         "t",
				ShardKey:      "s",
				CreatedAfter:  noon,
				CreatedBefore: noon.Add(100 * time.Millisecond),
			},
			Limit:  150,
			Reason: "larger now",
		},
		{Filter: txn.Filter{Kinds: []string{"k"}, Tenant: new("acme")}, Limit: 1000, By: "ops", Reason: "r"},
	}
	if diff := cmp.Diff(want, asked); diff != "" {
		t.Errorf("asked for (-want +got)\n%s", diff)
	}
}

func TestRedeliveriesRefuse(t *testing.T) {
	h := setup(t)

	const others = "is not possible here: only committed transactions have parked messages, and these are pending"
	const limit = "must be a whole number from 1 to 100000"

	for _, tc := range []struct{ body, pointer, message string }{
		{`{"reason":"x"}`, "/dry_run", "is required"},
		{`{"dry_run":true}`, "/reason", "is required"},
		{`{"dry_run":null,"reason":"x"}`, "/dry_run", "must be true or false"},
		{`{"dry_run":"true","reason":"x"}`, "/dry_run", "must be true or false"},
		{`{"dry_run":1,"reason":"x"}`, "/dry_run", "must be true or false"},
		{`{"dry_run":true,"reason":""}`, "/reason", "must have 1 to 500 characters"},
		{`{"dry_run":true,"reason":"` + strings.Repeat("ä", 501) + `"}`, "/reason", "must have 1 to 500 characters"},
		{`{"dry_run":true,"reason":7}`, "/reason", "must be a string"},
		{`{"dry_run":true,"reason":"x","limit":0}`, "/limit", limit},
		{`{"dry_run":true,"reason":"x","limit":100001}`, "/limit", limit},
		{`{"dry_run":true,"reason":"x","limit":"5"}`, "/limit", limit},
		{`{"dry_run":true,"reason":"x","limit":5.5}`, "/limit", limit},
		{`{"dry_run":true,"reason":"x","kind":""}`, "/kind", "must not be empty"},
		{`{"dry_run":true,"reason":"x","kind":null}`, "/kind", "must be a string"},
		{
			`{"dry_run":true,"reason":"x","shard_key":"\u0000"}`,
			"/shard_key",
			"must not contain the characters U+0000, U+0001 or U+0002",
		},
		{
			`{"dry_run":true,"reason":"x","created_after":"yesterday"}`,
			"/created_after",
			"must be a time as in RFC 3339, like 2030-01-31T12:00:00Z",
		},
		{`{"dry_run":true,"reason":"x","state":"committed"}`, "/state", others},
		{`{"dry_run":true,"reason":"x","delivery":"pending"}`, "/delivery", others},
		{`{"dry_run":true,"reason":"x","ids":[]}`, "/ids", "is not a field of this request"},
		{`[]`, "", "must be a JSON object"},
	} {
		h.audit.list = nil
		p := h.post("/v1/redeliveries", tc.body).problem(http.StatusBadRequest, "invalid_request")
		if len(p.Errors) != 1 || p.Errors[0].Pointer != tc.pointer || p.Errors[0].Message != tc.message {
			t.Errorf("%s: got %+v, want %s: %q", tc.body, p.Errors, tc.pointer, tc.message)
		}

		if len(h.audit.list) != 1 || h.audit.list[0].Outcome != access.OutcomeRefused {
			t.Errorf("%s: got the audit records %+v, want a refusal", tc.body, h.audit.list)
		}
	}
}
