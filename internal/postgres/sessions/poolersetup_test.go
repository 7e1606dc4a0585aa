//go:build full || long

package sessions_test

import (
	"context"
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

// manyFunctions creates 2,000 functions that no kind uses.
const manyFunctions = `DO $do$ BEGIN FOR n IN 1..2000 LOOP
	EXECUTE format('CREATE FUNCTION shop.f%s() RETURNS int LANGUAGE sql AS $$ SELECT 1 $$', n);
END LOOP; END $do$`

// scanEnd says how the service's search of the stored code ends.
type scanEnd int

const (
	scanSucceeds scanEnd = iota
	scanNotBegun
	scanInterrupted
	scanDenied // and is interrupted the next time
)

// scan searches the stored code, with the wanted end.
func scan(t *testing.T, e *pgtest.Env, end scanEnd) {
	t.Helper()

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()

	if end == scanSucceeds || end == scanDenied {
		err := e.Store.Residue.Refresh(t.Context())
		if (err != nil) != (end == scanDenied) {
			t.Fatalf("scanning: got the error %v, want one only for a hidden catalog", err)
		}
	}
	if end == scanInterrupted || end == scanDenied {
		if err := e.Store.Residue.Refresh(cancelled); err == nil {
			t.Fatal("got no error from an interrupted scan")
		}
	}
}

// trigger returns a trigger on the notes that runs the statements.
func trigger(statements string) string {
	return `CREATE OR REPLACE FUNCTION shop.leave() RETURNS trigger LANGUAGE plpgsql
			AS $$ BEGIN ` + statements + ` RETURN NEW; END $$;
		CREATE OR REPLACE TRIGGER leave BEFORE INSERT ON shop.notes FOR EACH ROW EXECUTE FUNCTION shop.leave()`
}

// A request leaves a pooler's session as the pooler has set it up. It neither
// removes the pooler's settings, nor adds its own. If the service did not know the
// request's code, that holds after the next scan.
func TestPoolerKeepsItsSetup(t *testing.T) {
	t.Parallel()
	const (
		insert  = `INSERT INTO notes VALUES ($1)`
		changes = `PERFORM set_config('app.tenant', 'acme', false); SET lock_timeout = 1; SET work_mem = '9MB';
			SET "app"."zone" TO 'b'; SET SCHEMA 'public';`
		lockAndTable = `PERFORM pg_advisory_lock(4711); CREATE TEMP TABLE IF NOT EXISTS left_behind (n int);`
	)
	plain := pgtest.SQL(t, `INSERT INTO notes VALUES (@id)`)
	serializable := plain
	serializable.Isolation = "serializable"

	for name, tt := range map[string]struct {
		program task.Program
		before  string // DDL before the service scans the database's code
		after   string // DDL after that scan
		scan    scanEnd
		isNew   bool // the first scan misses the code
		want    string
	}{
		"plain insert":  {program: plain, want: asSetUp},
		"known trigger": {program: plain, before: trigger(changes + `PERFORM pg_advisory_lock(4711);`), want: asSetUp},
		"serializable": {
			program: serializable, want: asSetUp,
			before: trigger(changes + `IF false THEN SET transaction_isolation = 'serializable'; END IF;`),
		},
		"role without rights": {program: plain, before: trigger(`SET ROLE pg_signal_backend;`), want: asSetUp},
		"local role": {
			program: pgtest.SQL(t, `SET LOCAL ROLE pg_signal_backend; INSERT INTO notes VALUES (@id)`), want: asSetUp,
			before: `GRANT INSERT ON shop.notes TO pg_signal_backend`,
		},
		"comment and lock": {
			program: pgtest.Statements(`/* first */ LOCK notes`, "-- then\n"+insert), want: asSetUp,
		},

		"before the first scan": {program: plain, before: trigger(changes), scan: scanNotBegun, isNew: true, want: asSetUp},
		"interrupted scan":      {program: plain, before: trigger(changes), scan: scanInterrupted, isNew: true, want: asSetUp},
		"new trigger":           {program: plain, after: trigger(changes + lockAndTable), isNew: true, want: withoutRegion},
		"replaced trigger":      {program: plain, before: trigger(``), after: trigger(changes), isNew: true, want: asSetUp},
		"one more setting": {
			program: plain, isNew: true, want: asSetUp,
			before: trigger(`SET work_mem = '9MB';`),
			after:  trigger(changes),
		},
		"old trigger, replaced": {
			program: plain, isNew: true, want: asSetUp,
			before: trigger(``) + `; ` + manyFunctions,
			after:  trigger(changes),
		},

		// PostgreSQL cannot list custom settings, so a full reset loses those that no function names.
		"computed name": {
			program: plain, want: withoutRegion,
			before: trigger(`PERFORM set_config('app.ten' || 'ant', 'acme', false);`),
		},
		"dynamic SQL": {
			program: plain, want: withoutRegion,
			before: trigger(`EXECUTE 'SE' || 'T work_mem = 9000'; CREATE TEMP TABLE left_behind (n int);`),
		},
		"serializable, dynamic SQL": {
			program: serializable, want: withoutRegion,
			before: trigger(`EXECUTE 'SE' || 'T work_mem = 9000';`),
		},
		"hidden policies": {
			program: plain, scan: scanDenied, want: withoutRegion,
			before: trigger(changes+lockAndTable) + `; REVOKE SELECT ON pg_catalog.pg_policy FROM PUBLIC`,
		},
		"hidden functions": {
			program: plain, scan: scanDenied, want: "pg_monitor shop 7s 4MB region= zone= tenant= locks=0",
			before: trigger(changes+lockAndTable) + `; REVOKE SELECT ON pg_catalog.pg_proc FROM PUBLIC`,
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

			scan(t, e, tt.scan)
			e.Commit(pgtest.Attempt("note", "first", `{}`))
			committed := 3
			if tt.after != "" {
				e.Exec(tt.after)
				e.Commit(pgtest.Attempt("note", "unnoticed", `{}`))
				committed++
			}
			if tt.isNew {
				scan(t, e, scanSucceeds)
				if got := queryPooler(t, pooler, describeSession); got != asSetUp {
					t.Errorf("after the next scan: got the session %q, want %q", got, asSetUp)
				}
			}
			first := queryPooler(t, pooler, `SELECT pg_backend_pid()::text`)

			for i, want := range []txn.OutcomeKind{txn.OutcomeCommitted, txn.OutcomeRejected, txn.OutcomeCommitted} {
				a := pgtest.Attempt("note", fmt.Sprint("note-", i), `{}`)
				if want == txn.OutcomeRejected {
					a = pgtest.Attempt("note", "refused", `{}`)
				}
				a.Kind.Batch = i > 0

				pgtest.WantKind(t, e.Store.Run(t.Context(), a), want)
				if got := queryPooler(t, pooler, describeSession); got != tt.want {
					t.Errorf("after %s: got the session %q, want %q", a.Request.ID, got, tt.want)
				}
			}

			// A failed reset makes the pooler replace its session, which looks as set up.
			if got := queryPooler(t, pooler, `SELECT pg_backend_pid()::text`); got != first {
				t.Errorf("got the session %s, want still %s", got, first)
			}
			if got := e.Count(`shop.notes`); got != committed {
				t.Errorf("got %d notes in the pooler's schema, want %d", got, committed)
			}
		})
	}
}

// queryPooler runs a query as the application.
func queryPooler(t *testing.T, url, query string) (text string) {
	t.Helper()

	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	if err := conn.QueryRow(t.Context(), query, pgx.QueryExecModeSimpleProtocol).Scan(&text); err != nil {
		t.Fatal(err)
	}

	return text
}
