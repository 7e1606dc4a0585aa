//go:build full || long

package commands

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// While txsvc dev runs, other commands use its services, and say so. Its user
// can create tables in its database, and finds them where kinds look for them,
// separate from the service's own tables.
func TestDevTellsOthers(t *testing.T) {
	t.Parallel()
	path, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}

	const kinds = `
topics: {orders: {selector: {type: java_hash}}}
kinds:
  refund: {topic: orders, local: {sql: 'insert into transactions (id) values (@id); select count(*) from transactions'}}
`
	config := filepath.Join(t.TempDir(), "it's.yaml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(kinds)

	dir := filepath.Join(t.TempDir(), ".txsvc")
	address, banner := e2e.StartDev(t, path, dir, "--no-examples", "--config", config)
	if want := "warning: " + config + ":4:"; !strings.Contains(banner, want) ||
		!strings.Contains(banner, `relation "transactions" does not exist`) {
		t.Errorf("got %s, want %q and what the database has against the statement", banner, want)
	}

	s := &servicetest.Service{T: t, URL: "http://" + address}
	if ignored, err := os.ReadFile(filepath.Join(dir, ".gitignore")); string(ignored) != "*\n" {
		t.Errorf(".gitignore: got %q (%v), want all files ignored", ignored, err)
	}
	info, err := os.Stat(filepath.Join(dir, "env"))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("the file of what runs: got %v (%v), want one that only its owner may read", info, err)
	}

	key, err := os.ReadFile(filepath.Join(dir, "key"))
	if err != nil {
		t.Fatal(err)
	}
	info, err = os.Stat(filepath.Join(dir, "key"))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file of the key: got %v (%v), want one that only its owner may read", info, err)
	}

	for key, want := range map[string]int{"": 200, strings.TrimSpace(string(key)): 200, "wrong": 401} {
		if got := e2e.StatusWith(s, key, "/v1/kinds"); got != want {
			t.Errorf("with a key of %d characters: got %d, want %d", len(key), got, want)
		}
	}

	env, err := os.ReadFile(filepath.Join(dir, "env"))
	if err != nil {
		t.Fatal(err)
	}
	_, url, _ := strings.Cut(string(env), "export TXSVC_DATABASE_URL='")
	url, _, _ = strings.Cut(url, "'")
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	if _, err := conn.Exec(t.Context(), `create table transactions (id text primary key)`); err != nil {
		t.Errorf("a table with the name of one of the service's: %v", err)
	}
	for _, table := range []string{"orders", "order_items", "payments"} {
		if _, err := conn.Exec(t.Context(), "create table "+table+" (id text)"); err != nil {
			t.Errorf("a table with the name of one of the example's: %v", err)
		}
	}

	const refund = `{"kind": "refund", "id": "r-1", "shard_key": "customer-1", "payload": {}}`
	a := s.MustPost("/v1/transactions", refund, 201)
	if string(a.Result) != `{"count":1}` {
		t.Errorf("got the result %s, want one row in the table of the business", a.Result)
	}

	var route struct{ Queue servicetest.Queue }
	out, err := servicetest.Command(t, nil, "route", "orders", "--key", "customer-1", "--json", "--dir", dir)
	notice, answer, _ := strings.Cut(out, "\n")
	if err != nil || json.Unmarshal([]byte(answer), &route) != nil || route.Queue != a.Queue {
		t.Errorf("route: got %s (%v), want the queue %v", out, err, a.Queue)
	}
	if !strings.Contains(notice, "using the txsvc dev that runs in "+dir+", and its kinds from "+config) {
		t.Errorf("route said %q, want what it used", notice)
	}

	out, err = servicetest.Command(t, nil, "tail", "orders", "--from-start", "--count", "1", "--dir", dir)
	if err != nil || !strings.Contains(out, "using the txsvc dev") || !strings.Contains(out, "r-1") {
		t.Errorf("tail: got %s (%v), want the message, and what was used", out, err)
	}

	out, err = servicetest.Command(t, nil, "check-config", "--database", "--dir", dir, config)
	if err != nil || !strings.Contains(out, "using the txsvc dev") {
		t.Errorf("check-config: got %s (%v), want what was used", out, err)
	}

	out, err = servicetest.Command(t, nil, "route", "orders", "--key", "k", "--dir", dir, "--config",
		"../../../internal/config/dev.yaml")
	if err != nil || !strings.Contains(out, "the kinds of ../../../internal/config/dev.yaml instead of its own file "+config) {
		t.Errorf("route with another file: got %s (%v), want that it says so", out, err)
	}

	changed := strings.Replace(kinds, "java_hash", "hash", 1) +
		"  more: {topic: orders, timeout: 20s, local: {sql: select 1}}\n"
	write(changed)
	await.Success(t, servicetest.ReadyTimeout, func() error { // the changed file takes effect without a restart
		out, err = servicetest.Command(t, nil, "route", "orders", "--key", "k", "--dir", dir)
		if err != nil || !strings.Contains(out, "selector  hash") {
			return fmt.Errorf("route with a changed file: got %s (%w), want the new selector", out, err)
		}
		return nil
	})
	s.MustPost("/v1/transactions", `{"kind": "more", "shard_key": "k", "payload": {}}`, 201)

	write(changed + "  bad: {topc: orders}\n")
	out, err = servicetest.Command(t, nil, "route", "orders", "--key", "k", "--dir", dir)
	if err == nil || !strings.Contains(out, "has changed since txsvc dev read it") {
		t.Errorf("route with a file that cannot be used: got %s (%v), want that it refuses", out, err)
	}
}

// txsvc dev reports a mistake in the file of kinds before it starts the stack.
func TestDevReadsItsFileFirst(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "kinds.yaml")
	dir := filepath.Join(t.TempDir(), "new")
	text := `{topics: {t: {selector: {type: hash}}}, ` +
		`kinds: {k: {topic: t, ` +
		`local: {external: {check_url: "https://127.0.0.1/", secret: {env: TXSVC_TEST_NONE}}}}}}`
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	out, err := servicetest.Command(t, nil, "dev", "--dir", dir, "--config", config)
	if err == nil || !strings.Contains(out, "127.0.0.1 is not a public address") {
		t.Errorf("got %s (%v), want an error about the address", out, err)
	}

	out, err = servicetest.Command(t, nil, "dev", "--dir", dir, "--no-examples")
	if err == nil || !strings.Contains(out, "--no-examples needs your own kinds") {
		t.Errorf("got %s (%v), want an error about the missing file", out, err)
	}

	if _, err := os.Stat(dir); err == nil {
		t.Error("it has begun to start the stack")
	}
}
