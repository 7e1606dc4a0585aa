package published_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres/scheduled"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// createClock adds a function that hides PostgreSQL's clock_timestamp from the
// sessions that have the schema public first in their search path.
const createClock = `CREATE TABLE public.clock AS SELECT interval '0' AS ahead;
	CREATE FUNCTION public.clock_timestamp() RETURNS timestamptz LANGUAGE sql
		AS 'SELECT pg_catalog.clock_timestamp() + ahead FROM public.clock'`

// newClockEnv returns a database with dead rows, whose clock setClock can change
// for the store. The test's own statements keep the real time.
func newClockEnv(t *testing.T) *pgtest.Env {
	t.Helper()
	e := newEnv(t, pgtest.WithTables(createClock),
		pgtest.WithURL(func(url string) string { return url + "&search_path=public,pg_catalog" }))

	leaveDeadRows(e)
	return e
}

func setClock(e *pgtest.Env, ahead time.Duration) {
	e.T.Helper()
	e.Exec(`UPDATE public.clock SET ahead = $1`, ahead)
}

// leaveDeadRows opens a snapshot that keeps just enough dead rows for floors in
// txsvc.transactions.
func leaveDeadRows(e *pgtest.Env) {
	e.T.Helper()
	e.Lock(`SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT`)

	e.Exec(insertRows, "dead", "k", 300, time.Hour)
	e.Exec(`DELETE FROM txsvc.transactions`)
	e.Statistic(`SELECT 0`) // the server counts the dead rows
}

// addRows adds the row "low-1" to the key "k", and an unordered row.
func addRows(e *pgtest.Env, age time.Duration) {
	e.T.Helper()
	e.Exec(insertRows, "low", "k", 1, age)
	e.Exec(insertRows, "unordered", "", 1, age)
}

func wantOutboxClaim(e *pgtest.Env) {
	e.T.Helper()
	if got, err := e.Store.ClaimOutbox(e.T.Context(), "broker-a", "lines", 10); err != nil || len(got) != 1 {
		e.T.Errorf("got %d claims of unordered rows, %v, want 1", len(got), err)
	}
}

// TestFloorsFollowTheClock: rows are found and keep their order, although they
// have got a time that the floors could have passed.
func TestFloorsFollowTheClock(t *testing.T) {
	t.Parallel()

	cases := map[string]func(*pgtest.Env){
		"the clock is set back": func(e *pgtest.Env) {
			setClock(e, 50*time.Second)
			raiseRows(e)
			setClock(e, 0)
			addRows(e, 0)
			setClock(e, 25*time.Second) // time passes until the floors are raised again
		},
		// Neither the raiser nor the trigger count_revival notices so little.
		"the clock and the rows are set back a little": func(e *pgtest.Env) {
			setClock(e, 900*time.Millisecond)
			addRows(e, -time.Hour)
			raiseRows(e)
			e.Exec(`UPDATE public.clock SET ahead = '0';
				UPDATE txsvc.transactions SET lease_until = clock_timestamp() - interval '2.8 seconds'`)
			setClock(e, 10*time.Second)
		},
		"time passes while too many keys wait": func(e *pgtest.Env) {
			raiseRows(e)
			e.Exec(insertRows, "backlog", "a#", 1100, time.Duration(0))
			addRows(e, 0)
			setClock(e, 30*time.Second)
			raise(e)

			e.Exec(`DELETE FROM txsvc.transactions WHERE id LIKE 'backlog-%'`)
			await.True(e.T, pgtest.Patience, "the keys have floors again", func() bool {
				raise(e)
				return e.Store.Floors().Rows.HasFewKeys
			})
		},
		"old rows are inserted by hand": func(e *pgtest.Env) {
			raiseRows(e)
			addRows(e, time.Hour)
			setClock(e, 10*time.Minute)
		},
	}

	runAtOnce(t, cases, func(t *testing.T, addEarlyRows func(*pgtest.Env)) {
		e := newClockEnv(t)

		addEarlyRows(e)
		raise(e)

		wantOutboxClaim(e)
		wantLowRowAhead(e)
	})
}

// insertPrepared adds the prepared transaction $1 of the kind "external". It has
// been due for the time $2.
const insertPrepared = `WITH written AS (
		INSERT INTO txsvc.transactions (id, kind, state, delivery, topic, broker, shard_key, tag, queue_id, selector, reason,
			uniq_key, commit_log_offset, queue_offset, created_at, expires_at)
		VALUES ($1, 'external', 'prepared', 'none', 'lines', 'broker-a', 'k', '', 0, '', '', $1, 0, 0,
			now(), now() + interval '1 day')
		RETURNING id, kind, expires_at)
	INSERT INTO txsvc.prepared (id, kind, expires_at, due_at) SELECT *, now() - $2::interval FROM written`

func wantPreparedClaims(e *pgtest.Env, want int) {
	e.T.Helper()
	if got, err := e.Store.ClaimPrepared(e.T.Context(), "external", 10); err != nil || len(got) != want {
		e.T.Errorf("got %d claims of prepared transactions, %v, want %d", len(got), err, want)
	}
}

// TestFloorsWaitForSlowWriters: a transaction gives a row a time, and commits long
// afterwards. It takes no sequence number.
func TestFloorsWaitForSlowWriters(t *testing.T) {
	t.Parallel()
	e := newClockEnv(t)
	e.Exec(insertPrepared, "prepared", -time.Hour)
	wantPreparedClaims(e, 0)

	commitSlowly := func(sql string, args ...any) {
		setClock(e, 0)
		raiseRows(e)

		err := pgx.BeginFunc(t.Context(), e.Side, func(tx pgx.Tx) error {
			_, err := tx.Exec(t.Context(), sql, args...)
			setClock(e, 30*time.Second)
			raise(e)
			raise(e)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		raise(e)
	}

	commitSlowly(insertRows, "unordered", "", 1, time.Duration(0))
	wantOutboxClaim(e)

	commitSlowly(`UPDATE txsvc.prepared SET due_at = now()`)
	wantPreparedClaims(e, 1)
}

// TestFloorsStayBelowOverdueRows: each sort of row is still found after it has
// been due for an hour.
func TestFloorsStayBelowOverdueRows(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	leaveDeadRows(e)
	wantPreparedClaims(e, 0)

	e.Exec(`SELECT txsvc.schedule('plain', 'k', 'x', now()); UPDATE txsvc.transactions SET deliver_at = now() - interval '1 hour'`)
	e.Exec(insertPrepared, "prepared", time.Hour)
	e.Exec(insertRows, "unordered", "", 1, time.Hour)
	e.Exec(insertRows, "half", "", 1, 2*time.Hour)
	e.Exec(`UPDATE txsvc.transactions SET outbox = false WHERE id = 'half-1'`)
	e.Exec(insertRows, "ordered", "k", 1, 3*time.Hour)
	raiseRows(e)

	if got, err := e.Store.Pending(t.Context()); err != nil || got.Count != 3 {
		t.Errorf("got %d pending messages, %v, want 3", got.Count, err)
	}
	wantPreparedClaims(e, 1)
	wantOutboxClaim(e)
	if got, err := e.Store.ClaimDue(t.Context(), brokerA, 10); err != nil || len(got) != 1 {
		t.Errorf("got %d claims of half messages, %v, want 1", len(got), err)
	}
	if got, _, err := scheduled.New(e.Store.DB).ReleaseDue(t.Context(), []string{"plain"}); err != nil || got != 1 {
		t.Errorf("got %d released messages, %v, want 1", got, err)
	}
}
