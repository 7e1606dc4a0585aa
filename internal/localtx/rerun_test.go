package localtx_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

const pair = `CREATE TABLE pair (name text PRIMARY KEY, n int NOT NULL); INSERT INTO pair VALUES ('a', 0), ('b', 0)`

// crosswise is a Handler that locks one row, waits until another handler has
// locked the second, and then wants that one, too: a deadlock.
func crosswise(first, second string, both *sync.WaitGroup, runs *runCounter) pgtest.Handler {
	return func(ctx context.Context, tx pgx.Tx, in task.Input) (any, error) {
		run := runs.next(in.ID)
		if _, err := tx.Exec(ctx, `UPDATE pair SET n = n + 1 WHERE name = $1`, first); err != nil {
			return nil, err
		}

		if run == 1 {
			both.Done()
			both.Wait()
		}

		_, err := tx.Exec(ctx, `UPDATE pair SET n = n + 1 WHERE name = $1`, second)
		return run, err
	}
}

type runCounter struct {
	mu   sync.Mutex
	runs map[string]int
}

func (c *runCounter) next(id string) int {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.runs == nil {
		c.runs = make(map[string]int)
	}
	c.runs[id]++
	return c.runs[id]
}

// The victim of a deadlock runs again, and keeps its half message. PostgreSQL
// looks for deadlocks only after a second, and later on a busy machine, so the
// kind's timeout must be longer.
func TestDeadlock(t *testing.T) {
	t.Parallel()

	var both sync.WaitGroup
	both.Add(2)
	var runs runCounter
	e := pgtest.New(t, pgtest.WithTables(pair), pgtest.WithProgram("ab", crosswise("a", "b", &both, &runs)),
		pgtest.WithProgram("ba", crosswise("b", "a", &both, &runs)))

	ab := pgtest.Attempt("ab", "tx-ab", `{}`, 10*time.Second)
	ba := pgtest.Attempt("ba", "tx-ba", `{}`, 10*time.Second)
	first := e.RunInBackground(ab)
	second := e.RunInBackground(ba)

	pgtest.WantKind(t, pgtest.Wait(t, "outcome of ab", first), txn.OutcomeCommitted)
	pgtest.WantKind(t, pgtest.Wait(t, "outcome of ba", second), txn.OutcomeCommitted)
	if n := runs.runs["tx-ab"] + runs.runs["tx-ba"]; n < 3 { // the victim may meet the other transaction again
		t.Errorf("got %d runs of the two, want 3 or more", n)
	}
	if n := e.Count(`pair WHERE n = 2`); n != 2 {
		t.Errorf("got %d rows with both changes, want 2", n)
	}
	if e.Find("tx-ab").MessageID != ab.Half.UniqKey || e.Find("tx-ba").MessageID != ba.Half.UniqKey {
		t.Error("the rows name other half messages")
	}
}

// Many SQL transactions lock two rows in opposite orders, so some deadlock by
// chance. All must commit in the end.
func TestDeadlocksInSQL(t *testing.T) {
	t.Parallel()

	lock := func(name string) task.Template {
		return task.Template{
			Text: `UPDATE pair SET n = n + 1 WHERE name = '` + name + `' AND pg_sleep(0.005) IS NOT NULL`,
		}
	}
	e := pgtest.New(t, pgtest.WithTables(pair),
		pgtest.WithProgram("ab", task.SQL{Statements: []task.Template{lock("a"), lock("b")}}),
		pgtest.WithProgram("ba", task.SQL{Statements: []task.Template{lock("b"), lock("a")}}))

	outcomes := make(chan txn.Outcome)
	for i := range 4 {
		go func() {
			outcomes <- e.Store.Run(context.Background(),
				pgtest.Attempt([]string{"ab", "ba"}[i%2], "tx-"+string(rune('a'+i)), `{}`))
		}()
	}

	for range 4 {
		pgtest.WantKind(t, pgtest.Wait(t, "outcome", outcomes), txn.OutcomeCommitted)
	}
	if n := e.Count(`pair WHERE n = 4`); n != 2 {
		t.Errorf("got %d rows with all changes, want 2", n)
	}
}

// Two transactions each read what the other writes, so they are only correct
// one after the other. The second has a serialization failure, runs again, and
// sees the first.
func TestSerializationFailure(t *testing.T) {
	t.Parallel()

	var both sync.WaitGroup
	both.Add(2)
	firstEnded := make(chan struct{})
	var runs runCounter
	onCall := pgtest.Handler(func(ctx context.Context, tx pgx.Tx, in task.Input) (any, error) {
		run := runs.next(in.ID)
		var others int
		if err := tx.QueryRow(ctx, `SELECT count(*) FROM notes`).Scan(&others); err != nil {
			return nil, err
		}

		if run == 1 {
			both.Done()
			both.Wait()
		}
		if in.ID == "tx-2" {
			<-firstEnded
		}

		if others > 0 {
			return nil, &txn.Rejection{Message: "somebody is on call already"}
		}
		_, err := tx.Exec(ctx, `INSERT INTO notes VALUES ($1)`, in.ID)
		return run, err
	})

	e := pgtest.New(t, pgtest.WithTables(notes),
		pgtest.WithProgram("on call", pgtest.Isolated(onCall, pgx.Serializable)))

	first := e.RunInBackground(pgtest.Attempt("on call", "tx-1", `{}`))
	second := e.RunInBackground(pgtest.Attempt("on call", "tx-2", `{}`))
	winner := pgtest.Wait(t, "first outcome", first)
	close(firstEnded)

	pgtest.WantKind(t, winner, txn.OutcomeCommitted)
	pgtest.WantKind(t, pgtest.Wait(t, "second outcome", second), txn.OutcomeRejected)
	if n := runs.runs["tx-1"] + runs.runs["tx-2"]; n != 3 {
		t.Errorf("got %d runs of the two, want 3", n)
	}
}

func TestSQLIsolation(t *testing.T) {
	t.Parallel()

	e := pgtest.New(t, pgtest.WithTables(notes), pgtest.WithProgram("sql", task.SQL{
		Isolation: string(pgx.RepeatableRead),
		Statements: []task.Template{
			{
				Text: `INSERT INTO notes VALUES (($1::text), current_setting('transaction_isolation'))`,
				Args: []string{"id"},
			},
		},
	}))

	pgtest.WantKind(t, e.Store.Run(t.Context(), pgtest.Attempt("sql", "tx-1", `{}`)), txn.OutcomeCommitted)
	if got := pgtest.Value[string](e, `SELECT key FROM notes`); got != "repeatable read" {
		t.Errorf("isolation level: got %s", got)
	}
}

func TestNeverSerializable(t *testing.T) {
	t.Parallel()

	var runs runCounter
	e := pgtest.New(t, pgtest.WithProgram("never",
		pgtest.Handler(func(ctx context.Context, tx pgx.Tx, in task.Input) (any, error) {
			runs.next(in.ID)
			_, err := tx.Exec(ctx, `DO $$ BEGIN RAISE SQLSTATE '40001'; END $$`)
			return nil, err
		})))

	pgtest.WantFailed(t, e.Store.Run(t.Context(), pgtest.Attempt("never", "tx-1", `{}`)), txn.CodeDatabaseUnavailable,
		"kept failing")
	if runs.runs["tx-1"] != 6 {
		t.Errorf("got %d runs, want 6", runs.runs["tx-1"])
	}
	if n := e.Count("txsvc.transactions"); n != 0 {
		t.Errorf("got %d rows, want none", n)
	}
}

// A schema change makes prepared statements invalid. The next transaction
// prepares them again.
func TestSchemaChange(t *testing.T) {
	t.Parallel()

	e := pgtest.New(t, pgtest.WithTables(notes),
		pgtest.WithProgram("reads", pgtest.Handler(func(ctx context.Context, tx pgx.Tx, _ task.Input) (any, error) {
			rows, err := tx.Query(ctx, `SELECT * FROM notes`)
			if err != nil {
				return nil, err
			}
			rows.Close()
			return len(rows.FieldDescriptions()), rows.Err()
		})))

	o := e.Store.Run(t.Context(), pgtest.Attempt("reads", "tx-1", `{}`))
	pgtest.WantKind(t, o, txn.OutcomeCommitted)
	sameJSON(t, "columns before", o.Transaction.Result, "5")

	e.Exec(`ALTER TABLE notes ADD COLUMN more int`)
	o = e.Store.Run(t.Context(), pgtest.Attempt("reads", "tx-2", `{}`))
	pgtest.WantKind(t, o, txn.OutcomeCommitted)
	sameJSON(t, "columns after", o.Transaction.Result, "6")
}

// A session remembers the column types that a PL/pgSQL function has used. When
// a column gets another type, the request runs in a new session.
func TestColumnChangesType(t *testing.T) {
	t.Parallel()

	order := statements(t, sqlstate.Rules{}, `INSERT INTO ord VALUES (@id, 1, 'good') RETURNING n`)
	order.LockTimeout = pgtest.Patience // rules out batches, so that each request uses its own session
	e := pgtest.New(t, pgtest.WithTables(`CREATE TYPE mood AS ENUM ('good'); CREATE TABLE ord (id text, n int, m mood);
		CREATE FUNCTION next() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.n := NEW.n + 1; IF NEW.m = 'good' THEN RETURN NEW; END IF; RETURN NULL; END $$;
		CREATE TRIGGER next BEFORE INSERT ON ord FOR EACH ROW EXECUTE FUNCTION next()`),
		pgtest.WithProgram("order", order))

	const sessions = 12 // more stale sessions than one request could use up by running again
	for change, ddl := range []string{
		``,
		`ALTER TABLE ord ALTER n TYPE bigint`,
		`CREATE TYPE mood2 AS ENUM ('good', 'bad'); ALTER TABLE ord ALTER m TYPE mood2 USING m::text::mood2; DROP TYPE mood`,
	} {
		if ddl != "" {
			e.Exec(ddl)
		}

		outcomes := make([]<-chan txn.Outcome, sessions)
		e.OpenConnections(sessions)
		release := e.Lock(`LOCK TABLE ord IN EXCLUSIVE MODE`)
		for i := range outcomes {
			outcomes[i] = e.RunInBackground(pgtest.Attempt("order", fmt.Sprintf("tx-%d-%d", change, i), `{}`))
		}
		e.AwaitWaiters(sessions)
		release()

		for _, outcome := range outcomes {
			o := pgtest.Wait(t, "outcome", outcome)
			pgtest.WantKind(t, o, txn.OutcomeCommitted)
			sameJSON(t, "the result", o.Transaction.Result, `{"n":2}`)
		}
	}
}
