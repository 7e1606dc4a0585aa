//go:build full || long

package published_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// TestBulk: a transaction publishes for more keys than the server has locks.
// Publishers and ordered kinds of these keys wait for it, and get later sequence numbers.
// Other keys do not wait.
func TestBulk(t *testing.T) {
	t.Parallel()
	const keys = 50_000
	nothing := pgtest.Planner(func(task.Input) (task.Plan, error) { return task.Plan{}, nil })
	e := newEnv(t, pgtest.WithProgram("plain", nothing),
		pgtest.WithProgram("snapshot", pgtest.Isolated(nothing, pgx.RepeatableRead)))

	bulk, err := e.Side.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = bulk.Rollback(context.Background()) }()
	if _, err := bulk.Exec(t.Context(), `SET LOCAL statement_timeout = 0`); err != nil {
		t.Fatal(err)
	}
	inBulk := func(from, to int) {
		t.Helper()
		const sql = `SELECT count(txsvc.publish('lines', 'k' || n, 'bulk')) FROM generate_series($1::int, $2::int) n`
		if _, err := bulk.Exec(t.Context(), sql, from, to); err != nil {
			t.Fatal(err)
		}
	}

	inBulk(1, keys)
	if got := e.Count(`pg_locks WHERE pid = $1`, bulk.Conn().PgConn().PID()); got > 100 {
		t.Errorf("got %d locks, want at most 100", got)
	}
	e.Exec(`SET LOCAL lock_timeout = '5s';
		SELECT count(txsvc.publish('lines', 'other' || n, 'x')) FROM generate_series(1, 100) n`)

	published := make(chan error, 1)
	go func() {
		_, err := e.Side.Exec(t.Context(), `SELECT txsvc.publish('lines', 'k1000', 'later')`)
		published <- err
	}()
	var outcomes []<-chan txn.Outcome
	for i, kind := range []string{"plain", "snapshot"} {
		a := pgtest.Attempt(kind, kind, `{}`, pgtest.Patience)
		a.Kind.Ordered = true
		a.Kind.Topic = "lines"
		a.Request.ShardKey = fmt.Sprint("k", 1001+i)
		outcomes = append(outcomes, e.RunInBackground(a))
		e.AwaitWaiters(2 + i)
	}

	inBulk(1000, 1002) // these keys have waiters now
	last := pgtest.Value[int64](e, `SELECT last_value FROM txsvc.seq`)
	if err := bulk.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := pgtest.Wait(t, "the publisher", published); err != nil {
		t.Error(err)
	}
	for _, o := range outcomes {
		pgtest.WantKind(t, pgtest.Wait(t, "the kind", o), txn.OutcomeCommitted)
	}

	got := [...]int{
		e.Count(`txsvc.published WHERE seq > $1`, last),
		e.Count(`txsvc.transactions WHERE seq > $1`, last),
		e.Count(`txsvc.held_keys`),
	}
	if want := [...]int{1, 2, 0}; got != want {
		t.Errorf("later messages, later transactions, keys locked by rows: got %v, want %v", got, want)
	}
}

// TestBulksAtOnce: large and small transactions that take their keys in one
// order never deadlock, and hold each key alone. A counter without a lock of
// its own shows that, because it would get the same number twice.
func TestBulksAtOnce(t *testing.T) {
	t.Parallel()
	e := newEnv(t, pgtest.WithTables(`CREATE TABLE counted (key int, n int); CREATE INDEX ON counted (key);
		CREATE PROCEDURE count_keys(low int, high int) LANGUAGE plpgsql AS $$ BEGIN
			FOR k IN low .. high LOOP
				PERFORM txsvc.publish('lines', k::text, 'x'), txsvc.publish('lines', k::text, 'y');
				INSERT INTO counted SELECT k, count(*) FROM counted WHERE key = k;
			END LOOP;
		END $$`))

	var sessions errgroup.Group
	for _, width := range []int{0, 1, 100, 150} {
		sessions.Go(func() (err error) {
			for i := 0; i < 1500/(width+5) && err == nil; i++ {
				low := rand.IntN(200 - width)
				_, err = e.Side.Exec(t.Context(), `CALL count_keys($1, $2)`, low, low+width)
			}
			return err
		})
	}
	if err := sessions.Wait(); err != nil {
		t.Fatal(err)
	}

	if got := e.Count(`(SELECT FROM counted GROUP BY key, n HAVING count(*) > 1) AS twice`); got > 0 {
		t.Errorf("%d times, two transactions held the same key", got)
	}
}
