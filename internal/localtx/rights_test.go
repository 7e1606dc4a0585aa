package localtx_test

import (
	"crypto/rand"
	"net/url"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

const partlyGranted = `CREATE ROLE SERVICE LOGIN PASSWORD 'secret';
	CREATE SCHEMA app; CREATE SCHEMA own; GRANT USAGE ON SCHEMA txsvc, app, own TO SERVICE;
	CREATE TABLE app.granted (id text, n bigint GENERATED ALWAYS AS IDENTITY);
	CREATE TABLE app.forgotten (id text);
	CREATE TABLE app.numbered (id text, n serial);
	CREATE TABLE app.shadowed (id text); CREATE TABLE own.shadowed (id text);
	GRANT INSERT, SELECT (id) ON app.granted, app.numbered, own.shadowed TO SERVICE;
	CREATE FUNCTION app.private(text) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
	REVOKE ALL ON FUNCTION app.private FROM PUBLIC;
	CREATE DOMAIN app.required AS text NOT NULL;
	ALTER ROLE SERVICE SET search_path = app`

// withServiceRole runs the statements with a new name in place of SERVICE, and
// returns the database as that role sees it.
func withServiceRole(t *testing.T, ddl string) (*pgtest.Env, *postgres.DB) {
	t.Helper()
	role := "service_" + strings.ToLower(rand.Text())
	e := pgtest.New(t, pgtest.WithTables(strings.ReplaceAll(ddl, "SERVICE", role)))

	service, err := url.Parse(e.URL)
	if err != nil {
		t.Fatal(err)
	}
	service.User = url.UserPassword(role, "secret")
	asService := pgtest.Env{T: t, URL: service.String()}

	return e, asService.NewReplicaStore().DB
}

// wantDenied checks the mistakes in a kind's SQL. A missing right is given by its
// object, as in "table orders".
func wantDenied(t *testing.T, db *postgres.DB, sql, want string) {
	t.Helper()
	mistakes, err := task.Prepare(t.Context(), db, pgtest.SQL(t, sql))

	var got string
	for _, m := range mistakes {
		got += strings.TrimPrefix(m.Message, "permission denied for ")
	}
	if err != nil || got != want {
		t.Errorf("%s: got %q (%v), want %q", sql, got, err, want)
	}
}

// The check of a kind finds each right that its statements lack, and runs none
// of them.
func TestPrepareFindsMissingRights(t *testing.T) {
	t.Parallel()
	e, db := withServiceRole(t, partlyGranted)

	for _, tc := range []struct{ sql, denied string }{
		{`INSERT INTO granted VALUES (@id) RETURNING id`, ""},
		{`INSERT INTO forgotten VALUES (@id)`, "table forgotten"},
		{`SELECT 1; SELECT FROM forgotten WHERE id = @payload->>'id'`, "table forgotten"},
		{`SET LOCAL work_mem = '8MB'; DELETE FROM granted`, "table granted"},
		{`INSERT INTO granted VALUES (@id) RETURNING n`, "table granted"},
		{`INSERT INTO granted VALUES (@id); SELECT id FROM granted FOR UPDATE`, "table granted"},
		{`INSERT INTO numbered VALUES (@id)`, "sequence numbered_n_seq"},
		{`INSERT INTO numbered VALUES (@id, 1)`, ""},
		{`SELECT private(@id)`, "function private"},
		{`SELECT 1 / 0, @id::required; TABLE forgotten`, "table forgotten"},
		{`SET LOCAL search_path = own; INSERT INTO shadowed VALUES (@id)`, ""},
	} {
		wantDenied(t, db, tc.sql, tc.denied)
	}

	e.Exec(`REVOKE SELECT ON pg_roles FROM PUBLIC`)
	mistakes, err := task.Prepare(t.Context(), db, pgtest.SQL(t, `INSERT INTO forgotten VALUES (@id)`))
	if err != nil || len(mistakes) != 1 {
		t.Errorf("with hidden roles: got %v (%v), want the missing right", mistakes, err)
	}

	if got := e.Count(`app.granted`); got != 0 {
		t.Errorf("the check has written %d rows", got)
	}
}

// withPolicy has a policy whose function fails until a statement has set the
// tenant. The table failure has the function's SQLSTATE.
const withPolicy = partlyGranted + `;
	CREATE TABLE app.failure AS SELECT '' AS state;
	CREATE FUNCTION app.tenant() RETURNS text LANGUAGE plpgsql STABLE SECURITY DEFINER AS $$ BEGIN
		IF coalesce(current_setting('app.tenant', true), '') = '' THEN
			RAISE 'no tenant' USING ERRCODE = (SELECT state FROM app.failure);
		END IF;
		RETURN current_setting('app.tenant');
	END $$;
	CREATE DOMAIN app.own_tenant AS text CHECK (VALUE = app.tenant());
	CREATE TABLE app.accounts (tenant text, n int); GRANT SELECT, UPDATE (n) ON app.accounts TO SERVICE;
	ALTER TABLE app.accounts ENABLE ROW LEVEL SECURITY;
	CREATE POLICY own ON app.accounts USING (tenant = app.tenant())`

// An error of a user's function is no mistake of the kind, and hides none.
func TestPrepareBesideAFailingFunction(t *testing.T) {
	t.Parallel()
	e, db := withServiceRole(t, withPolicy)

	for _, state := range []string{"42501", "42P01", "P0001", "40001", "57014", "55P03", "08006"} {
		e.Exec(`UPDATE app.failure SET state = $1`, state)

		for sql, denied := range map[string]string{
			`UPDATE accounts SET n = n + 1 RETURNING n`:          "",
			`SELECT '{a}'::own_tenant[]`:                         "",
			`WITH forgotten AS (TABLE accounts) TABLE forgotten`: "",
			`DELETE FROM accounts`:                               "table accounts",
			`SELECT FROM accounts, app.forgotten`:                "table forgotten",
			`INSERT INTO forgotten SELECT n FROM accounts`:       "table forgotten",
			`TABLE accounts; TABLE forgotten`:                    "table forgotten",
			`SELECT FROM accounts, missing`:                      `relation "missing" does not exist`,
			`SELECT '{'::jsonb FROM accounts`:                    "invalid input syntax for type json",
		} {
			wantDenied(t, db, `SELECT set_config('app.tenant', @tenant, true); `+sql, denied)
		}
	}
}

// A table that somebody has locked is no mistake of the kind.
func TestPrepareBesideALock(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithTables(`CREATE TABLE locked (id text)`))
	impatient := pgtest.Env{T: t, URL: e.URL + "&lock_timeout=1"}
	db := impatient.NewReplicaStore().DB

	e.Lock(`LOCK TABLE locked`)
	if mistakes, err := task.Prepare(t.Context(), db, pgtest.SQL(t, `TABLE locked`)); err == nil {
		t.Errorf("got the mistakes %v, want a check that fails", mistakes)
	}
}
