package watermarks_test

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// slow begins an attempt whose local transaction waits until goOn is called,
// and is an exception meanwhile. goOn returns when the transaction has ended.
func slow(t *testing.T, e *pgtest.Env, id string) (a *txn.Attempt, goOn func()) {
	t.Helper()
	// The attempt inserts the same order, and so waits for this transaction.
	tx, err := e.Side.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	const insert = `INSERT INTO orders (id, customer, currency, total_minor) VALUES ($1, 'acme', 'EUR', 0)`
	if _, err := tx.Exec(t.Context(), insert, id); err != nil {
		t.Fatal(err)
	}

	a = e.Store.BeginTracked(t, pgtest.Attempt("orders", id, pgtest.Order, time.Minute))
	done := make(chan txn.Outcome, 1)
	go func() { done <- e.Store.Run(t.Context(), a) }()

	// The row is tracked before the attempt waits. An earlier flush could pass
	// an attempt that is slow to start, and its row would be explicit.
	e.AwaitWaiters(1)
	await.True(t, pgtest.Patience, "the exception", func() bool {
		flushed(t, e.Store)
		return e.Count(`txsvc.producers WHERE $1 = ANY (exceptions)`, a.CreatedAt) == 1
	})

	return a, func() {
		t.Helper()
		if err := tx.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		pgtest.WantKind(t, pgtest.Wait(t, "outcome", done), txn.OutcomeCommitted)
	}
}

// confirmed commits an attempt whose message is visible.
func confirmed(t *testing.T, s *pgtest.Store, id string) *txn.Attempt {
	t.Helper()
	a, _ := s.CommitTracked(t, id)
	s.MarkDelivered(id, time.Now(), false)
	return a
}

// wantDeliveries checks the deliveries that the store s and the view
// txsvc.current report, by transaction id.
func wantDeliveries(
	t *testing.T, e *pgtest.Env, s *pgtest.Store, what string, pending int, want map[string]txn.Delivery,
) {
	t.Helper()
	for id, want := range want {
		if got := find(t, s, id).Delivery; got != want {
			t.Errorf("%s: the message of %s is %s, want %s", what, id, got, want)
		}
		if got := pgtest.Value[string](e, `SELECT delivery FROM txsvc.current WHERE id = $1`, id); got != string(want) {
			t.Errorf("%s: the view says of %s that it is %s, want %s", what, id, got, want)
		}
	}

	if got, err := s.Pending(t.Context()); err != nil || got.Count != int64(pending) {
		t.Errorf("%s: got %+v, %v, want %d pending", what, got, err, pending)
	}
}

// A slow local transaction does not keep other processes from learning that
// later messages are visible.
func TestSlowTransactionHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	other := e.NewReplicaStore()
	e.Store.StartTracking(t)

	confirmed(t, e.Store, "earlier")
	a, goOn := slow(t, e, "slow")
	later := confirmed(t, e.Store, "later")
	flushed(t, e.Store)
	wantDeliveries(t, e, other, "while it runs", 0, map[string]txn.Delivery{
		"earlier": txn.DeliveryDelivered,
		"later":   txn.DeliveryDelivered,
	})

	goOn()
	if got := delivery(e, "slow"); got != "tracked" {
		t.Fatalf("the row of an exception is %s, want tracked", got)
	}
	confirmed(t, e.Store, "latest")
	flushed(t, e.Store)
	committed := map[string]txn.Delivery{
		"slow":   txn.DeliveryPending,
		"later":  txn.DeliveryDelivered,
		"latest": txn.DeliveryDelivered,
	}
	wantDeliveries(t, e, other, "committed", 1, committed)

	sweep := func() {
		t.Helper()
		e.Exec(`UPDATE txsvc.transactions SET decided_at = decided_at - interval '1 day';
			UPDATE txsvc.retention SET next_at = now()`)
		sweeper := upkeep.NewSweeper(e.Store.DB, time.Hour, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		if _, _, err := sweeper.Step(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	if n := e.Count(`txsvc.producers WHERE ended_before = $1`, a.CreatedAt); n != 1 {
		t.Error("the half message of the exception may be fenced")
	}

	at := time.Now().Truncate(time.Microsecond).UTC()
	e.Store.MarkDelivered("slow", at, false)
	e.Store.Untrack(a.CreatedAt)
	wantDeliveries(t, e, other, "confirmed", 1, committed)
	flushed(t, e.Store)
	committed["slow"] = txn.DeliveryDelivered
	wantDeliveries(t, e, other, "confirmed, and written", 0, committed)
	if got := find(t, other, "slow"); !got.DeliveredAt.Equal(at) {
		t.Errorf("delivered at: got %s, want %s", got.DeliveredAt, at)
	}
	if got := find(t, other, "later").DeliveredAt; got.Before(later.CreatedAt) {
		t.Errorf("the time of a later message is not known: %s", got)
	}
	if n := e.Count(`txsvc.producers
		WHERE exceptions IS NULL AND visible_before = passed_before AND ended_before > $1`, a.CreatedAt); n != 1 {
		t.Error("something is left of the exception")
	}

	e.Exec(`UPDATE txsvc.producers SET exceptions = ARRAY[$1::timestamptz], visible_before = $1`, a.CreatedAt)
	sweep()
	if n := e.Count(`txsvc.transactions`); n != 1 {
		t.Errorf("retention has left %d rows, want that of the exception", n)
	}
}

// However an exception ends, no message counts as visible that is not.
func TestExceptionEnds(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		end   func(e *pgtest.Env, a *txn.Attempt)
		wants string
	}{
		"handed over": {func(e *pgtest.Env, a *txn.Attempt) { e.Store.HandOver(a.CreatedAt) }, "pending"},
		"claimed by another": {func(e *pgtest.Env, a *txn.Attempt) {
			e.Exec(`UPDATE txsvc.transactions SET decided_at = decided_at - interval '1 minute'`)
			claim, ok, err := e.NewReplicaStore().ClaimOne(e.T.Context(), "slow", a.Half.UniqKey)
			if !ok || err != nil || claim.Lease.Epoch != 2 {
				e.T.Errorf("got %+v, %t, %v", claim, ok, err)
			}
			e.Store.MarkDelivered("slow", a.CreatedAt.Add(time.Minute), false)
			if err := e.Store.FlushMarks(e.T.Context()); err != nil {
				e.T.Error(err)
			}
		}, "delivered"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := pgtest.New(t)
			e.Store.StartTracking(t)

			a, goOn := slow(t, e, "slow")
			goOn()
			row.end(e, a)
			flushed(t, e.Store)

			if got := delivery(e, "slow"); got != row.wants {
				t.Errorf("got %s, want %s", got, row.wants)
			}
			if n := e.Count(`txsvc.producers WHERE exceptions IS NULL AND passed_before > $1`, a.CreatedAt); n != 1 {
				t.Error("it is an exception still, or the watermark has not passed it")
			}
		})
	}
}

// A dead process leaves its exceptions, and the rows after its watermark. Its
// entry in txsvc.producers stays until all of these rows are adopted.
func TestAdoptExceptions(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithTiming(pgtest.Quick))
	other := e.NewReplicaStore(pgtest.WithTiming(pgtest.Quick))
	prefix := e.Store.StartTracking(t)

	_, goOn := slow(t, e, "slow")
	confirmed(t, e.Store, "visible")
	flushed(t, e.Store)
	goOn()
	e.Store.CommitTracked(t, "after")

	want := func(what string, deliveries ...string) {
		t.Helper()
		for i, id := range []string{"slow", "visible", "after"} {
			if got := delivery(e, id); got != deliveries[i] {
				t.Errorf("%s: the row %s is %s, want %s", what, id, got, deliveries[i])
			}
		}
	}
	gone := func(interval string) {
		t.Helper()
		e.Exec(`UPDATE txsvc.producers SET seen_at = now() - $2::interval WHERE prefix = $1`, prefix, interval)
		e.Exec(`UPDATE txsvc.transactions SET decided_at = now() - $1::interval`, interval)
	}

	gone("31 days")
	if err := other.Register(t.Context(), "0A000001000133333333"); err != nil {
		t.Fatal(err)
	}
	wantDeliveries(t, e, other, "dead for long", 2, map[string]txn.Delivery{
		"slow": txn.DeliveryPending, "visible": txn.DeliveryDelivered, "after": txn.DeliveryPending,
	})

	gone("1 hour")
	if n, err := other.Adopt(t.Context()); n != 2 || err != nil {
		t.Errorf("got %d rows adopted, %v, want 2", n, err)
	}
	want("adopted", "pending", "tracked", "pending")

	gone("31 days")
	if err := other.Register(t.Context(), "0A000001000133333333"); err != nil {
		t.Fatal(err)
	}
	if n := e.Count(`txsvc.producers WHERE prefix = $1`, prefix); n != 0 {
		t.Error("the process is known still, although nothing is left of it")
	}
	wantDeliveries(t, e, other, "forgotten", 2, map[string]txn.Delivery{
		"slow":    txn.DeliveryPending,
		"visible": txn.DeliveryDelivered,
	})
}

// The database has lost the flush that ended an exception. So the stored
// watermark still names the exception, while the process believes that it has
// ended.
func TestLostEndOfAnException(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(e *pgtest.Env, a *txn.Attempt){
		"visible":     func(e *pgtest.Env, _ *txn.Attempt) { e.Store.MarkDelivered("slow", time.Now(), false) },
		"handed over": func(e *pgtest.Env, a *txn.Attempt) { e.Store.HandOver(a.CreatedAt) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := pgtest.New(t)
			other := e.NewReplicaStore()
			e.Store.StartTracking(t)

			a, goOn := slow(t, e, "slow")
			goOn()

			e.Exec(`CREATE TABLE before AS SELECT * FROM txsvc.producers;
				CREATE TABLE rows_before AS SELECT * FROM txsvc.transactions`)
			end(e, a)
			flushed(t, e.Store)
			e.Exec(`DELETE FROM txsvc.producers; INSERT INTO txsvc.producers SELECT * FROM before;
				DELETE FROM txsvc.transactions;
				INSERT INTO txsvc.transactions SELECT * FROM rows_before;
				DELETE FROM txsvc.visible`)

			for range 3 {
				flushed(t, e.Store)
			}
			wantDeliveries(t, e, other, "lost", 1, map[string]txn.Delivery{"slow": txn.DeliveryPending})
			if got := delivery(e, "slow"); got != "pending" {
				t.Errorf("the row is %s, want one that is looked for", got)
			}
		})
	}
}

// If the database has lost an exception, the next watermark names it again.
func TestLostException(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	other := e.NewReplicaStore()
	e.Store.StartTracking(t)

	e.Exec(`CREATE TABLE before AS SELECT * FROM txsvc.producers`)
	a, goOn := slow(t, e, "slow")
	e.Exec(`DELETE FROM txsvc.producers; INSERT INTO txsvc.producers SELECT * FROM before`)
	flushed(t, e.Store)
	if n := e.Count(`txsvc.producers WHERE exceptions = ARRAY[$1::timestamptz]`, a.CreatedAt); n != 1 {
		t.Error("the exception is not there again")
	}

	goOn()
	confirmed(t, e.Store, "later")
	flushed(t, e.Store)
	wantDeliveries(t, e, other, "found again", 1, map[string]txn.Delivery{
		"slow":  txn.DeliveryPending,
		"later": txn.DeliveryDelivered,
	})
}

// With more slow attempts than a process may have exceptions, the first attempt
// beyond that limit holds the watermark back.
func TestMoreThanTheExceptions(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	other := e.NewReplicaStore()
	e.Store.StartTracking(t)

	const most = 64
	flushed(t, e.Store)
	var began []time.Time
	for i := range most + 1 {
		began = append(began, e.Store.Begin())
		if !e.Store.Track(began[i], fmt.Sprint(i)) {
			t.Fatal("it is not tracked")
		}
	}

	confirmed(t, e.Store, "later")
	await.True(t, pgtest.Patience, "the exceptions", func() bool {
		flushed(t, e.Store)
		return e.Count(`txsvc.producers WHERE cardinality(exceptions) = $1 AND passed_before = $2`,
			most, began[most]) == 1
	})
	wantDeliveries(t, e, other, "too many", 1, map[string]txn.Delivery{"later": txn.DeliveryPending})

	e.Store.Untrack(began[0])
	flushed(t, e.Store)
	wantDeliveries(t, e, other, "one less", 0, map[string]txn.Delivery{"later": txn.DeliveryDelivered})
}
