package setups

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/manual"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestTriggerKeepsTheLimitsOfTheKey: a message that the shipped trigger publishes
// has the tenant of the request's key, and only one of its topics.
func TestTriggerKeepsTheLimitsOfTheKey(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	other := "other-" + e.Topic
	if err := e.MQ.Admin().CreateTopic(t.Context(), other, 1); err != nil {
		t.Fatal(err)
	}

	trigger, err := os.ReadFile("../../../examples/publish/changes.sql")
	if err != nil {
		t.Fatal(err)
	}
	e.Exec(`CREATE TABLE public.shop_order (id text PRIMARY KEY);` +
		strings.ReplaceAll(string(trigger), "'orders'", "'"+other+"'"))
	e.Config = e.WriteConfig(fmt.Sprintf(`topics: {%[1]s: {}, %[2]s: {}}
kinds:
  alone: {topic: %[1]s, local: {sql: insert into shop_order values (@id)}}
  batched: {topic: %[1]s, batch: true, local: {sql: insert into shop_order values (@id)}}
  steps: {topic: %[1]s, ordered: true, local: {isolation: serializable, sql: insert into shop_order values (@id)}}
`, e.Topic, other))

	file := filepath.Join(t.TempDir(), "keys.yaml")
	narrow := servicetest.NewKey(t, file, "narrow", "--scope", "submit", "--topic", e.Topic)
	acme := servicetest.NewKey(t, file, "acme", "--scope", "submit", "--tenant", "acme")
	s := e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()

	for _, kind := range []string{"alone", "batched", "steps"} {
		for key, want := range map[string]int{narrow: http.StatusForbidden, acme: http.StatusCreated} {
			if got, text := e2e.AskService(s, key, "POST /v1/transactions", e2e.CountedRequest(kind, kind, "k")); got != want {
				t.Errorf("%s: got %d %s, want %d", kind, got, text, want)
			}
		}
	}

	e.AwaitAllSent()
	if got := e.Value(`SELECT count(*) FROM txsvc.transactions WHERE tenant = 'acme'
		AND topic = '` + other + `'`); got != 3 {
		t.Errorf("got %d messages of the tenant, want 3", got)
	}
}

// TestStalledUploadsOfOneTenant: another tenant can still send a large body.
func TestStalledUploadsOfOneTenant(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	file := filepath.Join(t.TempDir(), "keys.yaml")
	stalling := servicetest.NewKey(t, file, "stalling", "--scope", "submit", "--tenant", "a")
	other := servicetest.NewKey(t, file, "other", "--scope", "submit", "--tenant", "b")
	s := e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()

	host := strings.TrimPrefix(s.URL, "http://")
	for _, size := range slices.Concat(slices.Repeat([]int{4_000_000}, 32), slices.Repeat([]int{200_000}, 32)) {
		conn, err := net.Dial("tcp", host)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })

		fmt.Fprintf(conn, "POST /v1/transactions HTTP/1.1\r\nHost: %s\r\nAuthorization: Bearer %s\r\n"+
			"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", host, stalling, size+1,
			strings.Repeat(" ", size))
	}

	body := fmt.Sprintf(`{"kind": "unordered", "shard_key": "k", "payload": %q}`, strings.Repeat("x", 4_000_000))
	for range 3 {
		if got, text := e2e.AskService(s, other, "POST /v1/transactions", body); got != http.StatusCreated {
			t.Fatalf("got %d %s, want 201", got, text)
		}
	}
}

// TestKindsKeepTheirPaths: a route that is not reserved takes no path from a kind.
func TestKindsKeepTheirPaths(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	names := []string{"activity", "audit", "decisions", "losses", "reconciliations"}
	config := []string{"kinds:"}
	for _, name := range names {
		config = append(config, fmt.Sprintf("  %[1]s: {path: /v1/%[1]s, topic: %s, local: {sql: select 1}}",
			name, e.Topic))
	}
	e.Config = e.WriteConfig(strings.Join(config, "\n"))
	s := e.Start().Ready()

	_, document := s.Page("/openapi.yaml")
	for _, name := range names {
		response, err := http.DefaultClient.Do(s.Request("/v1/"+name, `{"shard_key": "k", "payload": {}}`))
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()

		described := strings.Count(document, "\n  /v1/"+name+":") == 1 && strings.Contains(document, "submit."+name)
		if response.StatusCode != http.StatusCreated || !described {
			t.Errorf("%s: got %s and described: %t, want 201 and true", name, response.Status, described)
		}
	}

	if got, text := s.Page("/v1/losses"); got != http.StatusOK {
		t.Errorf("GET /v1/losses: got %d %s, want 200", got, text)
	}
}

// TestPassiveDuringRestore: a replica writes nothing while tables lack their keys.
func TestPassiveDuringRestore(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	s := e.Start().Ready()
	s.MustPost("/v1/transactions", e2e.CountedRequest("half", "first", "k"), http.StatusCreated)
	e.AwaitAllSent()

	restore := func(statements string) {
		t.Helper()
		for table, key := range map[string]string{"transactions": "id", "sending": "topic, batch", "retention": "only_row"} {
			e.Exec(strings.NewReplacer("NAME", table, "COLUMN", key).Replace(statements))
		}
	}
	restore(`ALTER TABLE txsvc.NAME DROP CONSTRAINT NAME_pkey;
		CREATE TABLE dumped_NAME AS TABLE txsvc.NAME; TRUNCATE txsvc.NAME`)

	s.MustPost("/v1/transactions", e2e.CountedRequest("half", "first", "k"), http.StatusServiceUnavailable)
	s.AwaitNotReady("lack their primary keys: retention, sending, transactions")
	e.Start().AwaitNotReady("is incomplete")

	restore(`INSERT INTO txsvc.NAME TABLE dumped_NAME; ALTER TABLE txsvc.NAME ADD PRIMARY KEY (COLUMN)`)

	s.Ready().MustPost("/v1/transactions", e2e.CountedRequest("half", "second", "k"), http.StatusCreated)
	if got := e.CheckInOrder(servicetest.RecoverLimit); got != 2 {
		t.Errorf("got %d messages, want 2", got)
	}
}

// TestDetach: a detached copy sends none of its original's messages, and takes
// new ones.
func TestDetach(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	e.Config = e.WriteConfig(fmt.Sprintf(e2e.CountedKinds+
		"  external: {topic: %[1]s, local: {external: {expires_after: 1h}}}\n", e.Topic, e2e.CountSQL))
	detach := func(args ...string) (string, error) {
		return servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + e.DatabaseURL},
			append([]string{"migrate", "detach"}, args...)...)
	}

	s := e.Start().Ready()
	for _, kind := range []string{"half", "outbox", "unordered"} {
		s.AwaitDelivery(s.MustPost("/v1/transactions", e2e.CountedRequest(kind, kind, "k"), http.StatusCreated).ID)
	}
	s.MustPost("/v1/transactions", e2e.CountedRequest("external", "external", "k"), http.StatusCreated)
	if out, err := detach("--yes"); err == nil || !strings.Contains(out, "a replica of txsvc is connected") {
		t.Fatalf("with a replica: got %s (%v), want a refusal", out, err)
	}
	s.Stop()

	// The copy was taken while messages waited, and its brokers lack the other one.
	e.Exec(`UPDATE txsvc.transactions SET delivery = 'pending', attempts = 0, lease_until = now() WHERE outbox;
		UPDATE txsvc.transactions SET uniq_key = reverse(uniq_key) WHERE id = 'half';
		UPDATE txsvc.brokers SET run = 'another'`)
	e.Publish(`'k', 'x', id => 'published'`)

	await.Success(t, time.Minute, func() error { // the replica's sessions take a moment to end
		if out, err := detach(); err == nil || !strings.Contains(out, "its 4 waiting messages") {
			return fmt.Errorf("without a confirmation: got %s (%v), want a question and a refusal", out, err)
		}
		return nil
	})
	if out, err := detach("--yes"); err != nil || !strings.Contains(out, "dropped 4") {
		t.Fatalf("got %s (%v), want 4 dropped messages", out, err)
	}

	s = e.Start().Ready()
	s.AwaitDelivery(s.MustPost("/v1/transactions", e2e.CountedRequest("outbox", "new", "k"), http.StatusCreated).ID)
	e.AwaitAllSent()
	for _, id := range []string{"half", "outbox", "unordered", "published"} {
		if a, err := s.Get(id); err != nil || a.State != "committed" || a.Delivery != "none" {
			t.Errorf("%s: got %s (%v), want it committed, and nothing to deliver", id, a.Raw, err)
		}
	}

	got := 0
	for _, copies := range e.Visible() {
		got += len(copies)
	}
	if got != 4 {
		t.Errorf("got %d messages, want the original's 3 and the new one", got)
	}
}

// TestEraseAndRemove runs the statements of the manual.
func TestEraseAndRemove(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()
	for id, customer := range map[string]string{"erased": "customer-7", "kept": "customer-8"} {
		s.MustPost("/v1/orders", servicetest.Order(id, customer), http.StatusCreated)
		e.Publish(fmt.Sprintf(`'%[1]s', '%[1]s', keys => '{%[1]s}'`, customer))
	}
	e.AwaitAllSent()

	e.Exec(manual.Blocks(t, "../../../docs/database.md#erase-a-customer", "sql")[0])
	for customer, want := range map[string]int{"customer-7": 0, "customer-8": 2} {
		got := e.Value(`SELECT count(*) FROM txsvc.transactions t
			WHERE concat(t, encode(body, 'escape')) LIKE '%` + customer + `%'`)
		if got != want {
			t.Errorf("got %d rows with %s, want %d", got, customer, want)
		}
	}
	if a, err := s.Get("erased"); err != nil || a.Delivery != "delivered" {
		t.Errorf("got %s (%v), want the erased transaction", a.Raw, err)
	}

	s.Stop()
	e.Exec(manual.Blocks(t, "../../../docs/database.md#remove-txsvc", "sql")[0])
	if got := e.Value(`SELECT count(*) FROM orders WHERE to_regnamespace('txsvc') IS NULL`); got != 2 {
		t.Errorf("got %d orders without the schema txsvc, want 2", got)
	}
}

// TestPublisherNeedsNoRightOfPublic: a publisher has its own rights. If it lacks
// one, doctor names the role, and migrate up grants the right.
func TestPublisherNeedsNoRightOfPublic(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Start().Ready()

	role := strings.ReplaceAll(e.Group, "-", "_")
	publish := fmt.Sprintf(`SET LOCAL ROLE %s; SELECT txsvc.publish('%s', 'k', 'x')`, role, e.Topic)
	e.Exec(`CREATE ROLE ` + role + `; SELECT txsvc.grant_publish('` + role +
		`'); REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA txsvc FROM PUBLIC`)
	e.Exec(publish)

	e.Exec(`REVOKE EXECUTE ON FUNCTION txsvc.publish_as FROM ` + role)
	env := []string{
		"TXSVC_DATABASE_URL=" + e.DatabaseURL, "TXSVC_NAMESERVERS=" + e.Nameservers[0],
		"TXSVC_CONFIG=" + e.Config,
	}
	if out, err := servicetest.Command(t, env, "doctor"); err == nil || !strings.Contains(out, role) {
		t.Errorf("doctor: got %s (%v), want a problem that names the role", out, err)
	}

	if out, err := servicetest.Command(t, env, "migrate", "up"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	e.Exec(publish)
}
