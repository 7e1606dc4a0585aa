package localtx_test

import (
	"crypto/rand"
	"net/url"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/localtx/task"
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

// The check of a kind finds each right that its statements lack, and runs none
// of them.
func TestPrepareFindsMissingRights(t *testing.T) {
	t.Parallel()
	role := "service_" + strings.ToLower(rand.Text())
	e := pgtest.New(t, pgtest.WithTables(strings.ReplaceAll(partlyGranted, "SERVICE", role)))

	service, err := url.Parse(e.URL)
	if err != nil {
		t.Fatal(err)
	}
	service.User = url.UserPassword(role, "secret")
	asService := pgtest.Env{T: t, URL: service.String()}
	db := asService.NewReplicaStore().DB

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
		mistakes, err := task.Prepare(t.Context(), db, pgtest.SQL(t, tc.sql))

		var got string
		for _, m := range mistakes {
			got += strings.TrimPrefix(m.Message, "permission denied for ")
		}
		if err != nil || got != tc.denied {
			t.Errorf("%s: got %q (%v), want %q", tc.sql, got, err, tc.denied)
		}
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
