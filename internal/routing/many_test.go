package routing

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/patient"
)

// countingStore counts the reads of accepted lists, which all fail.
type countingStore struct {
	Store
	reads atomic.Int32
}

func (s *countingStore) AcceptedQueues(context.Context, []string) (map[string]txn.AcceptedQueues, error) {
	s.reads.Add(1)
	return nil, errDown
}

// A check of all topics that is out of time must not start a query for each of the rest.
func TestNoListIsReadOutOfTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &countingStore{}
		r, _, d := newReplica(t, store, []txn.Queue{{Broker: "a"}})

		ctx, cancel := context.WithCancel(t.Context())
		r.Health(ctx, d.Topic)
		cancel()
		health := r.Health(ctx, d.Topic)
		synctest.Wait()

		if got := store.reads.Load(); got != 1 || health.Err == nil {
			t.Errorf("got %d reads and the error %v, want only the read in time, and an error", got, health.Err)
		}
	})
}

func TestChangesOfManyTopicsWarnBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged bytes.Buffer
		r, _, d := newReplica(t, &countingStore{}, nil)
		r.log = slog.New(slog.NewTextHandler(&logged, nil))

		for range 1000 {
			r.logChange(t.Context(), d.Topic, []txn.Queue{{Broker: "a"}}, nil)
		}

		if got := strings.Count(logged.String(), "\n"); got != maxChangeWarnings {
			t.Errorf("got %d warnings, want %d", got, maxChangeWarnings)
		}
	})
}

// savingStore counts the statements that save known queues.
type savingStore struct {
	Store
	saves int
}

func (s *savingStore) SaveKnownQueues(ctx context.Context, topics []string, known txn.KnownQueues) error {
	s.saves++
	return s.Store.SaveKnownQueues(ctx, topics, known)
}

func TestChangedBrokerCostsOneStatement(t *testing.T) {
	t.Parallel()
	ctx := t.Context()

	for _, n := range []int{20, 200} {
		config := Config{Topics: make(map[string]txn.Destination), Timing: patient.Timing()}
		for i := range n {
			config.Topics[fmt.Sprint("t", i)] = txn.Destination{}
		}
		store := &savingStore{Store: newStore(t)}
		broker := &fakeBroker{}
		r := New(config, broker, store, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))

		for _, name := range []string{"a", "b", "b"} {
			broker.setQueues(list(name, 0))
			r.watch(ctx)
			r.syncKnown(ctx)
		}
		if store.saves != 2 {
			t.Errorf("%d topics: got %d statements, want one for each of two changes", n, store.saves)
		}

		saved, err := store.KnownQueues(ctx, r.topics)
		for _, topic := range r.topics {
			if got, want := saved[topic].Live, list("b", 0); err != nil || !slices.Equal(got, want) {
				t.Fatalf("%s: got %v, %v, want %v", topic, got, err, want)
			}
		}
	}
}
