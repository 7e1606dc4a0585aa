package rows_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

func TestDecideByTheRow(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithTables(pgtest.Gate),
		pgtest.WithProgram("rejects", pgtest.Statements(`INSERT INTO gate VALUES (-1)`)))
	a := pgtest.Attempt("orders", "tx-1", pgtest.Order)
	pgtest.WantKind(t, e.Store.Run(t.Context(), a), txn.OutcomeCommitted)

	resolution, row := e.Decide(a)
	pgtest.WantResolution(t, resolution, txn.ResolutionCommit)
	if diff := cmp.Diff(e.Find("tx-1"), row); diff != "" {
		t.Errorf("row (-found +decided):\n%s", diff)
	}

	resolution, _ = e.Decide(pgtest.SameRequest(a))
	pgtest.WantResolution(t, resolution, txn.ResolutionRollback)

	e.Store.MarkDelivered("tx-1", time.Now(), false)
	resolution, _ = e.Decide(a)
	pgtest.WantResolution(t, resolution, txn.ResolutionDelivered)
	if got := e.Fenced("tx-1"); len(got) > 0 {
		t.Errorf("a decided row was fenced: %v", got)
	}

	r := pgtest.Attempt("rejects", "tx-2", `{}`)
	pgtest.WantKind(t, e.Store.Run(t.Context(), r), txn.OutcomeRejected)
	resolution, _ = e.Decide(r)
	pgtest.WantResolution(t, resolution, txn.ResolutionRollback)

	e.Exec(`WITH prepared AS (
			UPDATE txsvc.transactions SET state = 'prepared', decided_at = NULL, rejection = NULL, expires_at = now()
			WHERE id = $1 RETURNING id, kind)
		INSERT INTO txsvc.prepared (id, kind, expires_at, due_at) SELECT *, now(), now() FROM prepared`, "tx-2")
	resolution, _ = e.Decide(r)
	pgtest.WantResolution(t, resolution, txn.ResolutionPrepared)
}

// A copy that somebody has sent again does not decide about the transaction.
func TestDecideFencesNoCopy(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	a := pgtest.Attempt("orders", "tx-1", pgtest.Order)

	resent := *a
	resent.Half.Consumed = true
	resolution, _ := e.Decide(&resent)
	pgtest.WantResolution(t, resolution, txn.ResolutionRollback)

	pgtest.WantKind(t, e.Store.Run(t.Context(), a), txn.OutcomeCommitted)
}

// fenceTimeout sets how long a fence waits for a running local transaction.
func fenceTimeout(d time.Duration) pgtest.Option {
	timing := patient.Timing()
	timing.FenceTimeout = d
	return pgtest.WithTiming(timing)
}

// recordFenceTimeout keeps the lock_timeout of the last fence, in milliseconds. A
// sequence outlives the fence's rollback.
const recordFenceTimeout = `CREATE SEQUENCE fence_timeout MINVALUE 0;
	CREATE FUNCTION record_fence_timeout() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN
		PERFORM setval('public.fence_timeout', setting::bigint) FROM pg_settings WHERE name = 'lock_timeout';
		RETURN NEW;
	END $$;
	CREATE TRIGGER record_fence_timeout BEFORE INSERT ON txsvc.transactions
		FOR EACH ROW WHEN (NEW.abandoned) EXECUTE FUNCTION record_fence_timeout()`

// While a local transaction has written its row and is stuck in COMMIT, Decide
// answers "undecided" after FenceTimeout. The transaction can still commit afterwards.
func TestDecideWhileRunning(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithTables(pgtest.LateGate), fenceTimeout(100*time.Millisecond),
		pgtest.WithProgram("handler", pgtest.Each(`INSERT INTO late VALUES (1)`)),
		pgtest.WithProgram("planner", pgtest.Statements(`INSERT INTO late VALUES (1)`)))
	e.Exec(recordFenceTimeout)

	for _, kind := range []string{"handler", "planner"} {
		for _, reopened := range []bool{false, true} {
			a := pgtest.Attempt(kind, fmt.Sprint("tx-", kind, reopened), `{}`, time.Minute)
			if reopened {
				e.Decide(pgtest.SameRequest(a))
			}

			open := e.Lock(`SELECT FROM gate FOR UPDATE`)
			done := e.RunInBackground(a)
			e.AwaitWaiters(1)

			e.Exec(`SELECT setval('fence_timeout', 0)`)
			resolution, row := e.Decide(a)
			pgtest.WantResolution(t, resolution, txn.ResolutionUndecided)
			if limit := pgtest.Value[int](e, `SELECT last_value FROM fence_timeout`); row != nil || limit != 100 {
				t.Errorf("got the row %+v and a wait of up to %d ms, want no row and 100 ms", row, limit)
			}

			open()
			pgtest.WantKind(t, pgtest.Wait(t, "outcome", done), txn.OutcomeCommitted)
			resolution, _ = e.Decide(a)
			pgtest.WantResolution(t, resolution, txn.ResolutionCommit)
		}
	}
}

// The fence of a check-back waits for the local transaction, whose outcome decides.
func TestDecideWaitsForTheEnd(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithTables(pgtest.LateGate), fenceTimeout(pgtest.Patience/2),
		pgtest.WithProgram("commits", pgtest.Each(`INSERT INTO late VALUES (1)`)),
		pgtest.WithProgram("fails", pgtest.Each(`INSERT INTO late VALUES (0)`)))

	for kind, want := range map[string]txn.Resolution{
		"commits": txn.ResolutionCommit,
		"fails":   txn.ResolutionRollback,
	} {
		a := pgtest.Attempt(kind, "tx-"+kind, `{}`)
		open := e.Lock(`SELECT FROM gate FOR UPDATE`)
		done := e.RunInBackground(a)
		e.AwaitWaiters(1)

		decided := make(chan txn.Resolution, 1)
		go func() {
			resolution, _, _ := e.Store.Decide(context.Background(), a.Message, a.Half)
			decided <- resolution
		}()
		e.AwaitWaiters(2)

		open()
		pgtest.WantResolution(t, pgtest.Wait(t, "resolution", decided), want)
		pgtest.Wait(t, "outcome", done)
		if got := e.Fenced(a.Request.ID); (want == txn.ResolutionRollback) != slices.Contains(got, a.Half.UniqKey) {
			t.Errorf("%s: fenced: got %v", kind, got)
		}
	}
}

func TestDecideWithoutDatabase(t *testing.T) {
	t.Parallel()
	p := pgtest.NewProxy(t)
	e := pgtest.New(t, pgtest.WithURL(p.Through))
	p.Close()

	a := pgtest.Attempt("orders", "tx-1", pgtest.Order)
	resolution, row, err := e.Store.Decide(t.Context(), a.Message, a.Half)
	if resolution != txn.ResolutionUndecided || row != nil || err == nil {
		t.Errorf("got %v, %v, %v", resolution, row, err)
	}
}

// When an abandoned row fences a second half message, its decided_at is reset,
// so retention keeps it as long as a new fence.
func TestFenceIsDecidedAgain(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	first := pgtest.Attempt("orders", "tx-1", pgtest.Order)
	e.Decide(first)
	e.Exec(`UPDATE txsvc.transactions SET decided_at = decided_at - interval '8 days' WHERE id = $1`, "tx-1")

	second := pgtest.SameRequest(first)
	resolution, _ := e.Decide(second)
	pgtest.WantResolution(t, resolution, txn.ResolutionRollback)

	if age := pgtest.Value[time.Duration](e, `SELECT now() - decided_at FROM txsvc.transactions WHERE id = $1`,
		"tx-1"); age > time.Hour {
		t.Errorf("the row was decided %s ago, although it has fenced a half message now", age)
	}
	if got, want := e.Fenced("tx-1"), []string{first.Message.UniqKey, second.Message.UniqKey}; !slices.Equal(got, want) {
		t.Errorf("fenced: got %v, want %v", got, want)
	}
}
