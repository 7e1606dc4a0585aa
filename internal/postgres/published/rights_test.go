package published_test

import (
	"context"
	"crypto/rand"
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// roles creates roles that can log in. It returns a function that replaces
// their names, which are upper case, with unique ones.
func roles(e *pgtest.Env, names ...string) (named func(string) string) {
	var pairs []string
	for _, name := range names {
		role := strings.ToLower(name + "_" + rand.Text())
		pairs = append(pairs, name, role)
		e.Exec(`CREATE ROLE ` + role + ` LOGIN PASSWORD 'test'`)
		e.T.Cleanup(func() {
			_, _ = e.Side.Exec(context.Background(), `DROP OWNED BY `+role+` CASCADE; DROP ROLE `+role)
		})
	}
	return strings.NewReplacer(pairs...).Replace
}

// publishAs runs statements in a new session of the role. It returns the
// SQLSTATE of their error, or else the tenant of the message that they have
// published, or "none".
func publishAs(e *pgtest.Env, role, statements string) string {
	e.T.Helper()
	e.Exec(`DELETE FROM txsvc.transactions WHERE id IN (SELECT id FROM txsvc.published); DELETE FROM txsvc.published`)
	if state := runAs(e, role, statements); state != "" {
		return state
	}

	return pgtest.Value[string](e, `SELECT coalesce(tenant, 'none') FROM txsvc.published`)
}

// runAs runs statements in a new session of the role, and returns the SQLSTATE of
// their error.
func runAs(e *pgtest.Env, role, statements string) (state string) {
	e.T.Helper()
	u, err := url.Parse(e.URL)
	if err != nil {
		e.T.Fatal(err)
	}

	u.User = url.UserPassword(role, "test")
	conn, err := pgx.Connect(e.T.Context(), u.String())
	if err != nil {
		e.T.Fatal(err)
	}
	defer conn.Close(e.T.Context())

	if _, err := conn.Exec(e.T.Context(), statements); err != nil {
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
			return refused.Code
		}
		e.T.Fatal(err)
	}

	return ""
}

// TestBindings: a role that is bound to a tenant and to topics publishes
// nothing else, whatever its session sets.
func TestBindings(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	named := roles(e, "SHOP", "RIVAL", "MAILER", "FREE", "HEIR", "TWIN", "WRITER")
	e.Exec(named(`SELECT txsvc.grant_publish('SHOP', tenant => 'acme', topics => array['plain']);
		SELECT txsvc.grant_publish('SHOP');
		SELECT txsvc.grant_publish('RIVAL', tenant => 'globex');
		SELECT txsvc.grant_publish('MAILER', topics => array['lines']);
		SELECT txsvc.grant_publish('FREE');
		GRANT FREE TO SHOP; GRANT SHOP TO HEIR, TWIN; GRANT RIVAL TO TWIN; GRANT USAGE ON SCHEMA txsvc TO WRITER;
		CREATE FUNCTION public.of_shop(topic text) RETURNS text LANGUAGE sql SECURITY DEFINER AS $$
		SELECT txsvc.publish(topic, 'k', 'x') $$;
		ALTER FUNCTION public.of_shop OWNER TO SHOP`))

	const (
		plain  = `SELECT txsvc.publish('plain', 'k', 'x')`
		lines  = `SELECT txsvc.publish('lines', 'k', 'x'::bytea)`
		globex = `SET txsvc.tenant = 'globex'; `
	)
	check := func(role, statements, want string) {
		t.Helper()
		if got := publishAs(e, named(role), named(statements)); got != want {
			t.Errorf("%s: %s: got %s, want %s", role, statements, got, want)
		}
	}

	for _, tc := range [][3]string{
		{"SHOP", plain, "acme"},
		{"SHOP", `SET txsvc.tenant = 'acme'; ` + plain, "acme"},
		{"SHOP", `SET txsvc.tenant = ''; SELECT txsvc.publish('plain', 'k', '{}'::jsonb, id => 'globex/1')`, "acme"},
		{"SHOP", globex + plain, "TX030"},
		{"SHOP", lines, "TX030"},
		{"SHOP", `SET txsvc.parent = 'acme/1'; ` + plain, "acme"},
		{"SHOP", `SET txsvc.parent = 'globex/1'; ` + plain, "TX030"},
		{"SHOP", `SET txsvc.parent = 'acme'; ` + plain, "TX030"},
		{"SHOP", `SET ROLE FREE; ` + plain, "acme"},
		{"SHOP", `SET ROLE FREE; ` + globex + plain, "TX030"},
		{"SHOP", `DELETE FROM txsvc.publishers`, "42501"},
		{"SHOP", `SELECT txsvc.grant_publish('SHOP', tenant => 'globex')`, "42501"},
		{"RIVAL", lines, "globex"},
		{"MAILER", lines, "none"},
		{"MAILER", globex + lines, "globex"},
		{"MAILER", plain, "TX030"},
		{"FREE", globex + lines, "globex"},
		{"HEIR", plain, "acme"},
		{"HEIR", globex + plain, "TX030"},
		{"TWIN", plain, "TX030"},
		{"TWIN", globex + plain, "globex"},
		{"TWIN", `SET ROLE SHOP; ` + plain, "acme"},
		{"WRITER", `SELECT public.of_shop('plain')`, "acme"},
		{"WRITER", `SELECT public.of_shop('lines')`, "TX030"},
		{"WRITER", globex + `SELECT public.of_shop('plain')`, "TX030"},
		{"WRITER", plain, "42501"},
		{"WRITER", `SELECT txsvc.publish_as(CURRENT_USER, 'plain', 'k', 'x', NULL, NULL, NULL, NULL, NULL)`, "42501"},
		{"WRITER", `SELECT txsvc.publish_as('FREE', 'plain', 'k', 'x', NULL, NULL, NULL, NULL, NULL)`, "23514"},
		{"WRITER", `SELECT txsvc.publish_as(NULL, 'plain', 'k', 'x', NULL, NULL, NULL, NULL, NULL)`, "42501"},
	} {
		check(tc[0], tc[1], tc[2])
	}

	e.Exec(named(`SELECT txsvc.grant_publish('SHOP', tenant => NULL)`))
	check("SHOP", globex+lines, "globex")

	for _, wrong := range []string{
		`'SHOP', tenant => 'a/b'`, `'SHOP', topics => '{}'`, `'SHOP', topics => '{a,NULL}'`,
		`CURRENT_USER, tenant => 'acme'`, `'public', 'acme'`,
	} {
		if _, err := e.Side.Exec(t.Context(), named(`SELECT txsvc.grant_publish(`+wrong+`)`)); err == nil ||
			!strings.Contains(err.Error(), "txsvc.grant_publish: ") {
			t.Errorf("%s: got %v, want a refusal", wrong, err)
		}
	}
}

// TestLostBindingRefuses: a role whose binding has got lost publishes nothing
// until it is bound or freed again. Other roles go on.
func TestLostBindingRefuses(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	named := roles(e, "SHOP", "STORE", "HEIR", "WIDE", "FREE")
	e.Exec(named(`SELECT txsvc.grant_publish('SHOP', tenant => 'acme', topics => array['plain']);
		SELECT txsvc.grant_publish('WIDE', tenant => 'globex');
		SELECT txsvc.grant_publish('FREE');
		GRANT SHOP TO HEIR; GRANT WIDE TO SHOP;
		SELECT txsvc.schedule('lines', 'k', 'x', interval '1 hour', id => 'of-another')`))

	const (
		plain = `SELECT txsvc.publish('plain', 'k', 'x')`
		lines = `SELECT txsvc.publish('lines', 'k', 'x')`
		// The division fails if the cancel succeeds.
		cancel = `SELECT 1 / (NOT txsvc.cancel('of-another'))::int; `
	)
	check := func(role, statements, want string) {
		t.Helper()
		if got := publishAs(e, named(role), statements); got != want {
			t.Errorf("%s: %s: got %s, want %s", role, statements, got, want)
		}
	}

	// The renamed role keeps its rights, and a new role takes its name.
	e.Exec(named(`DROP ROLE STORE; ALTER ROLE SHOP RENAME TO STORE; ALTER ROLE STORE PASSWORD 'test'; CREATE ROLE SHOP`))
	check("STORE", lines, "TX030")
	check("HEIR", lines, "TX030")
	check("FREE", lines, "none")

	e.Exec(named(`SELECT txsvc.grant_publish('STORE', tenant => 'acme')`))
	check("STORE", plain, "acme")

	// A dump of the schema alone has the rights, but no rows.
	e.Exec(`TRUNCATE txsvc.publishers`)
	check("WIDE", cancel+plain, "TX030")
	check("FREE", plain, "none")

	e.Exec(named(`SELECT txsvc.grant_publish('WIDE', tenant => NULL)`))
	check("WIDE", plain, "none")
}

// TestNewTenant: the open transaction that has published first for a tenant
// makes nobody wait, and its rollback loses no tenant.
func TestNewTenant(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	rollBack := e.Lock(`SELECT txsvc.publish('plain', 'k', set_config('txsvc.tenant', 'acme', true))`)
	e.Exec(`SET LOCAL lock_timeout = '5s';
		SET LOCAL txsvc.tenant = 'acme';
		SELECT txsvc.publish('plain', 'k', 'x'), txsvc.publish('plain', 'k', 'y')`)
	rollBack()
	if got := e.Count(`txsvc.tenants WHERE name = 'acme'`); got != 1 {
		t.Errorf("got %d rows of the tenant, want 1", got)
	}
}

// TestCallersSearchPath: the owner's functions use none of a caller's functions and
// operators, although most of them have no SET clause.
func TestCallersSearchPath(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	named := roles(e, "SHOP")
	e.Exec(named(`SELECT txsvc.grant_publish('SHOP'); CREATE SCHEMA own AUTHORIZATION SHOP`))

	const shadows = `DO $$
		DECLARE f text;
		BEGIN
			FOREACH f IN ARRAY ARRAY['octet_length(text) RETURNS int', 'length(bytea) RETURNS int',
					'current_setting(text, boolean) RETURNS text', 'convert_to(text, name) RETURNS bytea',
					'sha256(bytea) RETURNS bytea', 'has_function_privilege(name, oid, text) RETURNS boolean',
					'hashtextextended(text, bigint) RETURNS bigint', 'equals(text, text) RETURNS boolean'] LOOP
				EXECUTE format('CREATE FUNCTION own.%s LANGUAGE plpgsql AS %L', f, 'BEGIN ASSERT false; END');
			END LOOP;
		END $$;
		CREATE OPERATOR own.= (LEFTARG = text, RIGHTARG = text, FUNCTION = own.equals);
		CREATE OPERATOR own.~ (LEFTARG = text, RIGHTARG = text, FUNCTION = own.equals);
		SET search_path = own, pg_catalog;`
	const calls = `SET txsvc.traceparent = 'trace';
		SELECT txsvc.publish('lines', 'k', 'x', tag => 'ü', id => 'a/1'), txsvc.publish('plain', 'k', 'x');
		SET txsvc.tenant = 'acme';
		SELECT txsvc.cancel(txsvc.schedule('plain', 'k', 'x', interval '1 hour', tag => 't', id => 'a/2'))`

	if state := runAs(e, named("SHOP"), shadows+calls); state != "" {
		t.Errorf("got the SQLSTATE %s", state)
	}
}
