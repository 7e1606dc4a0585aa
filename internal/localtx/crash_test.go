//go:build full || long

package localtx_test

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// crashing is an environment with its own PostgreSQL, whose WAL writer is
// stopped. A crash therefore loses the last commits that did not wait for the
// disk.
type crashing struct {
	*pgtest.Env
	server *devstack.Process
	open   func() // lets the transactions continue that wait at their COMMIT
}

// waitsForGate allows transactions to wait some seconds for the gate, even in a
// batch.
func waitsForGate(timing txn.Timing) pgtest.Option {
	timing.BatchTimeout = pgtest.Patience
	timing.HangGrace = pgtest.Patience
	return pgtest.WithTiming(timing)
}

// attempt returns an attempt whose timeout is long enough to wait for the gate.
func attempt(kind, id string) *txn.Attempt {
	return pgtest.Attempt(kind, id, pgtest.Order, pgtest.Patience)
}

func newCrashing(t *testing.T, timing txn.Timing) *crashing {
	t.Helper()
	s := stacktest.Private(t, devstack.Options{DatabaseOnly: true})
	c := &crashing{
		Env: pgtest.NewAt(t, s.DatabaseURL(), waitsForGate(timing), pgtest.WithTables(pgtest.LateGate),
			pgtest.WithPrograms(late)),
		server: s.Postgres(),
	}

	c.CommitOrders("warm")
	c.stopWriter()
	return c
}

// afresh returns an environment for a subtest, with empty tables and a new
// store on the same server.
func (c *crashing) afresh(t *testing.T, timing txn.Timing) *crashing {
	t.Helper()
	next := &crashing{Env: &pgtest.Env{T: t, URL: c.URL, Side: pgtest.NewPool(t, c.URL)}, server: c.server}
	next.Exec(`TRUNCATE txsvc.transactions, orders, late CASCADE`)
	next.Store = next.NewReplicaStore(waitsForGate(timing), pgtest.WithPrograms(late))
	next.Pool = next.Store.Pool().Pool

	next.CommitOrders("warm")
	next.stopWriter()
	return next
}

// stopWriter suspends PostgreSQL's WAL writer, which flushes the log in the
// background. The writer is never resumed; it dies with the server.
func (c *crashing) stopWriter() {
	c.T.Helper()
	// The writer may start after the first session, and must not be stopped
	// while it holds the lock of the log.
	await.True(c.T, pgtest.Patience, "an idle writer of the log", func() bool {
		return c.Count(`pg_stat_activity WHERE backend_type = 'walwriter' AND wait_event_type = 'Activity'`) == 1
	})

	pid := pgtest.Value[int](c.Env, `SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'`)
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		c.T.Fatal(err)
	}
}

// between runs two local transactions in a batch. It returns when the first one
// is visible and the second one waits at its COMMIT.
func (c *crashing) between(first, second *txn.Attempt) (outcomes <-chan []txn.Outcome) {
	c.T.Helper()
	c.open = c.Lock(`SELECT FROM gate FOR UPDATE`)
	done := make(chan []txn.Outcome, 1)
	go func() { done <- together(c.T, c.Env, first, second) }()

	c.AwaitWaiters(1)
	if c.Count(`txsvc.transactions WHERE id = $1`, first.Request.ID) != 1 {
		c.T.Fatal("the first of the batch is not seen")
	}
	return done
}

// restart kills the server, and returns when the server is back.
func (c *crashing) restart() {
	c.T.Helper()
	c.server.Kill()
	if err := c.server.Start(c.T.Context()); err != nil {
		c.T.Fatal(err)
	}

	// Each pool remembers for a moment that the server has refused a login.
	await.Success(c.T, pgtest.Patience, func() error {
		return errors.Join(c.Side.Ping(c.T.Context()), c.Pool.Ping(c.T.Context()))
	})
}

func (c *crashing) has(a *txn.Attempt) bool {
	c.T.Helper()
	return c.Count(`txsvc.transactions WHERE uniq_key = $1 AND state = 'committed'`, a.Half.UniqKey) == 1 &&
		(a.Kind.Name != "orders" || c.Count(`orders WHERE id = $1`, a.Request.ID) == 1)
}

// The server dies between two COMMITs of a batch. The first transaction is
// lost, so no client may have been told that it is committed.
func TestServerDiesInABatch(t *testing.T) {
	t.Parallel()

	c := newCrashing(t, patient.Timing())
	first := attempt("orders", "first")
	second := attempt("late", "second")

	outcomes := c.between(first, second)
	c.restart()
	if c.has(first) {
		t.Fatal("nothing was lost: the test shows nothing")
	}

	for i, o := range pgtest.Wait(t, "outcomes", outcomes) {
		if o.Kind != txn.OutcomeUnknown && o.Kind != txn.OutcomeFailed {
			t.Errorf("%d: got %s", i, pgtest.OutcomeNames[o.Kind])
		}
	}

	for _, a := range []*txn.Attempt{first, second} {
		resolution, _ := c.Decide(a)
		pgtest.WantResolution(t, resolution, txn.ResolutionRollback)
		pgtest.WantKind(t, c.Store.Run(t.Context(), pgtest.SameRequest(a)), txn.OutcomeCommitted)
	}
}

// Another process reads a row of a batch before the last COMMIT. It may call
// the row committed only when the row is durable.
func TestWhatOthersReadLasts(t *testing.T) {
	t.Parallel()

	server := newCrashing(t, pgtest.Quick) // short leases, so that the row can be claimed
	for name, read := range map[string]func(s *pgtest.Store, a *txn.Attempt) (committed bool, err error){
		"GET": func(s *pgtest.Store, a *txn.Attempt) (bool, error) {
			found, err := s.Find(context.Background(), a.Request.ID)
			return err == nil && found.State == txn.StateCommitted, err
		},
		"list": func(s *pgtest.Store, _ *txn.Attempt) (bool, error) {
			page, err := s.List(context.Background(), txn.Filter{}, 1, nil)
			return err == nil && page.Items[0].State == txn.StateCommitted, err
		},
		"the same request": func(s *pgtest.Store, a *txn.Attempt) (bool, error) {
			o := s.Run(context.Background(), pgtest.SameRequest(a))
			return o.Kind == txn.OutcomeTaken && o.Transaction.State == txn.StateCommitted, o.Err
		},
		"check-back": func(s *pgtest.Store, a *txn.Attempt) (bool, error) {
			resolution, _, err := s.Decide(context.Background(), a.Message, a.Half)
			return resolution == txn.ResolutionCommit, err
		},
		"claim": func(s *pgtest.Store, a *txn.Attempt) (bool, error) {
			_, ok, err := s.ClaimOne(context.Background(), a.Request.ID, a.Half.UniqKey)
			return ok, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := server.afresh(t, pgtest.Quick)
			first := attempt("orders", "first")
			second := attempt("late", "second")
			outcomes := c.between(first, second)
			await.True(t, pgtest.Patience, "the end of its lease", func() bool {
				return c.Count(`txsvc.transactions WHERE id = 'first' AND lease_until < clock_timestamp()`) == 1
			})

			if committed, err := read(c.NewReplicaStore(pgtest.WithTiming(pgtest.Quick)), first); !committed || err != nil {
				t.Errorf("it is not called committed: %v", err)
			}

			c.restart()
			if !c.has(first) {
				t.Error("it was called committed, and is lost")
			}
			pgtest.Wait(t, "outcomes", outcomes)
		})
	}
}

// TestAnsweredBatchesLast: a crash loses no answered transaction, with any
// setting of synchronous_commit, and even if the last transaction of the batch
// fails.
func TestAnsweredBatchesLast(t *testing.T) {
	t.Parallel()
	c := newCrashing(t, patient.Timing())

	for _, setting := range []string{"on", "off", "local", "remote_apply"} {
		for _, last := range []string{"late", "refused"} {
			c.Exec(fmt.Sprintf(`DO $$ BEGIN EXECUTE format('ALTER DATABASE %%I SET synchronous_commit = %s', current_database()); END $$`, setting))
			store := c.NewReplicaStore(pgtest.WithPrograms(late))
			e := *c.Env
			e.Store = store

			first := attempt("orders", setting+last)
			second := attempt(last, setting+last+"2")
			outcomes := together(t, &e, first, second)
			c.restart()

			pgtest.WantKind(t, outcomes[0], txn.OutcomeCommitted)
			if !c.has(first) || c.has(second) != (last == "late") {
				t.Errorf("%s, %s: the first is there: %t, the second: %t", setting, last, c.has(first), c.has(second))
			}
			c.stopWriter()
		}
	}
}

// The last transaction of a batch is refused at its COMMIT, and the connection
// breaks before or after the extra write of batch.replaceLastCommit. Both requests must
// still get their true outcomes.
func TestConnectionDiesAfterABatch(t *testing.T) {
	t.Parallel()
	for name, act := range map[string]pgtest.Action{"before the write": pgtest.CutBefore, "after it": pgtest.CutAfter} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			p := pgtest.NewProxy(t)
			e := newBatching(t, waitsForGate(patient.Timing()), pgtest.WithURL(p.Through),
				pgtest.WithTables(tables+`; `+pgtest.LateGate), pgtest.WithPrograms(late))
			e.CommitOrders("warm")
			e.OpenConnections(2)

			p.Plan(act)
			open := e.Lock(`SELECT FROM gate FOR UPDATE`)
			done := make(chan []txn.Outcome, 1)
			go func() {
				done <- together(t, e, attempt("orders", "first"), attempt("refused", "second"))
			}()
			e.AwaitWaiters(1)

			p.Strike()
			open()
			outcomes := pgtest.Wait(t, "outcomes", done)
			pgtest.Wait(t, "cut", p.Struck())

			pgtest.WantKind(t, outcomes[0], txn.OutcomeCommitted)
			pgtest.WantKind(t, outcomes[1], txn.OutcomeRejected)
			if n := e.Count(`orders WHERE id = 'first'`); n != 1 {
				t.Errorf("got %d orders, want 1", n)
			}
		})
	}
}
