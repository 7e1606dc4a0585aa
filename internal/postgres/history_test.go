package postgres_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// formatHistory returns the history of a transaction, one event per line.
func formatHistory(e *pgtest.Env, id string) string {
	e.T.Helper()
	events, err := e.Store.History(e.T.Context(), id)
	if err != nil {
		e.T.Fatal(err)
	}

	var b strings.Builder
	for i, event := range events {
		if event.At.IsZero() || i > 0 && event.At.Before(events[i-1].At) {
			e.T.Errorf("%+v is behind a later event", event)
		}
		fmt.Fprintf(&b, "%s/%s/%s\n", event.Kind, event.By, event.Detail)
	}
	return b.String()
}

func wantHistory(e *pgtest.Env, id string, lines ...string) {
	e.T.Helper()
	text := ""
	for _, line := range lines {
		text += line + "\n"
	}

	if got := formatHistory(e, id); got != text {
		e.T.Errorf("the history of %s: got\n%swant\n%s", id, got, text)
	}
}

func flushHistory(e *pgtest.Env) {
	e.T.Helper()
	if err := e.Store.FlushEvents(e.T.Context()); err != nil {
		e.T.Fatal(err)
	}
}

// A statement that changes a row records its event at once. A statement without
// effect records none.
func TestStatementsAddEvents(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)

	o := e.Store.Run(t.Context(), pgtest.Attempt("orders", "tx-1", pgtest.Order))
	pgtest.WantKind(t, o, txn.OutcomeCommitted)
	wantHistory(e, "tx-1") // a usual transaction has no events

	lost := o.Lease
	lost.Epoch++
	for _, lease := range []txn.Lease{lost, o.Lease} {
		if err := e.Store.Park(t.Context(), lease, "too large"); err != nil {
			t.Fatal(err)
		}
	}
	wantHistory(e, "tx-1", "parked//too large")

	for range 2 { // the second time, the row is no longer parked
		if _, err := e.Store.Redeliver(t.Context(), "tx-1", "ops"); err != nil {
			t.Fatal(err)
		}
	}
	wantHistory(e, "tx-1", "parked//too large", "redelivered/ops/")

	to := txn.Route{Queue: txn.Queue{Broker: "broker-b", ID: 1}, Selector: "hash"}
	for _, lease := range []txn.Lease{lost, o.Lease} {
		held, err := e.Store.Reroute(t.Context(), []txn.Move{
			{Lease: lease, To: to, Why: "queue broker-a:1 was removed"},
		})
		if err != nil || held["tx-1"] != (lease == o.Lease) {
			t.Fatalf("got %v, %v", held, err)
		}
	}
	wantHistory(e, "tx-1", "parked//too large", "redelivered/ops/", "rerouted//queue broker-a:1 was removed")

	a := pgtest.Attempt("orders", "tx-2", pgtest.Order)
	for range 2 { // the second time, the half message is already fenced
		resolution, _ := e.Decide(a)
		pgtest.WantResolution(t, resolution, txn.ResolutionRollback)
	}
	wantHistory(e, "tx-2", "fenced//"+a.Half.UniqKey)

	// Its row replaces the fence.
	pgtest.WantKind(t, e.Store.Run(t.Context(), pgtest.SameRequest(a)), txn.OutcomeCommitted)
	wantHistory(e, "tx-2", "fenced//"+a.Half.UniqKey)
}

// Events keep the order in which they were recorded. Events of transactions
// without a row are skipped, and only the newest ones are kept.
func TestEvents(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	e.CommitOrders("tx-1", "tx-2")

	e.Store.AddEvent("tx-1", txn.Event{Kind: txn.EventCheckback, Detail: "unknown"})
	e.Store.AddEvent("nobody", txn.Event{Kind: txn.EventCheckback, Detail: "unknown"})
	e.Store.AddEvent("tx-2", txn.Event{Kind: txn.EventUnconfirmed, By: "relay"})
	e.Store.AddEvent("tx-1", txn.Event{Kind: txn.EventFailed, By: "resolver", Detail: "busy"})
	wantHistory(e, "tx-1")

	flushHistory(e)
	wantHistory(e, "tx-1", "checkback//unknown", "delivery_failed/resolver/busy")
	wantHistory(e, "tx-2", "delivery_unconfirmed/relay/")
	if n := e.Count(`txsvc.history`); n != 3 {
		t.Errorf("there are %d events, want 3", n)
	}

	for round := range 3 {
		for n := range 90 {
			e.Store.AddEvent("tx-1", txn.Event{Kind: txn.EventFailed, Detail: fmt.Sprint(round, n)})
		}
		flushHistory(e)
	}
	events, err := e.Store.History(t.Context(), "tx-1")
	hasNewest := len(events) == 100 && events[0].Detail == "1 80" && events[99].Detail == "2 89"
	if err != nil || !hasNewest {
		t.Errorf("got %d events, %+v, %v", len(events), events, err)
	}

	if n := e.Count(`txsvc.history WHERE transaction_id = 'tx-1'`); n != 100 {
		t.Errorf("%d events are kept, want 100", n)
	}
	wantHistory(e, "tx-2", "delivery_unconfirmed/relay/")
}

// Events that cannot be written are written later, and only once. Waiting
// events are not lost when the process stops.
func TestEventsWaitForTheDatabase(t *testing.T) {
	t.Parallel()
	proxy := pgtest.NewProxy(t)
	e := pgtest.New(t, pgtest.WithURL(proxy.Through))
	e.CommitOrders("tx-1")

	proxy.SetDown(true)
	e.Store.AddEvent("tx-1", txn.Event{Kind: txn.EventParked})
	if err := e.Store.FlushEvents(t.Context()); err == nil {
		t.Fatal("got no error without a database")
	}

	proxy.SetDown(false)
	await.Success(t, pgtest.Patience, func() error { return e.Store.Check(t.Context()) })

	ctx, cancel := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	cancel()
	writer.Go(func() { e.Store.Log.Write(ctx) })
	writer.Wait()

	if n := e.Count(`txsvc.history`); n != 1 {
		t.Errorf("there are %d events, want 1", n)
	}
}

// Retention deletes the history together with its transaction, and no other.
func TestRetentionDeletesHistory(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	e.CommitOrders("tx-1", "tx-2")
	for _, id := range []string{"tx-1", "tx-2"} {
		e.Store.AddEvent(id, txn.Event{Kind: txn.EventDelivered})
	}
	flushHistory(e)

	e.Exec(`UPDATE txsvc.transactions
		SET delivery = 'delivered', decided_at = now() - interval '2 hours'
		WHERE id = 'tx-1'`)
	sweeper := upkeep.NewSweeper(e.Store.DB, time.Hour, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if _, deleted, err := sweeper.Step(t.Context()); err != nil || deleted != 1 {
		t.Fatalf("deleted %d, %v", deleted, err)
	}

	wantHistory(e, "tx-1")
	wantHistory(e, "tx-2", "delivered//")
}
