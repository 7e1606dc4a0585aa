package api

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// newTenantsEnv configures a kind whose SQL stores the tenant in the table
// notes. It returns clients by name, each with its own key.
func newTenantsEnv(t *testing.T, e *servicetest.Env) (clients map[string]*tenantClient) {
	t.Helper()
	if _, err := e.DB.Exec(t.Context(), `CREATE TABLE notes (id text PRIMARY KEY, tenant text)`); err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  order.create:
    path: /v1/orders
    topic: %[1]s
    local: {handler: orders}
  note:
    topic: %[1]s
    local:
      sql: INSERT INTO notes (id, tenant) VALUES (@id, @tenant) RETURNING id, tenant
  elsewhere:
    topic: %[1]s
    local: {external: {expires_after: 1h}}
`, e.Topic))

	keys := filepath.Join(t.TempDir(), "keys.yaml")
	const submit, read, operate = "--scope=submit", "--scope=read", "--scope=operate"
	clients = make(map[string]*tenantClient)
	for name, flags := range map[string][]string{
		"acme":     {submit, read, operate, "--tenant=acme"},
		"acme.b":   {submit, read, operate, "--tenant=acme.b"},
		"none":     {submit, read},
		"operator": {submit, read, operate},
		longTenant: {submit, read, operate, "--tenant=" + longTenant},
	} {
		c := &tenantClient{t: t, key: servicetest.NewKey(t, keys, name, flags...), keys: keys}
		if len(flags) == 4 {
			c.tenant = name
		}
		clients[name] = c
	}
	return clients
}

// longTenant is the longest valid name of a tenant.
var longTenant = strings.Repeat("t", 63)

// tenantClient sends requests with one API key, which belongs to tenant.
type tenantClient struct {
	t           testing.TB
	url         string
	key, tenant string
	keys        string // the file of keys
}

// rawAnswer is a raw HTTP response.
type rawAnswer struct {
	status int
	header http.Header
	body   string
}

// do sends a request, and checks the answer against openapi.yaml.
func (c *tenantClient) do(method, path, body string, headers ...string) rawAnswer {
	c.t.Helper()
	request, err := http.NewRequest(method, c.url+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}

	for i := 0; i+1 < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	request.Header.Set("Authorization", "Bearer "+c.key)
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("X-Request-Id", "r") // a fixed request id, so that answers can be compared byte for byte

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		c.t.Fatal(err)
	}
	defer response.Body.Close()

	data, err := io.ReadAll(response.Body)
	if err == nil {
		err = servicetest.CheckContract(response, data)
	}
	if err != nil {
		c.t.Fatal(err)
	}

	response.Header.Del("Date")
	return rawAnswer{response.StatusCode, response.Header, string(data)}
}

func noteRequest(id string, content int) string {
	return fmt.Sprintf(`{"kind": "note", "id": %q, "shard_key": "k", "payload": %d}`, id, content)
}

func (c *tenantClient) post(id string, content int) rawAnswer {
	c.t.Helper()
	return c.do(http.MethodPost, "/v1/transactions", noteRequest(id, content))
}

func (c *tenantClient) get(id string) rawAnswer {
	c.t.Helper()
	return c.do(http.MethodGet, "/v1/transactions/"+url.PathEscape(id), "")
}

func (c *tenantClient) redeliver(id string) rawAnswer {
	c.t.Helper()
	return c.do(http.MethodPost, "/v1/transactions/"+url.PathEscape(id)+"/redeliver", "")
}

// list returns the tenants and ids of the transactions in the client's list.
func (c *tenantClient) list() (found []string) {
	c.t.Helper()
	var page struct {
		Items []struct{ ID, Tenant string }
		Next  *string `json:"next_cursor"`
	}
	a := c.do(http.MethodGet, "/v1/transactions?limit=200", "")
	if err := json.Unmarshal([]byte(a.body), &page); err != nil || page.Next != nil {
		c.t.Fatalf("the list: got %+v (%v)", a, err)
	}

	for _, t := range page.Items {
		found = append(found, t.Tenant+" "+t.ID)
	}
	return found
}

// transaction returns the fields of a transaction, except those that change
// over time or that only GET returns.
func (a rawAnswer) transaction() map[string]any {
	var fields map[string]any
	_ = json.Unmarshal([]byte(a.body), &fields)
	for _, name := range []string{"replayed", "delivery", "delivered_at", "error", "history", "verdict"} {
		delete(fields, name)
	}
	return fields
}

func (a rawAnswer) replayed() bool { return strings.Contains(a.body, `"replayed":true`) }

func (c *tenantClient) fullID(id string) string {
	if c.tenant == "" {
		return id
	}
	return c.tenant + "/" + id
}

// TestTenants: clients of several tenants use the same ids at the same time.
// Each has its own transactions.
func TestTenants(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	clients := newTenantsEnv(t, e)
	s := e.Start("TXSVC_API_KEYS_FILE=" + clients["none"].keys).Ready()

	var all []*tenantClient
	for _, name := range []string{"acme", "acme.b", "none"} {
		clients[name].url = s.URL
		all = append(all, clients[name])
	}

	const parallel = 8
	posts := map[string]func(c *tenantClient) rawAnswer{
		"note": func(c *tenantClient) rawAnswer { return c.post("same", 1) },
		"order": func(c *tenantClient) rawAnswer {
			return c.do(http.MethodPost, "/v1/orders", servicetest.Order("order", "k"))
		},
		"key": func(c *tenantClient) rawAnswer {
			return c.do(http.MethodPost, "/v1/transactions", `{"kind": "note", "shard_key": "k", "payload": 1}`,
				"Idempotency-Key", `"key"`)
		},
	}

	answers := make(map[string][]rawAnswer)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for name, post := range posts {
		for _, c := range all {
			for range parallel {
				wg.Go(func() {
					a := post(c)
					mu.Lock()
					defer mu.Unlock()
					answers[c.tenant+" "+name] = append(answers[c.tenant+" "+name], a)
				})
			}
		}
	}
	wg.Wait()
	if t.Failed() {
		return
	}

	ids := map[string]string{"note": "same", "order": "order", "key": "key"}
	seen := make(map[string]bool)
	for name, id := range ids {
		for _, c := range all {
			first := answers[c.tenant+" "+name][0]
			created := 0
			for _, a := range answers[c.tenant+" "+name] {
				if diff := cmp.Diff(first.transaction(), a.transaction()); diff != "" ||
					a.status != http.StatusCreated {
					t.Errorf("%s of %q: got %d, and answers differ (-one +another):\n%s", id, c.tenant, a.status, diff)
				}
				if !a.replayed() {
					created++
				}
			}

			var got struct {
				ID        string
				Tenant    *string
				MessageID string `json:"message_id"`
				Result    struct {
					ID      string
					OrderID string `json:"order_id"`
					Tenant  *string
				}
			}
			if err := json.Unmarshal([]byte(first.body), &got); err != nil || created != 1 || got.ID != id {
				t.Errorf("%s of %q: got %s (%v), and %d of %d answers that are no replays",
					id, c.tenant, first.body, err, created, parallel)
			}
			if tenant := got.Tenant; (tenant == nil) != (c.tenant == "") || tenant != nil && *tenant != c.tenant {
				t.Errorf("%s of %q: got %s, want the tenant in it", id, c.tenant, first.body)
			}

			if seen[got.MessageID] {
				t.Errorf("%s of %q shares its message %s", id, c.tenant, got.MessageID)
			}
			seen[got.MessageID] = true

			if name == "order" && got.Result.OrderID != c.fullID(id) {
				t.Errorf("the handler in Go has made the order %s, want %s", got.Result.OrderID, c.fullID(id))
			}
			sqlTenant := got.Result.Tenant
			wrongTenant := (sqlTenant == nil) != (c.tenant == "") || sqlTenant != nil && *sqlTenant != c.tenant
			if name != "order" && (got.Result.ID != c.fullID(id) || wrongTenant) {
				t.Errorf("the SQL of %q has seen %s", c.tenant, first.body)
			}
			if location := first.header.Get("Location"); location != "/v1/transactions/"+id {
				t.Errorf("got Location %s, want the client's id", location)
			}
		}
	}

	generated := all[0].do(http.MethodPost, "/v1/transactions", `{"kind": "note", "shard_key": "k", "payload": 1}`)
	own, _ := generated.transaction()["id"].(string)
	if len(own) != 36 || all[0].get(own).status != http.StatusOK {
		t.Errorf("a generated id: got %s, and %+v for it", generated.body, all[0].get(own))
	}

	large := clients[longTenant]
	large.url = s.URL
	longest := strings.Repeat("x", 255)
	room := txn.MaxPropertiesSize - len(longest) - 255 - len("p") - 2 // the tenant takes none of the room
	fill := func(id string, room int) rawAnswer {
		return large.do(http.MethodPost, "/v1/transactions",
			fmt.Sprintf(`{"kind": "note", "id": %q, "shard_key": %q, "payload": 1, "properties": {"p": %q}}`,
				id, strings.Repeat("s", 255), strings.Repeat("p", room)))
	}

	if a := fill(longest, room); a.status != http.StatusCreated || large.get(longest).status != http.StatusOK {
		t.Errorf("the longest id, and all the broker takes beside it: got %+v", a)
	}
	if a := fill(longest, room+1); a.status != http.StatusBadRequest ||
		!strings.Contains(a.body, "at most 30719 are allowed") {
		t.Errorf("the longest id, and a byte more beside it: got %+v", a)
	}
	if a := large.post(longest+"x", 1); a.status != http.StatusBadRequest ||
		!strings.Contains(a.body, "has 256 characters, at most 255 are allowed") {
		t.Errorf("a longer id: got %+v", a)
	}

	want := []string{"acme/" + own, large.fullID(longest)}
	for _, id := range ids {
		for _, c := range all {
			want = append(want, c.fullID(id))
		}
	}
	await.Success(t, 20*time.Second, func() error {
		visible := e.Visible()
		for _, id := range want {
			if n := len(visible[id]); n != 1 {
				return fmt.Errorf("%s is visible %d times", id, n)
			}
			if keys := visible[id][0].Properties.Get("KEYS"); keys != id {
				return fmt.Errorf("the message of %s has KEYS %q", id, keys)
			}
		}
		if len(visible) != len(want) {
			return fmt.Errorf("got %d TX_IDs, want %d", len(visible), len(want))
		}
		return nil
	})

	for _, secret := range []string{"\"k\"", clients["acme"].key} {
		if strings.Contains(s.Log.String(), secret) {
			t.Errorf("the log has %s", secret)
		}
	}
}

// TestTenantsIsolation checks for each client which transactions it can see,
// and under which ids.
func TestTenantsIsolation(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	clients := newTenantsEnv(t, e)
	s := e.Start("TXSVC_API_KEYS_FILE=" + clients["none"].keys).Ready()
	for _, c := range clients {
		c.url = s.URL
	}

	owned := map[string]string{"acme": "of-a", "acme.b": "of-b", "none": "of-none"}
	facts := make(map[string]map[string]any)
	for name, id := range owned {
		a := clients[name].post(id, 1)
		if a.status != http.StatusCreated || a.replayed() {
			t.Fatalf("%s of %s: got %+v", id, name, a)
		}
		facts[id] = a.transaction()
	}

	// The transactions that each client can see, by the id in its request. All
	// other ids have to get the same 404, byte for byte.
	ids := []string{
		"of-a", "of-b", "of-none", "acme/of-a", "acme.b/of-b", "acme/of-none", "/of-none",
		"absent", "acme/absent",
	}
	knows := map[string]map[string]string{
		"acme":     {"of-a": "of-a"},
		"acme.b":   {"of-b": "of-b"},
		"none":     {"of-none": "of-none"},
		"operator": {"of-none": "of-none", "acme/of-a": "of-a", "acme.b/of-b": "of-b"},
	}
	const absent = `{"type":"urn:txsvc:problem:not_found","title":"Not found","status":404,` +
		`"detail":"no transaction has this id","code":"not_found","request_id":"r"}`

	for name, c := range clients {
		for _, id := range ids {
			read := c.get(id)
			again := c.redeliver(id)
			if name == "none" {
				if forbidden := c.redeliver("absent"); again.status != http.StatusForbidden ||
					cmp.Diff(forbidden.body, again.body) != "" {
					t.Errorf("%s redelivers %s: got %+v, want that of an id that does not exist %+v",
						name, id, again, forbidden)
				}
			}

			if known := knows[name][id]; known != "" {
				if diff := cmp.Diff(facts[known], read.transaction()); diff != "" || read.status != http.StatusOK {
					t.Errorf("%s reads %s: got %d, differs (-owner +got):\n%s", name, id, read.status, diff)
				}
				if diff := cmp.Diff(facts[known], again.transaction()); name != "none" &&
					(diff != "" || again.status != http.StatusAccepted) {
					t.Errorf("%s redelivers %s: got %d, differs (-owner +got):\n%s", name, id, again.status, diff)
				}
				continue
			}

			want := c.get("absent")
			if want.body != absent {
				t.Errorf("an id that does not exist: got %s, want %s", want.body, absent)
			}
			if diff := cmp.Diff(fmt.Sprint(want), fmt.Sprint(read)); diff != "" {
				t.Errorf("%s reads %s: differs (-absent +got):\n%s", name, id, diff)
			}
			if diff := cmp.Diff(fmt.Sprint(want), fmt.Sprint(again)); name != "none" && diff != "" {
				t.Errorf("%s redelivers %s: differs (-absent +got):\n%s", name, id, diff)
			}
		}
	}

	// A POST finds the client's own transaction, begins one, or is refused
	// because the id could be that of another tenant.
	const refused = `{"type":"urn:txsvc:problem:invalid_request","title":"The request is not valid","status":400,` +
		`"detail":"/id: must not contain a slash: the part before it would name a tenant, and the key has no tenant",` +
		`"code":"invalid_request","request_id":"r",` +
		`"errors":[{"pointer":"/id","message":"must not contain a slash: ` +
		`the part before it would name a tenant, and the key has no tenant"}]}`

	for _, name := range []string{"acme", "acme.b", "none", "operator"} {
		c := clients[name]
		for _, id := range ids {
			a := c.post(id, 1)
			own := knows[name][id]
			switch {
			case c.tenant == "" && strings.Contains(id, "/"):
				if a.status != http.StatusBadRequest || a.body != refused {
					t.Errorf("%s posts %s: got %+v, want %s", name, id, a, refused)
				}
			case own != "":
				if diff := cmp.Diff(facts[own], a.transaction()); diff != "" || a.status != http.StatusCreated ||
					!a.replayed() {
					t.Errorf("%s posts %s again: got %d, differs (-first +again):\n%s", name, id, a.status, diff)
				}
				if other := c.post(id, 2); other.status != http.StatusUnprocessableEntity ||
					!strings.Contains(other.body, `"transaction_id":"`+id+`"`) {
					t.Errorf("%s posts another request as %s: got %+v", name, id, other)
				}
			default:
				got := a.transaction()
				result, _ := got["result"].(map[string]any)
				var tenant any
				if c.tenant != "" {
					tenant = c.tenant
				}
				// The key without a tenant and the operator's key share their
				// transactions.
				isOwn := got["id"] == id && got["tenant"] == tenant && result["id"] == c.fullID(id)
				if a.status != http.StatusCreated || a.replayed() != (name == "operator") || !isOwn {
					t.Errorf("%s posts %s: got %+v, want a new transaction of its own", name, id, a)
				}
			}
		}
	}

	for name, id := range owned {
		if diff := cmp.Diff(facts[id], clients[name].get(id).transaction()); diff != "" {
			t.Errorf("%s of %s has changed (-before +after):\n%s", id, name, diff)
		}
	}

	var allLists []string
	for _, name := range []string{"acme", "acme.b", "none"} {
		list := clients[name].list()
		for i, id := range list {
			owner, _, _ := strings.Cut(id, " ")
			if owner != clients[name].tenant {
				t.Errorf("%s has %s in its list", name, id)
			}
			if slices.Contains(list[:i], id) {
				t.Errorf("%s has %s twice in its list", name, id)
			}
		}
		allLists = append(allLists, list...)
	}

	all := clients["operator"].list()
	slices.Sort(all)
	slices.Sort(allLists)
	if diff := cmp.Diff(allLists, all); diff != "" || len(all) < 2*len(ids) {
		t.Errorf("the operator's list has %d transactions (-those of all +its):\n%s", len(all), diff)
	}
}

// TestTenantsNeverMeet: the answers of a tenant depend only on its own
// requests, whatever others do with the same ids. The client without a tenant
// counts as one of the tenants.
func TestTenantsNeverMeet(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	clients := newTenantsEnv(t, e)
	s := e.Start("TXSVC_API_KEYS_FILE=" + clients["none"].keys).Ready()

	names := []string{"acme", "acme.b", "none", "operator"}
	run := 0
	rapid.Check(t, func(r *rapid.T) {
		run++
		type own struct {
			content int
			facts   map[string]any
		}
		known := make(map[string]own) // by full id
		for range rapid.IntRange(2, 12).Draw(r, "calls") {
			name := rapid.SampledFrom(names).Draw(r, "who")
			c := *clients[name]
			c.t = t
			c.url = s.URL
			id := fmt.Sprintf("%s-%d", rapid.SampledFrom([]string{"1", "acme/1", "acme.b/1", "b/1"}).Draw(r, "id"), run)

			before, exists := known[c.fullID(id)]
			visible := exists
			if name == "none" {
				visible = exists && !strings.Contains(id, "/")
			}

			call := rapid.SampledFrom([]string{"post", "post", "key", "get", "redeliver"}).Draw(r, "call")
			content := rapid.IntRange(1, 2).Draw(r, "content")
			var a rawAnswer
			switch call {
			case "post":
				a = c.post(id, content)
			case "key":
				a = c.do(http.MethodPost, "/v1/transactions",
					fmt.Sprintf(`{"kind": "note", "shard_key": "k", "payload": %d}`, content), "Idempotency-Key", id)
			case "get":
				a = c.get(id)
			case "redeliver":
				a = c.redeliver(id)
			}

			want := http.StatusNotFound
			same := visible
			switch posts := call == "post" || call == "key"; {
			case posts && c.tenant == "" && strings.Contains(id, "/"):
				want = http.StatusBadRequest
				same = false
			case posts && !exists:
				want = http.StatusCreated
				known[c.fullID(id)] = own{content, a.transaction()}
				if a.replayed() {
					r.Fatalf("%s %ss %s for the first time: got %s", name, call, id, a.body)
				}
			case posts && before.content != content:
				want = http.StatusUnprocessableEntity
				same = false
			case posts:
				want = http.StatusCreated
				if !a.replayed() {
					r.Fatalf("%s %ss %s again: got %s", name, call, id, a.body)
				}
			case call == "redeliver" && name == "none":
				want = http.StatusForbidden
				same = false
			case call == "redeliver" && visible:
				want = http.StatusAccepted
			case visible:
				want = http.StatusOK
			}

			if a.status != want {
				r.Fatalf("%s %ss %s: got %d %s, want %d", name, call, id, a.status, a.body, want)
			}
			if diff := cmp.Diff(before.facts, a.transaction()); same && diff != "" {
				r.Fatalf("%s %ss %s: differs (-first +now):\n%s", name, call, id, diff)
			}
		}
	})
}

// TestTenantsBegin: a service that ran without tenants gets some. An old id
// such as "acme/n-1" does not pass to the tenant acme.
func TestTenantsBegin(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	clients := newTenantsEnv(t, e)

	before := e.Start().Ready()
	old := before.MustPost("/v1/transactions", noteRequest("acme/n-1", 1), http.StatusCreated)
	prepared := strings.Replace(noteRequest("acme/p-1", 1), "note", "elsewhere", 1)
	before.MustPost("/v1/transactions", prepared, http.StatusCreated)
	before.Stop()

	s := e.Start("TXSVC_API_KEYS_FILE=" + clients["none"].keys).Ready()
	for _, c := range clients {
		c.url = s.URL
	}

	if a := clients["acme"].get("n-1"); a.status != http.StatusNotFound {
		t.Errorf("the tenant of this name reads it: got %s", a.body)
	}
	if a := clients["acme"].post("n-1", 1); a.status != http.StatusUnprocessableEntity ||
		strings.Contains(a.body, old.MessageID) {
		t.Errorf("the tenant of this name posts the same: got %s", a.body)
	}
	for _, name := range []string{"none", "operator"} {
		if a := clients[name].get("acme/n-1"); a.status != http.StatusOK || a.transaction()["id"] != "acme/n-1" ||
			a.transaction()["tenant"] != nil {
			t.Errorf("%s reads it: got %s", name, a.body)
		}
	}

	decide := func(name, id string) rawAnswer {
		return clients[name].do(http.MethodPost, "/v1/transactions/"+url.PathEscape(id)+"/commit", "")
	}
	for range 2 { // once while the transaction is prepared, and once after its decision
		if a := decide("acme", "p-1"); a.status != http.StatusNotFound {
			t.Errorf("the tenant of this name decides about a prepared one: got %s", a.body)
		}
		if a := clients["acme"].do(http.MethodPost, "/v1/decisions",
			`[{"id": "p-1", "decision": "commit"}]`); !strings.Contains(a.body, `"code":"not_found"`) {
			t.Errorf("the tenant of this name decides about it in a batch: got %s", a.body)
		}
		if a := decide("none", "acme/p-1"); a.status != http.StatusOK || a.transaction()["tenant"] != nil {
			t.Errorf("its owner decides about it: got %s", a.body)
		}
	}
}
