package routing

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/txsvc/txsvc/internal/txn"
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
