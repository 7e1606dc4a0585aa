//go:build full || long

package sessions_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

const (
	poolerSetup = `SET search_path TO shop; SET lock_timeout = '7s'; SET app.region = 'eu'; SET app.zone = 'a'; ` +
		`SET ROLE pg_monitor`

	// Only a stored function names app.zone, and none names app.region.
	shopTables = `CREATE SCHEMA shop;
		CREATE TABLE shop.notes (id text CHECK (id NOT LIKE 'refused%'));
		CREATE TABLE public.notes (id text);
		CREATE FUNCTION shop.zone() RETURNS text LANGUAGE sql AS $$ SELECT current_setting('app.zone') $$;
		GRANT USAGE ON SCHEMA shop, txsvc TO pg_monitor;
		GRANT ALL ON ALL TABLES IN SCHEMA shop, public, txsvc TO pg_monitor;
		GRANT USAGE ON SCHEMA shop TO pg_signal_backend`

	// describeSession shows what the application finds in the pool's only session.
	describeSession = `SELECT concat_ws(' ', current_user, current_setting('search_path'),
		current_setting('lock_timeout'), current_setting('work_mem'),
		'region=' || current_setting('app.region'), 'zone=' || current_setting('app.zone'),
		'tenant=' || coalesce(current_setting('app.tenant', true), ''),
		'locks=' || (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()),
		to_regclass('pg_temp.left_behind'))`

	asSetUp       = "pg_monitor shop 7s 4MB region=eu zone=a tenant= locks=0"
	withoutRegion = "pg_monitor shop 7s 4MB region= zone=a tenant= locks=0"
)

// trigger returns a trigger on the notes that runs the statements.
func trigger(statements string) string {
	return `CREATE OR REPLACE FUNCTION shop.leave() RETURNS trigger LANGUAGE plpgsql
			AS $$ BEGIN ` + statements + ` RETURN NEW; END $$;
		CREATE OR REPLACE TRIGGER leave BEFORE INSERT ON shop.notes FOR EACH ROW EXECUTE FUNCTION shop.leave()`
}

// A request leaves a pooler's session as the pooler has set it up. It neither
// removes the pooler's settings, nor adds its own.
func TestPoolerKeepsItsSetup(t *testing.T) {
	t.Parallel()
	const (
		insert  = `INSERT INTO notes VALUES ($1)`
		changes = `PERFORM set_config('app.tenant', 'acme', false); SET lock_timeout = 1; SET work_mem = '9MB';
			SET "app"."zone" TO 'b'; SET SCHEMA 'public';`
	)
	plain := pgtest.SQL(t, `INSERT INTO notes VALUES (@id)`)

	for name, tt := range map[string]struct {
		program task.Program
		before  string // DDL before the service scans the database's code
		after   string // DDL after that scan
		noScan  bool
		want    string
	}{
		"plain insert":          {program: plain, want: asSetUp},
		"before the first scan": {program: plain, before: trigger(changes), noScan: true, want: asSetUp},
		"known trigger":         {program: plain, before: trigger(changes + `PERFORM pg_advisory_lock(4711);`), want: asSetUp},
		"new trigger":           {program: plain, after: trigger(changes), want: asSetUp},
		"replaced trigger":      {program: plain, before: trigger(``), after: trigger(changes), want: asSetUp},
		"role without rights":   {program: plain, after: trigger(`SET ROLE pg_signal_backend;`), want: asSetUp},

		// PostgreSQL cannot list custom settings, so a full reset loses those that no function names.
		"computed name": {
			program: plain, want: withoutRegion,
			before: trigger(`PERFORM set_config('app.ten' || 'ant', 'acme', false);`),
		},
		"dynamic SQL": {
			program: plain, want: withoutRegion,
			before: trigger(`EXECUTE 'SE' || 'T work_mem = 9000'; CREATE TEMP TABLE left_behind (n int);`),
		},
		"handler": {
			program: pgtest.Each(`SET app.tenant = 'acme'`, insert, `SET search_path = public`), want: withoutRegion,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var pooler string
			e := pgtest.New(t, pgtest.WithoutResidueCheck(), pgtest.WithTables(shopTables+`; `+tt.before),
				pgtest.WithProgram("note", tt.program),
				pgtest.WithURL(func(database string) string {
					pooler = pgtest.PgBouncerWithSetup(t, database, "transaction", poolerSetup, "default_pool_size = 1")
					return pooler
				}))

			if !tt.noScan {
				if err := e.Store.Residue.Refresh(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			e.Commit(pgtest.Attempt("note", "first", `{}`))
			if tt.after != "" {
				e.Exec(tt.after)
			}

			for i, want := range []txn.OutcomeKind{txn.OutcomeCommitted, txn.OutcomeRejected, txn.OutcomeCommitted} {
				a := pgtest.Attempt("note", fmt.Sprint("note-", i), `{}`)
				if want == txn.OutcomeRejected {
					a = pgtest.Attempt("note", "refused", `{}`)
				}
				a.Kind.Batch = i > 0

				pgtest.WantKind(t, e.Store.Run(t.Context(), a), want)
				if got := describe(t, pooler); got != tt.want {
					t.Errorf("after %s: got the session %q, want %q", a.Request.ID, got, tt.want)
				}
			}

			if got := e.Count(`shop.notes`); got != 3 {
				t.Errorf("got %d notes in the pooler's schema, want 3", got)
			}
		})
	}
}

// describe runs describeSession as the application.
func describe(t *testing.T, url string) (text string) {
	t.Helper()

	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	if err := conn.QueryRow(t.Context(), describeSession, pgx.QueryExecModeSimpleProtocol).Scan(&text); err != nil {
		t.Fatal(err)
	}

	return text
}
