package published_test

import (
	"maps"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// Messages that are still in txsvc.published name the first message of their
// key, with or without an id of the caller.
func TestBlockerAmongPublished(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	first := publish(e, `'lines', 'k', '{}'`)
	blocker := &txn.Blocker{ID: first, Kind: "txsvc.publish"}
	want := map[string]*txn.Blocker{
		first:                            nil,
		publish(e, `'lines', 'k', '{}'`): blocker,
		publish(e, `'lines', 'k', '{}', id => 'chosen'`): blocker,
		publish(e, `'lines', 'other', '{}'`):             nil,
	}

	page, err := e.Store.List(t.Context(), txn.Filter{}, 10, nil)
	if err != nil || len(page.Items) != len(want) {
		t.Fatalf("got %d items, %v, want %d", len(page.Items), err, len(want))
	}
	for _, item := range page.Items {
		if found := e.Find(item.ID); !cmp.Equal(item.Blocker, want[item.ID]) || !cmp.Equal(found.Blocker, item.Blocker) {
			t.Errorf("%s: got %+v in the list and %+v by id, want %+v",
				item.ID, item.Blocker, found.Blocker, want[item.ID])
		}
	}
}

// KnownIDs has to agree with Find, also for messages that have no row yet.
func TestKnownIDs(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	generated := publish(e, `'plain', 'k', '{}'`)
	publish(e, `'plain', 'k', '{}', id => 'chosen'`)
	e.CommitOrders("order")

	sameSeq := "acme/" + generated
	ids := []string{"new", generated, sameSeq, "chosen", "acme/chosen", "order", "ORDER"}

	got, err := e.Store.KnownIDs(t.Context(), ids)
	want := map[string]bool{generated: true, "chosen": true, "order": true}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v (%v), want %v", got, err, want)
	}
}

// A request cannot take the id of a message that has no row yet.
func TestRequestWithTheIDOfAMessage(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	a := pgtest.Attempt("orders", publish(e, `'plain', 'k', '{}'`), pgtest.Order)
	a.MayRepeat = true

	pgtest.WantKind(t, e.Store.Run(t.Context(), a), txn.OutcomeTaken)
	pgtest.WantKind(t, e.Store.Prepare(t.Context(), pgtest.External(a)), txn.OutcomeTaken)
}

// A list has a message that moves from txsvc.published to txsvc.transactions
// while the page is read.
func TestListedWhileSent(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	publish(e, `'lines', 'k', '{}'`)

	// The query for rows calls this function after it has taken its snapshot,
	// if it finds a row, such as the one that reserves an id.
	e.Exec(`CREATE OR REPLACE FUNCTION txsvc.may_be_lost() RETURNS boolean LANGUAGE sql
			AS 'SELECT false FROM pg_advisory_xact_lock_shared(37)'`)
	publish(e, `'plain', 'k', '{}', id => 'reserved'`)

	sending, err := e.Side.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sending.Rollback(t.Context()) }()
	if _, err := sending.Exec(t.Context(), `SELECT pg_advisory_xact_lock(37);
		WITH p AS (DELETE FROM txsvc.published WHERE NOT reserved RETURNING *)
		INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker, queue_id,
			selector, reason, uniq_key, commit_log_offset, queue_offset, created_at, decided_at, delivered_at)
		SELECT uniq_key, 'txsvc.publish', 'committed', 'delivered',
			shard_key, topic, '', 'broker-a', 0, '', '', uniq_key, -1, -1, created_at, created_at, now()
		FROM p`); err != nil {
		t.Fatal(err)
	}

	var page txn.Page
	listed := make(chan error)
	go func() {
		var err error
		page, err = e.Store.List(t.Context(), txn.Filter{}, 10, nil)
		listed <- err
	}()
	await.True(t, time.Minute, "the list waits", func() bool {
		return e.Count(`pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`) > 0
	})

	if err := sending.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-listed; err != nil || len(page.Items) != 2 {
		t.Errorf("got %d items, %v, want 2", len(page.Items), err)
	}
}
