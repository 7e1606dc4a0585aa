package routing

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// JavaQueues returns the queues in reverse, so that tests can tell the lists apart.
func (b *fakeBroker) JavaQueues(ctx context.Context, topic string) (txn.JavaQueues, error) {
	queues, err := b.Queues(ctx, topic)
	queues = slices.Clone(queues)
	slices.Reverse(queues)

	return txn.JavaQueues{Queues: queues, Order: "reversed"}, err
}

// withoutBroker is a Broker whose name servers have forgotten the broker "a".
type withoutBroker struct{ *fakeBroker }

func (withoutBroker) Answers(broker string) bool { return broker != "a" }

func (b withoutBroker) Topic(ctx context.Context, topic string) (txn.TopicLayout, error) {
	_, err := b.Queues(ctx, topic)
	return txn.TopicLayout{}, err
}

// TestStartWithoutQueues: a router that has never seen a queue chooses the same
// queues as the router before it.
func TestStartWithoutQueues(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	store := newStore(t)

	old, broker, d := newReplica(t, store, list("a", 0))
	old.views["orders"].java = true
	for _, queues := range [][]txn.Queue{list("a", 0), list("a", 0, 1, 2, 3)} {
		broker.setQueues(queues)
		old.watch(ctx)
		old.syncKnown(ctx)
	}

	next, _, _ := newReplica(t, store, nil)
	next.views["orders"].java = true
	next.Load(ctx)

	for _, d.OnChange = range []txn.OnChange{txn.OnChangeRemap, txn.OnChangeRefuse} {
		for _, d.Java = range []bool{false, true} {
			for key := range 8 {
				in := txn.SelectorInput{ShardKey: fmt.Sprint(key)}
				want, err := old.Route(ctx, d, in)
				if err != nil {
					t.Fatal(err)
				}

				if got, err := next.RouteKnown(ctx, d, in); err != nil || got.Queue != want.Queue {
					t.Errorf("%s, Java %t, key %d: got %v, %v, want %v",
						d.OnChange, d.Java, key, got.Queue, err, want.Queue)
				}
			}
		}
	}
}

// TestSavedQueues: a router without live queues does not overwrite newer saved
// ones, but restores them when the database has lost them.
func TestSavedQueues(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	store := &flakyStore{Lists: newStore(t)}

	stale, broker, _ := newReplica(t, store, list("a", 0))
	stale.watch(ctx)
	broker.setQueues(nil)
	stale.watch(ctx)

	assertSaved := func(want []txn.Queue) {
		t.Helper()
		stale.loadedAt = time.Time{}
		stale.syncKnown(ctx)

		got, err := store.KnownQueues(ctx, []string{"orders"})
		if err != nil || !slices.Equal(got["orders"].Live, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
	}

	fresh, _, _ := newReplica(t, store, list("a", 0, 1))
	fresh.watch(ctx)
	fresh.syncKnown(ctx)
	assertSaved(list("a", 0, 1))

	store.Lists = newStore(t)
	assertSaved(list("a", 0))
}

// TestHealthNamesAbsentBroker: other brokers answer, and only the database knows
// the broker that has the topic.
func TestHealthNamesAbsentBroker(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	store := newStore(t)

	r, fake, _ := newReplica(t, store, nil)
	r.broker = codedBroker{withoutBroker{fake}}

	for broker, want := range map[string]string{
		"a": "it is unknown whether topic orders exists, because broker a is not available",
		"b": "topic orders does not exist",
	} {
		if err := store.SaveKnownQueues(ctx, []string{"orders"}, txn.KnownQueues{Live: list(broker, 0)}); err != nil {
			t.Fatal(err)
		}

		wantRefused(t, r.Health(ctx, "orders").Err, txn.CodeBrokerUnavailable, want)
	}
}
