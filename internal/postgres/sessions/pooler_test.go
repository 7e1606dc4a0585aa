//go:build full || long

package sessions_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// tenants is a statement that fails if an earlier transaction has left the
// setting app.tenant in the session.
const tenants = `DO $$ BEGIN
	IF coalesce(current_setting('app.tenant', true), '') <> '' THEN RAISE 'met a tenant'; END IF;
END $$`

// The service detects PgBouncer in any configuration, and works with each pool
// mode that can work.
func TestPgBouncer(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		mode     string
		settings []string
	}{
		"transaction": {"transaction", nil},
		"transaction, ignoring settings": {
			"transaction",
			[]string{
				"ignore_startup_parameters = statement_timeout,idle_in_transaction_session_timeout,extra_float_digits",
			},
		},
		"session": {"session", nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kept, err := task.ParseSQL(`INSERT INTO notes (id, payload) VALUES (@id, @payload);
				SELECT id, current_setting('statement_timeout') AS timeout FROM notes WHERE id = @id`)
			if err != nil {
				t.Fatal(err)
			}

			throughPooler := func(database string) string {
				return pgtest.PgBouncer(t, database, tt.mode, tt.settings...) + "&pool_max_conns=8"
			}
			note := func(ctx context.Context, tx pgx.Tx, in task.Input) (any, error) {
				_, err := tx.Exec(ctx, `INSERT INTO public.notes (id) VALUES ($1)`, in.ID)
				return "noted", err
			}
			e := pgtest.New(t,
				pgtest.WithURL(throughPooler),
				pgtest.WithTables(`CREATE TABLE public.notes (id text PRIMARY KEY, payload jsonb)`),
				pgtest.WithProgram("sql", kept),
				pgtest.WithProgram("tenants",
					pgtest.Statements(tenants, `SELECT set_config('app.tenant', $1, false), pg_advisory_lock(4711)`,
						`CREATE TEMP TABLE left_behind (n int)`)),
				pgtest.WithProgram("handler", pgtest.Handler(note)),
				pgtest.WithProgram("snapshot", pgtest.Isolated(pgtest.Statements(`SELECT 1`), pgx.Serializable)))

			if err := e.Store.Check(t.Context()); err != nil {
				t.Fatalf("check: %v", err)
			}
			if err := migrations.Up(t.Context(), e.Pool.Config().ConnString(), migrations.Core); err == nil ||
				!strings.Contains(err.Error(), "the database is behind a connection pooler: migrate") {
				t.Errorf("migrating: got %v, want that a pooler is there", err)
			}

			var background []<-chan txn.Outcome
			for i := range 60 {
				kind := []string{"orders", "sql", "tenants", "handler"}[i%4]
				a := pgtest.Attempt(kind, fmt.Sprint(kind, i), pgtest.Order)
				a.Kind.Batch = i > 1 // sql1 shows its timeout, which is shorter in a batch
				background = append(background, e.RunInBackground(a))
			}
			for _, done := range background {
				pgtest.WantKind(t, pgtest.Wait(t, "outcome", done), txn.OutcomeCommitted)
			}
			if got, want := string(e.Find("sql1").Result), `{"id":"sql1","timeout":"1min"}`; got != want {
				t.Errorf("result: got %s, want %s", got, want)
			}

			if n := e.Count(`pg_locks WHERE locktype = 'advisory'
					AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`); n != 0 {
				t.Errorf("%d locks of sessions are left", n)
			}

			for i, want := range []bool{true, false} {
				a := pgtest.Attempt("orders", fmt.Sprint("ordered", i), pgtest.Order)
				a.Kind.Ordered = true
				a.Request.ShardKey = "shared"
				if got := e.Commit(a)[0].Head; got != want {
					t.Errorf("ordered request %d is the head of its key: got %t, want %t", i, got, want)
				}
			}

			a := pgtest.Attempt("snapshot", "snapshot", pgtest.Order)
			a.Kind.Ordered = true
			pgtest.WantFailed(t, e.Store.Run(t.Context(), a), txn.CodeDatabaseUnavailable,
				"need a direct connection to the database")
		})
	}
}

func TestPgBouncerOfStatements(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithoutResidueCheck(), pgtest.WithURL(func(database string) string {
		return pgtest.PgBouncer(t, database, "statement")
	}))

	const why = "the connection pooler gives each statement another session: " +
		"the service needs pool_mode = transaction (or session)"
	if err := e.Store.Check(t.Context()); err == nil || err.Error() != why {
		t.Errorf("check: got %v, want %s", err, why)
	}
	pgtest.WantFailed(t, e.Store.Run(t.Context(), pgtest.Attempt("orders", "tx-1", pgtest.Order)),
		txn.CodeDatabaseUnavailable, why)
}

func TestDefaultsBehindPgBouncer(t *testing.T) {
	t.Parallel()
	assertDefaults(t, func(database string) string { return pgtest.PgBouncer(t, database, "transaction") },
		"01.01.1970 08:00:00")
}

// Behind a pooler, too, a deferred trigger publishes for the request's tenant.
func TestDeferredTriggerBehindPgBouncer(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithoutResidueCheck(), pgtest.WithURL(func(database string) string {
		return pgtest.PgBouncer(t, database, "transaction")
	}),
		pgtest.WithProgram("note", pgtest.SQL(t, `INSERT INTO notes VALUES (@id)`)),
		pgtest.WithTables(`CREATE TABLE notes (id text);
			CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
				PERFORM txsvc.publish('t', 'k', 'x');
				RETURN NULL;
			END $$;
			CREATE CONSTRAINT TRIGGER tell AFTER INSERT ON notes
				INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION tell()`))
	if err := e.Store.Declare(t.Context(), []txn.DeclaredTopic{{Name: "t", Selector: "hash"}}); err != nil {
		t.Fatal(err)
	}

	a := pgtest.Attempt("note", "acme/1", `{}`)
	a.Request.Tenant = "acme"
	e.Commit(a)

	if got := e.Count(`txsvc.published WHERE tenant = 'acme'`); got != 1 {
		t.Errorf("got %d messages of the tenant, want 1", got)
	}
}
