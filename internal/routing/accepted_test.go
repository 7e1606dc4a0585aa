package routing

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/accepted"
	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// fakeBroker is a fake Broker that reports the queues and absent brokers which the
// test sets.
type fakeBroker struct {
	Broker
	mu     sync.Mutex
	queues []txn.Queue
	absent []string
}

func (*fakeBroker) TopicType(string) txn.TopicType { return "" }

func (b *fakeBroker) setQueues(queues []txn.Queue, absent ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queues = queues
	b.absent = absent
}

func (b *fakeBroker) Queues(_ context.Context, topic string) ([]txn.Queue, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if len(b.queues) == 0 {
		return nil, &txn.SendError{
			Outcome: txn.Unsent,
			Reason:  txn.ReasonNoQueue,
			Detail:  "topic " + topic + " does not exist",
		}
	}
	return b.queues, nil
}

func (*fakeBroker) Answers(string) bool { return true }

func (b *fakeBroker) Topic(context.Context, string) (txn.TopicLayout, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return txn.TopicLayout{Absent: b.absent}, nil
}

// flakyStore is a real database that the test can make unreachable.
type flakyStore struct {
	*accepted.Lists
	down atomic.Bool
}

var errDown = errors.New("out of reach")

func (s *flakyStore) AcceptedQueues(ctx context.Context, topics []string) (map[string]txn.AcceptedQueues, error) {
	if s.down.Load() {
		return nil, errDown
	}
	return s.Lists.AcceptedQueues(ctx, topics)
}

func newStore(t *testing.T) *accepted.Lists {
	t.Helper()

	db, err := postgres.Open(t.Context(), stacktest.NewMigrated(t), patient.Timing(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(db.Close)
	return accepted.New(db)
}

// newReplica returns a router with its own view of name servers and database.
func newReplica(t testing.TB, store Store, queues []txn.Queue) (*Router, *fakeBroker, txn.Destination) {
	t.Helper()
	hash, err := selector.New(selector.Spec{Type: selector.TypeHash})
	if err != nil {
		t.Fatal(err)
	}

	d := txn.Destination{Topic: "orders", Selector: hash, OnChange: txn.OnChangeRefuse}
	b := &fakeBroker{}
	b.setQueues(queues)
	r := New(Config{Topics: map[string]txn.Destination{"orders": d}, Timing: patient.Timing()}, b, store,
		prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	return r, b, d
}

func wantRefused(t *testing.T, err error, code txn.Code, detail string) {
	t.Helper()
	e, ok := errors.AsType[*txn.Error](err)
	if !ok || e.Code != code || !strings.Contains(e.Detail, detail) {
		t.Errorf("got %v, want %s with %q", err, code, detail)
	}
}

// TestFirstUse: a complete list of a topic's queues becomes the first accepted
// one. From then on, all replicas use it, including one that sees fewer brokers
// and one that cannot reach the database.
func TestFirstUse(t *testing.T) {
	t.Parallel()

	store := &flakyStore{Lists: newStore(t)}
	both := append(list("a", 0), list("b", 0)...)
	first, broker, d := newReplica(t, store, list("a", 0))

	store.down.Store(true)
	_, err := first.Route(t.Context(), d, txn.SelectorInput{ShardKey: "k"})
	wantRefused(t, err, txn.CodeDatabaseUnavailable, "cannot read the accepted queues of topic orders")

	store.down.Store(false)
	broker.setQueues(list("a", 0), "b")
	_, err = first.Route(t.Context(), d, txn.SelectorInput{ShardKey: "k"})
	wantRefused(t, err, txn.CodeBrokerUnavailable, "none is made while b has no master")

	broker.setQueues(nil)
	_, err = first.Route(t.Context(), d, txn.SelectorInput{ShardKey: "k"})
	wantRefused(t, err, txn.CodeBrokerUnavailable, "topic orders has no queue that can be used, and no accepted list")

	broker.setQueues(both)
	want := make(map[string]txn.Queue)
	for i := range 20 {
		key := fmt.Sprint("key-", i)
		route, err := first.Route(t.Context(), d, txn.SelectorInput{ShardKey: key})
		if err != nil {
			t.Fatal(err)
		}
		want[key] = route.Queue
	}

	second, _, d := newReplica(t, store, list("a", 0))
	refused := 0
	for key, queue := range want {
		route, err := second.Route(t.Context(), d, txn.SelectorInput{ShardKey: key})
		if queue.Broker == "a" {
			if err != nil || route.Queue != queue {
				t.Errorf("%s: got %v, %v, want %s", key, route.Queue, err, queue)
			}
			continue
		}
		refused++
		wantRefused(t, err, txn.CodeBrokerUnavailable,
			"queue b:0 of topic orders cannot be used now, and the selector keeps its keys (on_change: refuse)")
	}
	if refused == 0 || refused == len(want) {
		t.Errorf("%d of %d keys are refused, want some", refused, len(want))
	}

	store.down.Store(true)
	if _, err := first.Route(t.Context(), d, txn.SelectorInput{ShardKey: "k"}); err != nil {
		t.Errorf("the database is gone, and the list is known: got %v", err)
	}
}

// TestAcceptanceIsTakenOver: a running router learns of a new list by itself,
// even after a time without the database.
func TestAcceptanceIsTakenOver(t *testing.T) {
	t.Parallel()

	realStore := newStore(t)
	store := &flakyStore{Lists: realStore}
	r, _, d := newReplica(t, store, list("a", 0, 1))
	if _, err := realStore.Accept(t.Context(), "orders", list("a", 0), "", 0, 0); err != nil {
		t.Fatal(err)
	}

	if _, n, err := r.route(t.Context(), d, txn.SelectorInput{ShardKey: "k"}); err != nil || n != 1 {
		t.Fatalf("got %d queues, %v, want the accepted one", n, err)
	}

	// The outage comes first, because a poll that is under way could still read
	// the next list.
	store.down.Store(true)

	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	defer func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()

	if _, err := realStore.Accept(t.Context(), "orders", list("a", 0, 1), "", 1, time.Millisecond); err != nil {
		t.Fatal(err)
	}
	if _, n, err := r.route(t.Context(), d, txn.SelectorInput{ShardKey: "k"}); err != nil || n != 1 {
		t.Errorf("without the database: got %d queues, %v, want the one that was accepted before", n, err)
	}

	store.down.Store(false)
	await.True(t, 4*r.config.Timing.AcceptedPollInterval, "two queues", func() bool {
		_, n, err := r.route(t.Context(), d, txn.SelectorInput{ShardKey: "k"})
		return err == nil && n == 2
	})
	if report, err := r.TopicQueues(t.Context(), "orders"); err != nil || report.Version != 2 ||
		!report.Queues[1].Accepted {
		t.Errorf("got %+v, %v, want version 2", report, err)
	}
}

// TestAnotherSelector: a replica refuses ordered messages when its selector is
// not the accepted one. When its selector is accepted, the replicas with the
// old one refuse them. No replica routes any before the pause is over.
func TestAnotherSelector(t *testing.T) {
	t.Parallel()

	store := newStore(t)
	queues := list("a", 0, 1, 2, 3)
	// A list that is stored without its selector.
	if _, err := store.AcceptFirst(t.Context(), "orders", queues, ""); err != nil {
		t.Fatal(err)
	}

	before, _, d := newReplica(t, store, queues)
	after, _, other := newReplica(t, store, queues)
	d.OrderedSelector = `{"type":"hash"}`
	other.OrderedSelector = `{"type":"consistent"}`
	in := txn.SelectorInput{ShardKey: "k"}

	for range 2 { // the first message records the selector
		if _, err := before.Route(t.Context(), d, in); err != nil {
			t.Fatal(err)
		}
		_, err := after.Route(t.Context(), other, in)
		wantRefused(t, err, txn.CodeBrokerUnavailable,
			"the selector of ordered messages of topic orders differs from the accepted selector")
		_, err = after.RouteKnown(t.Context(), other, in)
		wantRefused(t, err, txn.CodeBrokerUnavailable, "txsvc route accept orders accepts it")
	}

	plain := d
	plain.OrderedSelector = ""
	if _, err := after.Route(t.Context(), plain, in); err != nil {
		t.Errorf("messages without an order: got %v, want them routed", err)
	}

	const pause = 500 * time.Millisecond
	list, err := store.Accept(t.Context(), "orders", queues, other.OrderedSelector, 1, pause)
	if err != nil || list.Selector != other.OrderedSelector || list.PreviousSelector != d.OrderedSelector {
		t.Fatalf("got %+v, %v", list, err)
	}
	before.poll(t.Context())
	after.poll(t.Context())

	_, err = before.Route(t.Context(), d, in)
	wantRefused(t, err, txn.CodeBrokerUnavailable, "differs from the accepted selector")

	await.Success(t, 30*time.Second, func() error {
		_, err := after.Route(t.Context(), other, in)

		// Read the clock afterwards, because the pause may end during the call.
		left := time.Until(after.views["orders"].accepted.Load().pauseEnd)
		if left > pause/10 {
			wantRefused(t, err, txn.CodeBrokerUnavailable, "takes effect in 1s; these messages are refused until then")
			if _, err := after.Route(t.Context(), plain, in); err != nil {
				t.Errorf("messages without an order in the pause: got %v", err)
			}
		}
		return err
	})

	_, err = before.Route(t.Context(), d, in)
	wantRefused(t, err, txn.CodeBrokerUnavailable, "differs from the accepted selector")

	list, err = store.Accept(t.Context(), "orders", queues, "", 2, 0)
	if err != nil || list.Selector != other.OrderedSelector {
		t.Errorf("without ordered kinds: got %+v, %v, want the selector as it was", list, err)
	}
}

// TestInherit: after a reload, a router chooses the same queues as before,
// although neither the database nor a name server tells it anything.
func TestInherit(t *testing.T) {
	t.Parallel()

	store := &flakyStore{Lists: newStore(t)}
	in := txn.SelectorInput{ShardKey: "key"}
	old, _, d := newReplica(t, store, []txn.Queue{{Broker: "a"}, {Broker: "a", ID: 1}})
	want, err := old.Route(t.Context(), d, in)
	if err != nil {
		t.Fatal(err)
	}

	old.setRetired(t.Context(), []string{"b"})
	store.down.Store(true)

	next, _, _ := newReplica(t, store, nil)
	next.Inherit(old)

	for _, d.OnChange = range []txn.OnChange{txn.OnChangeRefuse, txn.OnChangeRemap} {
		if got, err := next.RouteKnown(t.Context(), d, in); err != nil || got.Queue != want.Queue {
			t.Errorf("%s: got %v, %v, want %v", d.OnChange, got.Queue, err, want.Queue)
		}
	}
	if !next.isRetired("b") {
		t.Error("got broker b in use, want it retired")
	}
}

// TestListsAfterReset: a replica records its list again when the database has
// lost it, although it sees other queues by now. All replicas follow later
// changes, although the versions have begun again.
func TestListsAfterReset(t *testing.T) {
	t.Parallel()

	store := &flakyStore{Lists: newStore(t)}
	known := list("a", 0)
	for version := range int64(3) {
		if _, err := store.Accept(t.Context(), "orders", known, "hash", version, 0); err != nil {
			t.Fatal(err)
		}
	}

	first, _, _ := newReplica(t, store, list("b", 0))
	second, _, _ := newReplica(t, store, list("b", 0))
	want := func(queues []txn.Queue) {
		t.Helper()
		for _, r := range []*Router{first, second} {
			r.poll(t.Context())
			if got := r.views["orders"].accepted.Load(); !sameQueues(got.Queues, queues) || got.Selector != "hash" {
				t.Errorf("got %+v, want %v with its selector", got, queues)
			}
		}
	}

	want(known)

	store.Lists = newStore(t)
	want(known)

	if _, err := store.Accept(t.Context(), "orders", list("b", 0), "", 1, 0); err != nil {
		t.Fatal(err)
	}
	want(list("b", 0))
}
