package api

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// matrixClients has the columns of accessMatrix: the name of a client, and the fields
// of its API key in the file of keys. Keys without a tenant field belong to the
// tenant acme.
var matrixClients = []struct{ name, fields string }{
	{"no key", ""},
	{"expired", "scopes: [submit, read, 'read:payload', send, operate], expires: 2020-01-01T00:00:00Z"},
	{"revoked", "scopes: [submit, read, 'read:payload', send, operate]"},
	{"submit", "scopes: [submit]"},
	{"read", "scopes: [read]"},
	{"read:payload", "scopes: ['read:payload']"},
	{"send", "scopes: [send]"},
	{"operate", "scopes: [operate]"},
	{"other kind", "scopes: [submit, read, 'read:payload', send, operate], kinds: [other]"},
	{"other topic", "scopes: [submit, read, 'read:payload', send, operate], topics: [other]"},
	{"other tenant", "scopes: [submit, read, 'read:payload', send, operate], tenant: globex"},
	{"no tenant", "scopes: [submit, read, 'read:payload', send, operate], tenant: ''"},
}

// accessMatrix has a line for each route, and more if the content of the
// request matters. want has one HTTP status for each entry of the variable
// matrixClients. {id} and the other placeholders stand for values of the tenant
// acme; a key without a tenant uses the full id. Lines with closed=true are for
// a service with TXSVC_METRICS_KEY=1 and TXSVC_OPENAPI_KEY=1.
var accessMatrix = []struct {
	route, path, body string
	closed            bool
	//    none exp rev | sub rea pay sen ope | kin top ten non
	want string
}{
	{
		"POST /v1/transactions",
		"",
		`{"kind": "mine", "shard_key": "k", "payload": {}}`,
		false,
		"401 401 401  201 403 403 403 403  403 403 201 201",
	},
	{
		"POST /v1/orders",
		"",
		`{"shard_key": "k", "payload": {}}`,
		false,
		"401 401 401  201 403 403 403 403  403 403 201 201",
	},
	{"GET /v1/transactions", "", "", false, "401 401 401  403 200 403 403 403  200 200 200 200"},
	{"GET /v1/transactions/{id}", "", "", false, "401 401 401  403 200 403 403 403  404 404 404 200"},
	{"POST /v1/transactions/{id}/redeliver", "", "", false, "401 401 401  403 403 403 403 202  404 404 404 202"},
	// The message is delivered.
	{
		"POST /v1/transactions/{id}/cancel",
		"",
		`{"reason": "test"}`,
		false,
		"401 401 401  403 403 403 403 409  404 404 404 409",
	},
	{
		"POST /v1/redeliveries",
		"",
		`{"dry_run": true, "reason": "test"}`,
		false,
		"401 401 401  403 403 403 403 200  200 200 200 200",
	},
	{
		"POST /v1/transactions/{id}/commit",
		"/v1/transactions/{to-commit}/commit",
		"",
		false,
		"401 401 401  200 403 403 403 400  404 404 404 404",
	},
	{
		"POST /v1/transactions/{id}/commit",
		"/v1/transactions/{to-commit}/commit",
		`{"reason": "test"}`,
		false,
		"401 401 401  403 403 403 403 200  404 404 404 200",
	},
	{
		"POST /v1/transactions/{id}/rollback",
		"/v1/transactions/{to-roll-back}/rollback",
		"",
		false,
		"401 401 401  200 403 403 403 400  404 404 404 404",
	},
	{
		"POST /v1/transactions/{id}/rollback",
		"/v1/transactions/{to-roll-back}/rollback",
		`{"reason": "test"}`,
		false,
		"401 401 401  403 403 403 403 200  404 404 404 200",
	},
	{
		"POST /v1/decisions",
		"",
		`[{"id": "{to-commit}", "decision": "commit"}]`,
		false,
		"401 401 401  200 403 403 403 403  200 200 200 200",
	},
	{
		"POST /v1/routes/preview",
		"",
		`{"kind": "mine", "shard_key": "k"}`,
		false,
		"401 401 401  403 200 403 403 403  403 403 200 200",
	},
	{"GET /v1/topics", "", "", false, "401 401 401  403 200 403 403 403  200 200 200 200"},
	{"GET /v1/topics/{topic}/queues", "", "", false, "401 401 401  403 200 403 403 403  200 403 200 200"},
	{"GET /v1/topics/{topic}/usage", "", "", false, "401 401 401  403 200 403 403 403  200 403 200 200"},
	{"GET /v1/transactions/{id}/consumers", "", "", false, "401 401 401  403 200 403 403 403  404 404 404 200"},
	{"GET /v1/dead-letters", "", "", false, "401 401 401  403 200 403 403 403  200 200 200 200"},
	{"GET /v1/dead-letters/messages", "", "", false, "401 401 401  403 200 403 403 403  200 200 200 200"},
	{
		"POST /v1/dead-letters/replays",
		"",
		`{"group": "nobody", "dry_run": true, "reason": "test"}`,
		false,
		"401 401 401  403 403 403 403 200  200 200 200 200",
	},
	{"GET /v1/consumer-groups", "", "", false, "401 401 401  403 200 403 403 403  200 200 200 200"},
	{"GET /v1/half-messages", "", "", false, "401 401 401  403 200 403 403 403  200 200 200 200"},
	{
		"POST /v1/reconciliations",
		"",
		`{"since": "2020-01-01T00:00:00Z"}`,
		false,
		"401 401 401  403 200 403 403 403  200 200 200 200",
	},
	{
		"POST /v1/reconciliations",
		"",
		`{"since": "2020-01-01T00:00:00Z", "repair": true, "reason": "test"}`,
		false,
		"401 401 401  403 403 403 403 200  200 200 200 200",
	},
	{"GET /v1/losses", "", "", false, "401 401 401  403 200 403 403 403  200 200 200 200"},
	// The broker answers, so it cannot be retired.
	{
		"POST /v1/brokers/{broker}/gone",
		"/v1/brokers/broker-a/gone",
		`{"dry_run": true, "reason": "test"}`,
		false,
		"401 401 401  403 403 403 403 403  403 403 403 409",
	},
	// The broker is not retired.
	{
		"POST /v1/brokers/{broker}/back",
		"/v1/brokers/broker-a/back",
		`{"dry_run": true, "reason": "test"}`,
		false,
		"401 401 401  403 403 403 403 403  403 403 403 404",
	},
	// Limits to kinds do not apply to messages.
	{
		"POST /v1/messages",
		"",
		`{"topic": "{topic}", "shard_key": "k", "body": {}}`,
		false,
		"401 401 401  403 403 403 201 403  201 403 201 201",
	},
	{"GET /v1/audit", "", "", false, "401 401 401  403 403 403 403 200  403 403 200 200"},
	// The counts cover all tenants.
	{"GET /v1/activity", "", "", false, "401 401 401  403 403 403 403 403  403 403 403 200"},
	{"GET /v1/kinds", "", "", false, "401 401 401  403 200 403 403 403  200 200 200 200"},
	{"GET /healthz", "", "", false, "200 200 200  200 200 200 200 200  200 200 200 200"},
	{"GET /readyz", "", "", false, "200 200 200  200 200 200 200 200  200 200 200 200"},
	{"GET /balancerz", "", "", false, "200 200 200  200 200 200 200 200  200 200 200 200"},
	{"GET /metrics", "", "", false, "200 200 200  200 200 200 200 200  200 200 200 200"},
	{"GET /metrics", "", "", true, "401 401 401  403 200 403 403 403  200 200 200 200"},
	{"GET /openapi.yaml", "", "", false, "200 200 200  200 200 200 200 200  200 200 200 200"},
	{"GET /openapi.yaml", "", "", true, "401 401 401  403 200 403 403 403  200 200 200 200"},
	{"GET /docs", "", "", false, "200 200 200  200 200 200 200 200  200 200 200 200"},
	{"GET /docs", "", "", true, "200 200 200  200 200 200 200 200  200 200 200 200"},
	{"GET /", "", "", false, "200 200 200  200 200 200 200 200  200 200 200 200"},
	{"GET /console", "", "", false, "200 200 200  200 200 200 200 200  200 200 200 200"},
}

// hidden and hiddenField are texts in acme's transactions and in the schema of
// its kind. Answers to others must not contain them.
const hidden, hiddenField = "only-acme-knows", "only_users_of_the_kind_know"

// TestAccessMatrix sends a request to each route with each sort of key.
func TestAccessMatrix(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  mine: {path: /v1/orders, topic: %[1]s, schema: mine.json, local: {sql: SELECT 1 AS one}}
  decided: {topic: %[1]s, local: {external: {expires_after: 1h}}}
`, e.Topic))
	schema := `{"$schema": "https://json-schema.org/draft/2020-12/schema", "type": "object", ` +
		`"properties": {"` + hiddenField + `": {}}}`
	if err := os.WriteFile(filepath.Join(filepath.Dir(e.Config), "mine.json"), []byte(schema), 0o600); err != nil {
		t.Fatal(err)
	}

	keys, file := writeKeys(t)
	open := e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()
	closed := e.Start("TXSVC_API_KEYS_FILE="+file, "TXSVC_METRICS_KEY=1", "TXSVC_OPENAPI_KEY=1").Ready()

	if out, err := servicetest.Command(t, nil, "keys", "revoke", "revoked", "--file", file); err != nil {
		t.Fatalf("keys revoke: %s (%v)", out, err)
	}
	for _, s := range []*servicetest.Service{open, closed} {
		e2e.AwaitStatus(s, keys["revoked"], http.StatusUnauthorized)
	}

	for id, kind := range map[string]string{"id": "mine", "to-commit": "decided", "to-roll-back": "decided"} {
		body := fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %q, "payload": {}}`, kind, id, hidden)
		status, text := e2e.AskService(open, keys["submit"], "POST /v1/transactions", body)
		if status != http.StatusCreated && status != http.StatusAccepted {
			t.Fatalf("a transaction of acme: got %d %s", status, text)
		}
	}

	lines := make(map[string]bool)
	for _, line := range accessMatrix {
		lines[line.route] = true
		want := strings.Fields(line.want)
		if len(want) != len(matrixClients) {
			t.Fatalf("%s has %d cells, want %d", line.route, len(want), len(matrixClients))
		}

		method, path, _ := strings.Cut(line.route, " ")
		if line.path != "" {
			path = line.path
		}
		s := open
		if line.closed {
			s = closed
		}

		for i, who := range matrixClients {
			owner := ""
			inBody := ""
			if who.name == "no tenant" {
				owner = "acme%2F"
				inBody = "acme/"
			}
			names := func(owner string) *strings.Replacer {
				return strings.NewReplacer("{id}", owner+"id", "{to-commit}", owner+"to-commit", "{to-roll-back}",
					owner+"to-roll-back", "{topic}", e.Topic)
			}

			status, text := e2e.AskService(s, keys[who.name], method+" "+names(owner).Replace(path),
				names(inBody).Replace(line.body))
			if strconv.Itoa(status) != want[i] {
				t.Errorf("%s %s with %s: got %d %s, want %s", line.route, line.body, who.name, status, text, want[i])
			}

			if other := strings.HasPrefix(who.name, "other"); other && strings.Contains(text, hidden) {
				t.Errorf("%s with %s: got %s, which is of another", line.route, who.name, text)
			}
			limited := who.name == "other kind" || who.name == "other topic"
			mayRead := who.name == "read" || strings.HasSuffix(who.name, "tenant")
			mayNotSeeSchema := limited || !mayRead
			if mayNotSeeSchema && strings.Contains(text, hiddenField) {
				t.Errorf("%s with %s: got the schema of a kind that it may not use", line.route, who.name)
			}
		}
	}

	document, err := openapi3.NewLoader().LoadFromFile("../../../openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for path, item := range document.Paths.Map() {
		for method := range item.Operations() {
			if !lines[method+" "+path] {
				t.Errorf("%s %s of openapi.yaml has no line in the matrix", method, path)
			}
		}
	}
}

// writeKeys writes a file with a key for each column of the matrix, and with
// further keys.
func writeKeys(t *testing.T, further ...string) (keys map[string]string, file string) {
	t.Helper()
	keys = make(map[string]string)
	text := "keys:\n"

	add := func(name, fields string) {
		keys[name] = access.NewKey()
		if !strings.Contains(fields, "tenant:") {
			fields += ", tenant: acme"
		}
		fields = strings.ReplaceAll(fields, ", tenant: ''", "")
		text += fmt.Sprintf("  - {name: %s, hash: %s, created: 2020-01-01T00:00:00Z, %s}\n",
			strings.ReplaceAll(name, " ", "-"), access.HashOf(keys[name]), fields)
	}

	for _, who := range matrixClients[1:] {
		add(who.name, who.fields)
	}
	for i := 0; i < len(further); i += 2 {
		add(further[i], further[i+1])
	}

	file = filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return keys, file
}

// TestRefusalsAreBounded: refused requests count towards the rate limit of
// their API key. They cause a limited number of audit records, whose reasons
// are truncated.
func TestRefusalsAreBounded(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	keys, file := writeKeys(t, "slow", "scopes: [read], rate: 1/h")
	s := e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()

	const requests = 100
	for i := range requests {
		want := http.StatusTooManyRequests
		if i == 0 {
			want = http.StatusForbidden
		}
		if got, text := e2e.AskService(s, keys["slow"], "POST /v1/transactions/acme%2Fz/redeliver", ""); got != want {
			t.Fatalf("request %d with one an hour: got %d %s, want %d", i, got, text, want)
		}
		got, _ := e2e.AskService(s, keys["read"], "POST /v1/transactions/acme%2Fz/redeliver", "",
			"X-Audit-Reason", strings.Repeat("x", 1000))
		if got != http.StatusForbidden {
			t.Fatalf("got %d, want 403", got)
		}
	}

	if n := e.Value(`SELECT count(*) FROM txsvc.audit WHERE principal = 'slow'`); n != 1 {
		t.Errorf("a key for one request an hour has stored %d records, want 1", n)
	}
	if n := e.Value(`SELECT count(*) FROM txsvc.audit WHERE principal = 'read'`); n < 1 || n > requests/2 {
		t.Errorf("%d refused requests have stored %d records, want some and a bound", requests, n)
	}
	if n := e.Value(`SELECT max(octet_length(reason)) FROM txsvc.audit`); n != 500 {
		t.Errorf("got a reason of %d bytes, want 500 at most", n)
	}

	// The record has the id as the client knows it, whichever scope was missing.
	e2e.AskService(s, keys["submit"], "POST /v1/transactions/acme%2Fz/commit", `{"reason": "test"}`)
	e2e.AskService(s, keys["operate"], "POST /v1/transactions/acme%2Fz/redeliver", "")
	if n := e.Value(`SELECT count(DISTINCT principal) FROM txsvc.audit WHERE target = 'acme/z'`); n != 4 ||
		e.Value(`SELECT count(DISTINCT target) FROM txsvc.audit`) != 1 {
		t.Errorf("%d principals have records about acme/z, want 4, and no other name of it", n)
	}
}

// TestTenantsOutliveTheirKeys: after the last key of a tenant was revoked,
// clients without a tenant still cannot use its ids, even after a restart.
func TestTenantsOutliveTheirKeys(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	file := filepath.Join(t.TempDir(), "keys.yaml")
	shop := servicetest.NewKey(t, file, "shop", "--scope", "submit")
	s := e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()

	post := func(id string, want int) {
		t.Helper()
		if got, text := e2e.AskService(s, shop, "POST /v1/orders", servicetest.Order(id, "k")); got != want {
			t.Errorf("%s: got %d %s, want %d", id, got, text, want)
		}
	}

	post("before/1", http.StatusCreated)
	s.Stop()

	servicetest.NewKey(t, file, "acme", "--scope", "submit", "--tenant", "acme")
	s = e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()
	post("acme/next-invoice", http.StatusBadRequest)

	if out, err := servicetest.Command(t, nil, "keys", "revoke", "acme", "--file", file); err != nil {
		t.Fatalf("keys revoke: %s (%v)", out, err)
	}

	s.Stop()
	s = e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()
	post("acme/next-invoice", http.StatusBadRequest)
	post("next-invoice", http.StatusCreated)
}
