package sessions_test

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// The service notices connections that broke while they were idle before it
// sends anything through them. So the first transactions after a restart of the
// server are not "unknown". While the server is down, they fail, and the answer
// says that nothing was changed.
func TestServerRestarts(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{DatabaseOnly: true})
	e := pgtest.NewAt(t, stack.DatabaseURL())
	run := func(n int, id string) []txn.Outcome {
		var background []<-chan txn.Outcome
		for i := range n {
			a := pgtest.Attempt("orders", id+string(rune('a'+i)), pgtest.Order)
			background = append(background, e.RunInBackground(a))
		}
		outcomes := make([]txn.Outcome, n)
		for i, done := range background {
			outcomes[i] = pgtest.Wait(t, "outcome", done)
		}
		return outcomes
	}

	e.OpenConnections(2) // open two connections, because the batches below may open only one
	for _, o := range run(8, "before-") {
		pgtest.WantKind(t, o, txn.OutcomeCommitted)
	}
	if e.Pool.Stat().IdleConns() < 2 {
		t.Fatalf("got %d idle connections, want some to die", e.Pool.Stat().IdleConns())
	}

	if err := stack.Postgres().StopImmediate(t.Context()); err != nil {
		t.Fatal(err)
	}
	a := pgtest.Attempt("orders", "down", pgtest.Order)
	for range 3 {
		o := e.Store.Run(t.Context(), a)
		pgtest.WantFailed(t, o, txn.CodeDatabaseUnavailable, "did not answer; nothing was changed")
		if !errors.Is(o.Err, syscall.ECONNREFUSED) || errors.Is(o.Err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the refused connection, without a wait for a timeout", o.Err)
		}
	}

	if err := stack.Postgres().Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, o := range run(8, "after-") {
		pgtest.WantKind(t, o, txn.OutcomeCommitted)
	}
	pgtest.WantKind(t, e.Store.Run(t.Context(), a), txn.OutcomeCommitted)

	// Restart the server again, this time without using the connections while
	// it is down.
	if err := stack.Postgres().StopImmediate(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := stack.Postgres().Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, o := range run(8, "again-") {
		pgtest.WantKind(t, o, txn.OutcomeCommitted)
	}

	if n := e.Count("txsvc.transactions WHERE state = 'committed' AND NOT abandoned"); n != 25 {
		t.Errorf("got %d rows, want 25", n)
	}

	leadElsewhere(t, stack.DatabaseURL())
}

// leadElsewhere checks a failover: the database's address now leads to another
// server, while the old one still runs. The pool must close the old sessions as
// soon as the first new session begins.
func leadElsewhere(t *testing.T, other string) {
	t.Helper()
	first := stacktest.NewDatabase(t)
	old, err := url.Parse(first)
	if err != nil {
		t.Fatal(err)
	}
	moved, err := url.Parse(other)
	if err != nil {
		t.Fatal(err)
	}

	side := pgtest.NewPool(t, other)
	password, _ := old.User.Password()
	name := strings.TrimPrefix(old.Path, "/")
	for _, sql := range []string{
		`CREATE DATABASE ` + name,
		`ALTER ROLE ` + old.User.Username() + ` PASSWORD '` + password + `'`,
	} {
		if _, err := side.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}

	p := pgtest.NewProxy(t)
	pool := pgtest.NewPool(t, p.Through(first))
	acquire := func(n int) (started []string, release func()) {
		t.Helper()
		started = make([]string, n)
		conns := make([]*pgxpool.Conn, n)
		for i := range n {
			conns[i], err = pool.Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			row := conns[i].QueryRow(t.Context(), `SELECT pg_postmaster_start_time()::text`)
			if err := row.Scan(&started[i]); err != nil {
				t.Fatal(err)
			}
		}
		return started, func() {
			for _, c := range conns {
				c.Release()
			}
		}
	}

	before, release := acquire(3)
	release()

	p.Retarget(moved.Host)
	mixed, release := acquire(4)
	release()
	if mixed[0] != before[0] || mixed[3] == before[0] {
		t.Fatalf("got servers started at %q, want three sessions of %s and one of another", mixed, before[0])
	}

	after, release := acquire(4)
	release()
	if slices.Contains(after, before[0]) {
		t.Errorf("got servers started at %q, want none of %s", after, before[0])
	}
}
