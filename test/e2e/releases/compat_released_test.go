//go:build full || long

package releases

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// release is a released commit.
type release struct {
	commit   string
	schema   int
	external bool // it has external kinds
	tracks   bool // it understands tracked rows, so it can start beside the current program
}

// releases are the commits that CONTRIBUTING.md lists.
var releases = []release{
	{commit: "30ad591", schema: 20},
	{commit: "be1b7a5", schema: 61, external: true, tracks: true},
	{commit: "37de344", schema: 101, external: true, tracks: true},
	{commit: "f7a5da4", schema: 110, external: true, tracks: true},
	{commit: "f7d63c5", schema: 116, external: true, tracks: true},
	{commit: "a72306a", schema: 125, external: true, tracks: true},
	{commit: "3c446493", schema: 135, external: true, tracks: true},
	{commit: "4891c9f7", schema: 137, external: true, tracks: true},
}

// The check for breaking changes sees only the paths of the released document,
// so that file must be the last release's own.
func TestReleasedDocumentIsCurrent(t *testing.T) {
	t.Parallel()

	source := releases[len(releases)-1].commit + ":openapi.yaml"
	want, err := await.Command(t, "git", "show", source).Output()
	if err != nil {
		t.Fatalf("git show %s: %v", source, err)
	}

	got, err := os.ReadFile("../../../docs/openapi-released.yaml")
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("docs/openapi-released.yaml is not %s (%v)", source, err)
	}
}

// releasedKinds work with the released programs and with the current one. The
// first %s is the topic.
const releasedKinds = `
kinds:
  order.create:
    topic: %[1]s
    tag: created
    local: {handler: orders}
  payment.capture:
    topic: %[1]s
    selector: {type: queue}
    local:
      sql: |
        INSERT INTO payments (id, order_id, amount_minor, currency) VALUES (@id, @payload->>'order_id', (@payload->>'amount_minor')::bigint, @local_arg->>'currency')
        RETURNING id, amount_minor
  in.line:
    topic: %[1]s
    ordered: true
    local: {sql: "SELECT @payload->>'n' AS n"}
  by.outbox:
    topic: %[1]s
    delivery: outbox
    body: result
    local: {sql: "SELECT @payload->>'n' AS n"}
`

const releasedExternal = `  elsewhere:
    topic: %[1]s
    local: {external: {expires_after: 1h}}
`

// releasedRequests has requests of all sorts. Replacing .part with .other in
// .body gives a different request with the same id.
var releasedRequests = []struct{ name, body, part, other string }{
	{
		"committed",
		`{"kind": "order.create", "id": "plain", "shard_key": "a", ` +
			`"payload": {"customer": "a", "currency": "EUR", "items": [{"sku": "tea", "quantity": 2, "amount_minor": 450}]}}`,
		`450`,
		`451`,
	},
	{
		"committed, with the kind's own tag",
		`{"kind": "order.create", "id": "tagged", "tag": "created", "shard_key": "a", ` +
			`"payload": {"customer": "a", "currency": "EUR", "items": [{"sku": "tea", "quantity": 1, "amount_minor": 1}]}}`,
		`"tag": "created"`,
		`"tag": "other"`,
	},
	{
		"committed, with all fields",
		`{"kind": "payment.capture", "id": "full", "shard_key": "größe", "payload": {"order_id" : "plain", "amount_minor": 900},
		"selector_arg": {"broker": "broker-a", "id": 2}, "local_arg": {"currency": "EUR"}, "tag": "paid", "keys": ["k-1", "k-2"], "properties": {"b": "2", "a": "1"}}`,
		`"a": "1"`,
		`"a": "2"`,
	},
	{
		"rejected",
		`{"kind": "payment.capture", "id": "refused", "shard_key": "a", ` +
			`"payload": {"order_id": "plain", "amount_minor": -1}, "selector_arg": 1, "local_arg": {"currency": "EUR"}}`,
		`"selector_arg": 1`,
		`"selector_arg": 2`,
	},
	{
		"ordered",
		`{"kind": "in.line", "id": "first", "shard_key": "a", "payload": {"n": 1}, "keys": ["k"]}`,
		`["k"]`,
		`["l"]`,
	},
	{
		"by the outbox",
		`{"kind": "by.outbox", "id": "later", "shard_key": "a", "payload": {"n": 1}}`,
		`"shard_key": "a"`,
		`"shard_key": "b"`,
	},
	{
		"external",
		`{"kind": "elsewhere", "id": "prepared", "shard_key": "a", "payload": {"n": 1}, "expires_after": "2h"}`,
		`2h`,
		`3h`,
	},
}

// TestIdempotentForRowsOfReleases: the current program repeats the answers that a
// released program has stored, and does nothing again.
func TestIdempotentForRowsOfReleases(t *testing.T) {
	t.Parallel()
	for _, release := range releases {
		t.Run(release.commit, func(t *testing.T) {
			t.Parallel()
			program := e2e.BuildRelease(t, release.commit, e2e.Unoptimized)
			e := servicetest.NewEnvOn(t, stacktest.NewDatabase(t), stacktest.Shared(t).Nameservers)
			kinds := releasedKinds
			if release.external {
				kinds += releasedExternal
			}
			e.Config = e.WriteConfig(fmt.Sprintf(kinds, e.Topic))

			e.Migrate(program)
			e.Binary = program
			old := e.Start().Ready()

			requests := releasedRequests
			if !release.external {
				requests = requests[:len(requests)-1]
			}
			want := make(map[string]map[string]any)
			for _, r := range requests {
				if first := postRaw(old, r.body); first["code"] == "invalid_request" {
					t.Fatalf("%s: got %v", r.name, first)
				}
			}

			e.AwaitDelivered()
			for _, r := range requests {
				want[r.name] = postRaw(old, r.body)
			}
			old.Stop()
			before := countEffects(e)

			current, err := servicetest.Binary()
			if err != nil {
				t.Fatal(err)
			}
			e.Migrate(current)
			e.Binary = ""
			s := e.Start().Ready()

			for _, r := range requests {
				got := postRaw(s, r.body)
				for name := range got {
					if _, known := want[r.name][name]; !known { // released versions do not have this field
						delete(got, name)
					}
				}
				if diff := cmp.Diff(want[r.name], got); diff != "" {
					t.Errorf("%s (-released +present):\n%s", r.name, diff)
				}

				other := strings.Replace(r.body, r.part, r.other, 1)
				a := postRaw(s, other)
				if other == r.body || a["status"] != 422. || a["code"] != "idempotency_mismatch" {
					t.Errorf("%s, another request with its id: got %v, want 422 idempotency_mismatch", r.name, a)
				}
			}

			if diff := cmp.Diff(before, countEffects(e)); diff != "" {
				t.Errorf("something was done again (-before +after):\n%s", diff)
			}
		})
	}
}

// postRaw posts a transaction. It returns the status and all fields of the
// answer, except those that differ in each request.
func postRaw(s *servicetest.Service, body string) map[string]any {
	s.T.Helper()
	response, err := http.Post(s.URL+"/v1/transactions", "application/json", strings.NewReader(body))
	if err != nil {
		s.T.Fatal(err)
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if err != nil {
		s.T.Fatal(err)
	}

	fields := make(map[string]any)
	if err := json.NewDecoder(bytes.NewReader(text)).Decode(&fields); err != nil {
		s.T.Fatalf("got %s: %v", text, err)
	}

	fields["status"] = float64(response.StatusCode)
	delete(fields, "request_id")
	return fields
}

// countEffects counts the effects of all transactions: rows, and visible
// messages by id.
func countEffects(e *servicetest.Env) map[string]int {
	e.T.Helper()
	counts := map[string]int{
		"rows":     e.Value(`SELECT count(*) FROM txsvc.transactions`),
		"orders":   e.Value(`SELECT count(*) FROM orders`),
		"payments": e.Value(`SELECT count(*) FROM payments`),
	}

	await.Success(e.T, 10*time.Second, func() error {
		visible := e.Visible()
		for id, copies := range visible {
			counts["messages of "+id] = len(copies)
		}
		if want := e.Value(`SELECT count(*) FROM txsvc.transactions WHERE state = 'committed'`); len(visible) < want {
			return fmt.Errorf("%d messages are visible, want %d", len(visible), want)
		}
		return nil
	})
	return counts
}
