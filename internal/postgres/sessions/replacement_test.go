//go:build full || long

package sessions_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

const (
	poolSize  = 4 // of pgtest.PgBouncer
	setTenant = `PERFORM set_config('app.tenant', 'acme', false);`
)

// behindPooler returns a store whose kind "note" inserts through PgBouncer, and the
// pooler's URL.
func behindPooler(t *testing.T, ddl string) (e *pgtest.Env, pooler string) {
	t.Helper()

	e = pgtest.New(t, pgtest.WithTables(shopTables+`; `+ddl),
		pgtest.WithProgram("note", pgtest.SQL(t, `INSERT INTO notes VALUES (@id)`)),
		pgtest.WithURL(func(database string) string {
			pooler = pgtest.PgBouncerWithSetup(t, database, "transaction", poolerSetup)
			return pooler
		}))

	return e, pooler
}

// borrow begins a transaction of the application, and so keeps one session of the pooler.
func borrow(t *testing.T, pooler string) pgx.Tx {
	t.Helper()

	conn, err := pgx.Connect(t.Context(), pooler+"&default_query_exec_mode=simple_protocol")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })

	tx, err := conn.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return tx
}

func giveBack(t *testing.T, transactions ...pgx.Tx) {
	t.Helper()
	for _, tx := range transactions {
		if err := tx.Commit(t.Context()); err != nil {
			t.Errorf("the application's transaction has failed: %v", err)
		}
	}
}

// countChanged returns how many of the pooler's sessions are not as it has set them up.
func countChanged(t *testing.T, pooler string) (changed int) {
	t.Helper()

	for range poolSize {
		tx := borrow(t, pooler)
		defer giveBack(t, tx)

		var session string
		if err := tx.QueryRow(t.Context(), describeSession).Scan(&session); err != nil {
			t.Fatal(err)
		}
		if session != asSetUp {
			changed++
		}
	}

	return changed
}

// leaveTenantEverywhere creates a trigger that leaves a tenant, and runs it in each
// session of the pooler.
func leaveTenantEverywhere(t *testing.T, e *pgtest.Env, pooler string) {
	t.Helper()
	e.Exec(trigger(setTenant))

	var used []pgx.Tx
	for i := range poolSize {
		e.Commit(pgtest.Attempt("note", fmt.Sprint("unnoticed-", i), `{}`))
		used = append(used, borrow(t, pooler)) // the pooler lends the session that came back last
	}
	giveBack(t, used...)

	if got := countChanged(t, pooler); got != poolSize {
		t.Fatalf("got %d sessions with a tenant, want %d", got, poolSize)
	}
}

// New code leaves nothing for good in any session, and the application never loses a
// session that it uses.
func TestUnnoticedResidueIsRemoved(t *testing.T) {
	t.Parallel()
	e, pooler := behindPooler(t, ``)
	leaveTenantEverywhere(t, e, pooler)

	long := borrow(t, pooler)
	busy, stop := context.WithCancel(t.Context())
	var application sync.WaitGroup
	conn := borrow(t, pooler)
	giveBack(t, conn)
	application.Go(func() {
		for busy.Err() == nil {
			if _, err := conn.Conn().Exec(t.Context(), `SELECT pg_sleep(0.002)`); err != nil {
				t.Errorf("a statement of the application has failed: %v", err)
				return
			}
		}
	})

	for range 5 { // more than the passes after which a replacement gives up
		scan(t, e, scanSucceeds)
	}
	stop()
	application.Wait()
	giveBack(t, long)

	if got := countChanged(t, pooler); got != 1 {
		t.Errorf("got %d sessions with a tenant, want only that of the long transaction", got)
	}
	scan(t, e, scanSucceeds)
	if got := countChanged(t, pooler); got != 0 {
		t.Errorf("after the long transaction: got %d sessions with a tenant, want 0", got)
	}
}

// A process may end before it has noticed new code.
func TestUnnoticedResidueOfEndedProcess(t *testing.T) {
	t.Parallel()

	t.Run("stopped", func(t *testing.T) {
		t.Parallel()
		e, pooler := behindPooler(t, ``)
		leaveTenantEverywhere(t, e, pooler)

		stopped, stop := context.WithCancel(t.Context())
		stop()
		e.Store.Residue.Run(stopped)

		if got := countChanged(t, pooler); got != 0 {
			t.Errorf("got %d sessions with a tenant, want 0", got)
		}
	})

	t.Run("killed", func(t *testing.T) {
		t.Parallel()
		e, pooler := behindPooler(t, ``)
		leaveTenantEverywhere(t, e, pooler)

		e.NewReplicaStore(pgtest.WithURL(func(string) string { return pooler }),
			pgtest.WithProgram("note", pgtest.SQL(t, `INSERT INTO notes VALUES (@id)`)))

		if got := countChanged(t, pooler); got != 0 {
			t.Errorf("got %d sessions with a tenant, want 0", got)
		}
	})
}

// A process that could not read the stored code at its start runs no transaction behind
// a pooler until it has.
func TestPooledRequestsAwaitTheFirstScan(t *testing.T) {
	t.Parallel()
	e, pooler := behindPooler(t, trigger(setTenant))
	late := e.NewReplicaStore(pgtest.WithoutResidueCheck(), pgtest.WithURL(func(string) string { return pooler }),
		pgtest.WithProgram("note", pgtest.SQL(t, `INSERT INTO notes VALUES (@id)`)))

	down, cancel := context.WithCancel(t.Context())
	cancel()
	late.Residue.Start(down)

	if err := late.Check(t.Context()); err != nil { // it opens a connection
		t.Fatal(err)
	}
	pgtest.WantFailed(t, late.Run(t.Context(), pgtest.Attempt("note", "early", `{}`, time.Second)),
		txn.CodeDatabaseUnavailable, "the service has yet to read the database's functions")

	if err := late.Residue.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	pgtest.WantKind(t, late.Run(t.Context(), pgtest.Attempt("note", "late", `{}`)), txn.OutcomeCommitted)
	if got := countChanged(t, pooler); got != 0 {
		t.Errorf("got %d sessions with a tenant, want 0", got)
	}
}

// Behind a pooler, a plain kind adds only its timeout to the statements of a direct
// connection. Code that no kind reaches changes nothing, and costs no session.
func TestPlainKindBehindPooler(t *testing.T) {
	t.Parallel()
	e, pooler := behindPooler(t, manyFunctions)
	e.Commit(pgtest.Attempt("note", "first", `{}`))
	session := queryPooler(t, pooler, `SELECT pg_backend_pid()::text`)

	e.Exec(`CREATE OR REPLACE FUNCTION shop.f1() RETURNS int LANGUAGE plpgsql AS $$ BEGIN ` + setTenant + ` END $$`)
	e.Commit(pgtest.Attempt("note", "before the scan", `{}`))
	scan(t, e, scanSucceeds)
	e.Commit(pgtest.Attempt("note", "after the scan", `{}`))

	const query = `SELECT concat_ws(' ', pg_backend_pid(), current_setting('txsvc.saved_role', true))`
	if got := queryPooler(t, pooler, query); got != session {
		t.Errorf("got the session %q, want %q without saved settings", got, session)
	}
}

// A kind's first statement comes before the snapshot, so a lock on a table makes
// numbers distinct.
func TestLockPrecedesSnapshot(t *testing.T) {
	t.Parallel()
	const (
		lock     = `LOCK TABLE invoices IN EXCLUSIVE MODE`
		insert   = `INSERT INTO invoices SELECT coalesce(max(n), 0) + 1, $1 FROM invoices`
		requests = 12
	)
	sql := strings.Replace(lock+`; `+insert, "$1", "@id", 1)
	routes := map[string]func(t *testing.T, url string) string{
		"direct": func(_ *testing.T, url string) string { return url },
		"pooled": func(t *testing.T, url string) string {
			return pgtest.PgBouncerWithSetup(t, url, "transaction", `SET search_path = txsvc, "$user", PUBLIC`)
		},
	}

	for name, route := range routes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := pgtest.New(t,
				pgtest.WithURL(func(url string) string { return route(t, url) }),
				pgtest.WithTables(`CREATE TABLE public.invoices (n int, id text); `+
					pgtest.SetDefault(`default_transaction_isolation = 'repeatable read'`)),
				pgtest.WithProgram("sql", pgtest.SQL(t, sql)),
				pgtest.WithProgram("mode", pgtest.SQL(t, `SET LOCAL transaction_deferrable = on; `+sql)),
				pgtest.WithProgram("reset", pgtest.Statements(lock, insert, `SELECT set_config('a.b', '', false)`)),
				pgtest.WithProgram("handler", pgtest.Each(lock, insert)))
			if err := e.Store.Declare(t.Context(), []txn.DeclaredTopic{{Name: "o", Selector: "hash", Ordered: true}}); err != nil {
				t.Fatal(err)
			}

			for variant, change := range map[string]func(*txn.Attempt){
				"plain":  func(*txn.Attempt) {},
				"repeat": func(a *txn.Attempt) { a.MayRepeat = true },
				"batch":  func(a *txn.Attempt) { a.Kind.Batch = true },
				"tenant": func(a *txn.Attempt) { a.Request.KeyTopics = []string{"o"} },
				"further": func(a *txn.Attempt) {
					a.Request.Further = []txn.FurtherMessage{{Topic: "o", ShardKey: a.Request.ID, Body: []byte("x"), Ordered: true}}
				},
			} {
				for _, kind := range []string{"sql", "mode", "reset", "handler"} {
					e.Exec(`TRUNCATE public.invoices`)
					release := e.Lock(`LOCK TABLE public.invoices`)

					var outcomes []<-chan txn.Outcome
					for i := range requests {
						a := pgtest.Attempt(kind, fmt.Sprint(variant, kind, i), `{}`)
						change(a)
						outcomes = append(outcomes, e.RunInBackground(a))
					}
					e.AwaitWaiters(2)
					release()

					for _, outcome := range outcomes {
						pgtest.WantKind(t, pgtest.Wait(t, "outcome", outcome), txn.OutcomeCommitted)
					}
					if got := e.Count(`(SELECT DISTINCT n FROM public.invoices) AS numbers`); got != requests {
						t.Errorf("%s, %s: got %d distinct numbers, want %d", kind, variant, got, requests)
					}
				}
			}
		})
	}
}
