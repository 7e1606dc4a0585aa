package promises

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// kindsBefore and kindsAfter take a topic. Each kind is named after its change.
const (
	kindsBefore = `
x-local: &local {sql: "insert into effects values (@id) returning id"}
kinds:
  schema: {topic: %[1]s, path: /v1/schema, local: *local}
  rejected: {topic: %[1]s, path: /v1/rejected, local: {sql: [{check: select 1 where false, message: no}]}}
  renamed: {topic: %[1]s, path: /v1/renamed, local: *local}
  removed: {topic: %[1]s, path: /v1/removed, local: *local}
  moved: {topic: %[1]s, path: /v1/moved, local: *local}
  beside: {topic: %[1]s, path: /v1/audit, local: *local}
  left: {topic: %[1]s, path: /v1/left, local: *local}
  right: {topic: %[1]s, path: /v1/right, local: *local}
  options: {topic: %[1]s, path: /v1/options, tag: old, fixed_tag: false, local: *local}
  further: {topic: %[1]s, path: /v1/further, local: *local}
  limit: {topic: %[1]s, path: /v1/limit, local: {sql: "select repeat('x', 2000) as x"}}
  external: {topic: %[1]s, path: /v1/external, local: *local}
  internal: {topic: %[1]s, path: /v1/internal, local: {external: {expires_after: 1h}}}
`
	kindsAfter = `
x-local: &local {sql: "insert into effects values (@id) returning id"}
kinds:
  schema: {topic: %[1]s, path: /v1/schema, schema: strict.json, local: *local}
  rejected: {topic: %[1]s, path: /v1/rejected, schema: strict.json, local: *local}
  new.name: {topic: %[1]s, path: /v1/renamed, local: *local}
  moved: {topic: %[1]s, path: /v1/elsewhere, local: *local}
  left: {topic: %[1]s, path: /v1/right, local: *local}
  right: {topic: %[1]s, path: /v1/left, local: *local}
  options: {topic: %[1]s, path: /v1/options, tag: new, ordered: true, selector: {type: consistent}, local: *local}
  further: {topic: %[1]s, path: /v1/further, local: *local, messages: [{topic: %[1]s, shard_key: /payload/missing}]}
  limit: {topic: %[1]s, path: /v1/limit, result_limit: 1KiB, selector: {type: queue}, local: *local}
  external: {topic: %[1]s, path: /v1/external, local: {external: {expires_after: 1h}}}
  internal: {topic: %[1]s, path: /v1/internal, local: *local}
`
)

// reconfigurable is a service whose kinds a test replaces by a reload.
type reconfigurable struct {
	*servicetest.Service
	env *servicetest.Env
}

func startReconfigurable(e *servicetest.Env, kinds string, settings ...string) reconfigurable {
	e.T.Helper()
	e.Exec(`CREATE TABLE effects (id text)`)
	e.Config = e.WriteConfig(fmt.Sprintf(kinds, e.Topic))

	schema := filepath.Join(filepath.Dir(e.Config), "strict.json")
	if err := os.WriteFile(schema, []byte(`{"required": ["added"]}`), 0o600); err != nil {
		e.T.Fatal(err)
	}

	return reconfigurable{e.Start(settings...).Ready(), e}
}

func (s reconfigurable) reload(kinds string) {
	s.T.Helper()
	if err := os.WriteFile(s.env.Config, fmt.Appendf(nil, kinds, s.env.Topic), 0o600); err != nil {
		s.T.Fatal(err)
	}

	s.Signal(syscall.SIGHUP)
	s.AwaitLog("reloaded the configuration", 1)
}

// ask returns an answer's status, and those of its fields that never change.
func (s reconfigurable) ask(key, route, body string) (status int, fields map[string]any) {
	s.T.Helper()
	status, text := e2e.AskService(s.Service, key, route, body)
	if err := json.Unmarshal([]byte(text), &fields); err != nil {
		s.T.Fatalf("%s: %v in %s", route, err, text)
	}

	for _, name := range []string{"request_id", "delivery", "delivered_at"} {
		delete(fields, name)
	}
	return status, fields
}

func (s reconfigurable) assertCode(key, route, body string, status int, code any) {
	s.T.Helper()
	if got, fields := s.ask(key, route, body); got != status || fields["code"] != code {
		s.T.Errorf("%s %s: got %d %v, want %d %v", route, body, got, fields, status, code)
	}
}

func bodyWithID(id, fields string) string {
	return fmt.Sprintf(`{"id": %q, "shard_key": "k", "payload": {"n": 1}%s}`, id, fields)
}

// TestIdempotentAfterReload: a repeated request gets its stored answer whatever
// the kinds have become, and another request with its id gets 422.
func TestIdempotentAfterReload(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := startReconfigurable(e, kindsBefore)

	type request struct{ route, body string }
	requests := []request{
		{"POST /v1/audit", bodyWithID("beside", "")},
		{"POST /v1/options", bodyWithID("own-tag", `, "tag": "old"`)},
		{"POST /v1/options", bodyWithID("other-tag", `, "tag": "other"`)},
		{"POST /v1/internal", bodyWithID("internal", `, "expires_after": "2h"`)},
		{"POST /v1/transactions/internal/commit", `{"result": 1}`},
	}
	for _, kind := range []string{"schema", "renamed", "removed", "moved"} {
		requests = append(requests,
			request{"POST /v1/" + kind, bodyWithID("earlier-"+kind, "")},
			request{"POST /v1/transactions", bodyWithID("named-"+kind, `, "kind": "`+kind+`"`)})
	}
	for kind := range strings.FieldsSeq("schema rejected renamed removed moved left options further limit external") {
		requests = append(requests, request{"POST /v1/" + kind, bodyWithID(kind, "")})
	}

	for _, r := range requests {
		if status, fields := s.ask("", r.route, r.body); status >= 300 && fields["code"] != "rejected" {
			t.Fatalf("%s %s: got %d %v", r.route, r.body, status, fields)
		}
	}
	e.Exec(`UPDATE txsvc.transactions SET path = NULL WHERE id LIKE 'earlier-%'`)

	want := make(map[request]map[string]any)
	for _, r := range requests {
		_, want[r] = s.ask("", r.route, r.body)
	}

	s.reload(kindsAfter)
	for _, r := range requests {
		_, got := s.ask("", r.route, r.body)
		if diff := cmp.Diff(want[r], got); diff != "" {
			t.Errorf("%s %s (-before +after):\n%s", r.route, r.body, diff)
		}

		if other := strings.Replace(r.body, `"n": 1`, `"n": 2`, 1); other != r.body {
			s.assertCode("", r.route, other, http.StatusUnprocessableEntity, "idempotency_mismatch")
		}
	}

	// The same body at the path of another kind is another request.
	for _, id := range []string{"removed", "left", "earlier-moved"} {
		s.assertCode("", "POST /v1/renamed", bodyWithID(id, ""), http.StatusUnprocessableEntity, "idempotency_mismatch")
	}

	// Requests without a stored answer are refused as before.
	s.assertCode("", "POST /v1/schema", bodyWithID("new", ""), http.StatusBadRequest, "invalid_request")
	s.assertCode("", "POST /v1/removed", bodyWithID("new", ""), http.StatusNotFound, "not_found")
	s.assertCode("", "POST /v1/never", bodyWithID("removed", ""), http.StatusNotFound, "not_found")
	s.assertCode("", "POST /v1/audit", bodyWithID("new", ""), http.StatusMethodNotAllowed, "method_not_allowed")
	s.assertCode("", "POST /v1/transactions/schema/commit", "", http.StatusConflict, "conflict")

	var effects, ids int
	err := e.DB.QueryRow(t.Context(), `SELECT count(*), count(DISTINCT id) FROM effects`).Scan(&effects, &ids)
	if err != nil || effects != 19 || ids != 19 {
		t.Errorf("got %d effects of %d ids (%v), want 19 of each", effects, ids, err)
	}
}

// TestIdempotentAfterReloadWithKeys: after a change of the kinds, a stored answer
// goes only to a key that may see its transaction.
func TestIdempotentAfterReloadWithKeys(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)

	file := filepath.Join(t.TempDir(), "keys.yaml")
	newKey := func(name string, flags ...string) string {
		return servicetest.NewKey(t, file, name, append(flags, "--scope=submit")...)
	}
	oldKind := newKey("old", "--tenant=acme", "--kind=renamed", "--kind=removed", "--kind=left")
	newKind := newKey("new", "--tenant=acme", "--kind=new.name", "--kind=right")
	otherTopic := newKey("topic", "--tenant=acme", "--topic=other")
	otherTenant := newKey("tenant", "--tenant=globex", "--kind=renamed", "--kind=removed")
	noTenant := newKey("operator", "--scope=operate")

	s := startReconfigurable(e, kindsBefore, "TXSVC_API_KEYS_FILE="+file)
	renamed, removed := bodyWithID("renamed", ""), bodyWithID("removed", "")
	s.assertCode(oldKind, "POST /v1/renamed", renamed, http.StatusCreated, nil)
	s.assertCode(oldKind, "POST /v1/removed", removed, http.StatusCreated, nil)
	s.assertCode(oldKind, "POST /v1/renamed", bodyWithID("earlier", ""), http.StatusCreated, nil)
	s.assertCode(oldKind, "POST /v1/left", bodyWithID("left", ""), http.StatusCreated, nil)
	e.Exec(`UPDATE txsvc.transactions SET path = NULL WHERE id = 'acme/earlier'`)
	s.reload(kindsAfter)

	s.assertCode(oldKind, "POST /v1/renamed", renamed, http.StatusCreated, nil)
	s.assertCode(oldKind, "POST /v1/renamed", bodyWithID("new", ""), http.StatusForbidden, "forbidden")
	s.assertCode(newKind, "POST /v1/renamed", renamed, http.StatusCreated, nil)
	s.assertCode(otherTopic, "POST /v1/renamed", renamed, http.StatusForbidden, "forbidden")
	s.assertCode(otherTenant, "POST /v1/renamed", renamed, http.StatusForbidden, "forbidden")

	// The new name stands only for a kind that is gone and is known to have had the path.
	for _, body := range []string{strings.Replace(renamed, `"n": 1`, `"n": 2`, 1), removed, bodyWithID("earlier", "")} {
		s.assertCode(newKind, "POST /v1/renamed", body, http.StatusUnprocessableEntity, "idempotency_mismatch")
	}
	left := bodyWithID("left", "")
	s.assertCode(newKind, "POST /v1/left", left, http.StatusUnprocessableEntity, "idempotency_mismatch")

	s.assertCode(oldKind, "POST /v1/removed", removed, http.StatusCreated, nil)
	for _, key := range []string{"", newKind, otherTopic, otherTenant} {
		s.assertCode(key, "POST /v1/removed", removed, http.StatusNotFound, "not_found")
	}
	s.assertCode(noTenant, "POST /v1/removed", bodyWithID("acme/removed", ""), http.StatusNotFound, "not_found")
}

// TestResultAsBodyNeedsScope: a result that is the body of a message is shown to
// the sender, and otherwise only to a key that may read payloads.
func TestResultAsBodyNeedsScope(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)

	file := filepath.Join(t.TempDir(), "keys.yaml")
	key := servicetest.NewKey(t, file, "plain", "--scope=submit,read,operate")
	payloadKey := servicetest.NewKey(t, file, "payloads", "--scope=read,read:payload")
	s := startReconfigurable(e, `
kinds:
  payload: {topic: %[1]s, delivery: outbox, local: {sql: select 7 as n}}
  result: {topic: %[1]s, delivery: outbox, body: result, local: {sql: select 7 as n}}
  further: {topic: %[1]s, local: {sql: select 7 as n}, messages: [{topic: %[1]s, body: /result}]}
  external: {topic: %[1]s, delivery: outbox, body: result, local: {external: {expires_after: 1h}}}
`, "TXSVC_API_KEYS_FILE="+file)

	assertResult := func(key, route, body string, isShown bool) {
		t.Helper()
		var want any
		if isShown {
			want = map[string]any{"n": 7.}
		}
		if status, fields := s.ask(key, route, body); status >= 300 || !cmp.Equal(fields["result"], want) {
			t.Errorf("%s %s: got %d %v, want the result %v", route, body, status, fields, want)
		}
	}
	request := func(kind string) string { return bodyWithID(kind, `, "kind": "`+kind+`"`) }

	const commit = "POST /v1/transactions/external/commit"
	assertResult(key, "POST /v1/transactions", request("external"), false)
	s.assertCode(key, commit, "", http.StatusBadRequest, "invalid_request")
	assertResult(key, commit, `{"result": {"n": 7}}`, true)
	assertResult(key, commit+"?wait=delivered", `{"result": {"n":7}}`, true)
	assertResult(key, commit, "", false)

	for _, kind := range []string{"payload", "result", "further", "external"} {
		assertResult(key, "POST /v1/transactions", request(kind), true)
		assertResult(key, "POST /v1/transactions", request(kind), true)
		assertResult(key, "GET /v1/transactions/"+kind, "", kind == "payload")
		assertResult(key, "POST /v1/transactions/"+kind+"/redeliver", "", kind == "payload")
		assertResult(payloadKey, "GET /v1/transactions/"+kind, "", true)
	}

	// The row decides, and not what its kind has become.
	assertResult(key, "POST /v1/transactions", bodyWithID("open", `, "kind": "external"`), false)
	s.reload(`kinds: {payload: {topic: %s, delivery: outbox, body: result, local: {sql: select 7 as n}}}`)
	assertResult(key, "GET /v1/transactions/payload", "", true)
	assertResult(key, "GET /v1/transactions/result", "", false)
	assertResult(key, "GET /v1/transactions/further", "", false)
	assertResult(payloadKey, "GET /v1/transactions/further", "", true)
	assertResult(key, "POST /v1/transactions/result/commit", "", false)
	s.assertCode(key, "POST /v1/transactions/open/commit", "", http.StatusBadRequest, "invalid_request")
}
