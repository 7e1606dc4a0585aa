package commands

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"uuid"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestGrants installs the service as docs/deploy.md describes: one role owns
// the tables, and the service uses another role with the fewest possible
// rights. That role cannot change the tables themselves. The administrator of a
// managed server is no superuser.
func TestGrants(t *testing.T) {
	t.Parallel()
	for _, rights := range []string{"superuser", "createrole createdb"} {
		t.Run(rights, func(t *testing.T) {
			t.Parallel()
			testGrants(t, e2e.NewRole(t, stacktest.NewDatabase(t), rights))
		})
	}
}

const begunRecord = `insert into txsvc.audit (request_id, remote, action, outcome) values ('', '', '', 'begun');`

// deniedToService are statements that the service's role, and so the SQL of
// kinds, must not be able to run.
var deniedToService = []string{
	`drop table txsvc.transactions`,
	`create table txsvc.mine (id int)`,
	`alter table txsvc.audit add column x int`,
	`insert into txsvc.api_keys (hash, name, scopes) values ('', '', '{operate}')`,
	`update txsvc.api_keys set scopes = '{operate}'`,
	`delete from txsvc.migrations_core`,
	`delete from txsvc.publishers`,
	`truncate txsvc.audit`,
	begunRecord + `delete from txsvc.audit`,
	begunRecord + `update txsvc.audit set principal = 'other'`,
	begunRecord + `update txsvc.audit set outcome = 'done'; update txsvc.audit set outcome = 'refused'`,
}

// TestPublishersOfOneDatabase: the publisher of one database cannot publish in
// another.
func TestPublishersOfOneDatabase(t *testing.T) {
	t.Parallel()
	live := servicetest.NewEnv(t)
	staging := stacktest.NewMigrated(t)

	role := "staging_" + live.Group[2:]
	out, err := servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + staging}, "migrate", "grants", "--apply",
		"--owner", "txsvc", "--service", "txsvc", "--publisher", role)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	const topic = `insert into txsvc.topics (name, ordered, selector) values ('t', false, 'hash')`
	e2e.ExecIn(t, staging, topic)
	live.Exec(topic)
	publish := `set role ` + role + `; select txsvc.publish('t', 'k', 'x')`
	e2e.ExecIn(t, staging, publish)
	e2e.WantDenied(t, live.DatabaseURL, publish)
}

func testGrants(t *testing.T, admin string) {
	name := strings.ReplaceAll(uuid.New().String(), "-", "")[:12]
	owner := "Owner-" + name
	service := "service_" + name
	publisher := "publisher_" + name

	db, err := pgx.Connect(t.Context(), admin)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close(t.Context()) })

	grants := func() {
		t.Helper()
		out, err := servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + admin}, "migrate", "grants", "--apply",
			"--owner", owner, "--service", service,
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
			_, _ = db.Exec(t.Context(), `drop owned by `+pgx.Identifier{role}.Sanitize()+` cascade; drop role `+
				pgx.Identifier{role}.Sanitize())
		}
	})

	grants() // before there are tables
	if out, err := servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + as(owner)}, "migrate", "up"); err != nil {
		t.Fatalf("migrating as the owner: %v\n%s", err, out)
	}
	for _, statement := range deniedToService {
		e2e.WantDenied(t, as(service), statement)
	}

	e2e.ExecIn(t, as(owner), `insert into txsvc.topics (name, ordered, selector) values ('early', true, 'hash')`)
	e2e.ExecIn(t, as(publisher), `begin; select txsvc.publish('early', 'k', 'x'); rollback`)

	exec(`create table public.orders (id text primary key, n int)`)
	grants() // again, for the new table

	e := servicetest.NewEnvOn(t, as(service), stacktest.Shared(t).Nameservers)
	e.Config = e.WriteConfig(`
kinds:
  order.create: {topic: ` + e.Topic + `, ordered: true, local: {sql: "insert into orders values (@id, 1) returning id"}}
`)

	a := e.Start().Ready().MustPost("/v1/transactions",
		`{"kind": "order.create", "id": "o-1", "shard_key": "k", "payload": {}}`, http.StatusCreated)
	if a.Delivery != "delivered" {
		t.Errorf("got %s, want a delivered order", a.Raw)
	}

	const lacks = "lacks rights: UPDATE on transactions"
	if _, findings := e2e.RunDoctor(e); e2e.HasFinding(findings, "problem", "database", "lacks") ||
		e2e.HasFinding(findings, "warning", "rights", service) || !e2e.HasFinding(findings, "ok", "migrations", "") {
		t.Errorf("txsvc doctor: got %+v, want no missing or surplus right, and no missing migration", findings)
	}

	exec(`grant insert on all tables in schema txsvc to ` + service +
		`; revoke update on txsvc.transactions from ` + service)
	if _, findings := e2e.RunDoctor(e); !e2e.HasFinding(findings, "problem", "database", lacks) ||
		!e2e.HasFinding(findings, "warning", "rights", "api_keys, migrations_core, publishers") {
		t.Errorf("txsvc doctor with wrong rights: got %+v, want %q and the surplus", findings, lacks)
	}

	grants() // repairs the rights
	servicetest.NewKeyIn(t, []string{"TXSVC_DATABASE_URL=" + as(owner)}, "shop", "--database", "--scope", "submit")
	out, err := servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + e.DatabaseURL}, "keys", "new", "--name", "root",
		"--database", "--scope", "operate")
	if err == nil || !strings.Contains(out, "connect as the owner") {
		t.Errorf("adding a key as the service: got %s (%v), want a refusal", out, err)
	}

	for _, statement := range deniedToService {
		e2e.WantDenied(t, e.DatabaseURL, statement)
	}
	e2e.ExecIn(t, e.DatabaseURL, begunRecord+`update txsvc.audit set outcome = 'done', status = 200 where outcome = 'begun';
		insert into txsvc.audit (at, request_id, remote, action, outcome)
		values (now() - interval '2160 hours', '', '', '', 'done');
		delete from txsvc.audit where at <= now() - interval '2160 hours'`)

	conn, err := pgx.Connect(t.Context(), as(publisher))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()
	if _, err := conn.Exec(t.Context(), `select id from txsvc.transactions`); err == nil ||
		!strings.Contains(err.Error(), "42501") {
		t.Errorf("reading as the publisher: got %v, want a refusal", err)
	}

	var id string
	if err := conn.QueryRow(t.Context(), `select txsvc.publish($1, 'k', 'x')`, e.Topic).Scan(&id); err != nil {
		t.Fatalf("publishing as the publisher: %v", err)
	}
	e.AwaitOneMessage(id)
}

// TestGrantsRefuseRolesOfAnotherDatabase: a second database on the same server
// gets a role of the first only with --share-roles.
func TestGrantsRefuseRolesOfAnotherDatabase(t *testing.T) {
	t.Parallel()
	production, staging := stacktest.NewDatabase(t), stacktest.NewDatabase(t)

	suffix := strings.ReplaceAll(uuid.New().String(), "-", "")[:12]
	grants := func(database, flags string) (string, error) {
		args := strings.Fields("migrate grants " + strings.ReplaceAll(flags, "#", suffix))
		return servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + database}, args...)
	}
	mustGrant := func(database, flags string) string {
		t.Helper()
		out, err := grants(database, flags)
		if err != nil {
			t.Fatalf("migrate grants %s: %v\n%s", flags, err, out)
		}
		return out
	}

	const roles = "--owner owner# --service service# --publisher shop#"
	mustGrant(production, "--apply "+roles)

	for role, flags := range map[string]string{
		"owner":   "--owner owner# --service other_service#",
		"service": "--owner other_owner# --service service#",
		"shop":    "--owner other_owner# --service other_service# --publisher shop#",
	} {
		want := "the role " + role + suffix + " serves the database"
		if out, err := grants(staging, "--apply "+flags); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: got %s (%v), want the refusal %q", flags, out, err, want)
		}
	}

	// The printed SQL refuses too, and leaves its transaction aborted.
	conn, err := pgx.Connect(t.Context(), staging)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	_, err = conn.Exec(t.Context(), mustGrant(staging, roles))
	if status := conn.PgConn().TxStatus(); err == nil || !strings.Contains(err.Error(), "--share-roles") || status != 'E' {
		t.Errorf("the printed SQL: got %v and the status %c, want a refusal and E", err, status)
	}
	e2e.ExecIn(t, staging, `do $$ begin assert to_regnamespace('txsvc') is null; end $$`)

	// Once the roles are shared, the command can be repeated without the flag.
	mustGrant(staging, "--apply --share-roles "+roles)
	mustGrant(staging, "--apply "+roles)
	mustGrant(production, "--apply "+roles)
}
