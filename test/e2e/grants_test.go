package e2e

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestGrants installs the service as docs/deploy.md describes: one role owns the tables, and the service uses another role with
// the fewest possible rights. That role cannot change the tables themselves. The administrator of a managed server is no superuser.
func TestGrants(t *testing.T) {
	t.Parallel()
	for _, rights := range []string{"superuser", "createrole createdb"} {
		t.Run(rights, func(t *testing.T) {
			t.Parallel()
			testGrants(t, newRole(t, stacktest.NewDatabase(t), rights))
		})
	}
}

// newRole makes a new role with the attributes the owner of the database, and returns the URL with which the role connects.
func newRole(t *testing.T, database, attributes string) string {
	t.Helper()
	u, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}
	name := "role_" + strings.ReplaceAll(uuid.NewString(), "-", "")[:12]
	execIn(t, database, `create role `+name+` login password 'secret' `+attributes+`; alter database `+u.Path[1:]+` owner to `+name)
	u.User = url.UserPassword(name, "secret")
	return u.String()
}

// execIn runs statements in a session of their own.
func execIn(t *testing.T, database, statements string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), statements); err != nil {
		t.Fatalf("%s: %v", statements, err)
	}
}

func testGrants(t *testing.T, admin string) {
	name := strings.ReplaceAll(uuid.NewString(), "-", "")[:12]
	owner, service, publisher := "Owner-"+name, "service_"+name, "publisher_"+name
	db, err := pgx.Connect(t.Context(), admin)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close(t.Context()) })
	grants := func() {
		t.Helper()
		out, err := txsvc(t, []string{"TXSVC_DATABASE_URL=" + admin}, "migrate", "grants", "--apply", "--owner", owner, "--service", service,
			"--publisher", publisher, "--tables", "public")
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	exec := func(text string) {
		t.Helper()
		if _, err := db.Exec(t.Context(), text); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
	}
	as := func(role string) string {
		t.Helper()
		u, err := url.Parse(admin)
		if err != nil {
			t.Fatal(err)
		}
		exec(`alter role ` + pgx.Identifier{role}.Sanitize() + ` password 'secret'`)
		u.User = url.UserPassword(role, "secret")
		return u.String()
	}
	t.Cleanup(func() {
		for _, role := range []string{owner, service, publisher} {
			_, _ = db.Exec(t.Context(), `drop owned by `+pgx.Identifier{role}.Sanitize()+` cascade; drop role `+pgx.Identifier{role}.Sanitize())
		}
	})

	grants() // before there are tables
	if out, err := txsvc(t, []string{"TXSVC_DATABASE_URL=" + as(owner)}, "migrate", "up"); err != nil {
		t.Fatalf("migrating as the owner: %v\n%s", err, out)
	}
	exec(`create table public.orders (id text primary key, n int)`)
	grants() // again, for the new table
	e := newEnvOn(t, as(service), stacktest.Shared(t).Nameservers)
	e.config = e.writeConfig(`
kinds:
  order.create: {topic: ` + e.topic + `, local: {sql: "insert into orders values (@id, 1) returning id"}}
`)
	a := e.start().ready().mustPost("/v1/transactions", `{"kind": "order.create", "id": "o-1", "shard_key": "k", "payload": {}}`, http.StatusCreated)
	if a.Delivery != "delivered" {
		t.Errorf("got %s, want a delivered order", a.Raw)
	}
	const lacks = "lacks rights: UPDATE on transactions"
	if _, findings := e.examine(); has(findings, "problem", "database", "lacks") || !has(findings, "ok", "migrations", "") {
		t.Errorf("txsvc doctor: got %+v, want no missing right or migration", findings)
	}
	exec(`revoke update on txsvc.transactions from ` + service)
	if _, findings := e.examine(); !has(findings, "problem", "database", lacks) {
		t.Errorf("txsvc doctor without a right: got %+v, want %q", findings, lacks)
	}
	grants() // repairs the rights
	newKeyIn(t, []string{"TXSVC_DATABASE_URL=" + e.databaseURL}, "shop", "--database", "--scope", "submit")
	for _, denied := range []string{`drop table txsvc.transactions`, `create table txsvc.mine (id int)`, `alter table txsvc.audit add column x int`} {
		if _, err := e.db.Exec(t.Context(), denied); err == nil || !strings.Contains(err.Error(), "42501") {
			t.Errorf("%s as the service: got %v, want a refusal", denied, err)
		}
	}
	conn, err := pgx.Connect(t.Context(), as(publisher))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()
	if _, err := conn.Exec(t.Context(), `select id from txsvc.transactions`); err == nil || !strings.Contains(err.Error(), "42501") {
		t.Errorf("reading as the publisher: got %v, want a refusal", err)
	}
	var id string
	if err := conn.QueryRow(t.Context(), `select txsvc.publish($1, 'k', 'x')`, e.topic).Scan(&id); err != nil {
		t.Fatalf("publishing as the publisher: %v", err)
	}
	e.one(id)
}
