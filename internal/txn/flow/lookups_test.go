package flow

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// countingStore records the queries for several ids.
type countingStore struct {
	*world
	queries [][]string
}

func (s *countingStore) KnownIDs(ctx context.Context, ids []string) (map[string]bool, error) {
	s.mu.Lock()
	s.queries = append(s.queries, slices.Sorted(slices.Values(ids)))
	s.mu.Unlock()

	return s.world.KnownIDs(ctx, ids)
}

// askTogether looks up the ids at once, in a busy service with this number of
// running requests. It returns the ids that were shown to be new.
func askTogether(ctx context.Context, store txn.Store, running int, ids ...string) (fresh []string) {
	l := &lookups{lastArrival: time.Now()}

	isNew := make([]bool, len(ids))
	var asking sync.WaitGroup
	for i, id := range ids {
		asking.Go(func() { isNew[i] = l.isNew(ctx, store, id, running, false) })
	}
	asking.Wait()

	for i, id := range ids {
		if isNew[i] {
			fresh = append(fresh, id)
		}
	}

	return fresh
}

func TestLookupsShareAQuery(t *testing.T) {
	for name, c := range map[string]struct {
		running     int
		fails       bool
		wantNew     string
		wantQueries string
		wantWait    time.Duration
	}{
		"a full query begins at once":     {10, false, "[a c]", "[[a c stored]]", 0},
		"others are not awaited for long": {32, false, "[a c]", "[[a c stored]]", lookupWait},
		"nobody waits under light load":   {7, false, "[]", "[]", 0},
		"an error proves nothing":         {10, true, "[]", "[[a c stored]]", 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := &countingStore{world: newWorld(t)}
				store.rows["stored"] = &txn.Transaction{ID: "stored"}
				if c.fails {
					store.find = func(context.Context, string) (*txn.Transaction, error) {
						return nil, errors.New("broken")
					}
				}

				began := time.Now()
				fresh := askTogether(t.Context(), store, c.running, "a", "stored", "c")

				if got := fmt.Sprint(fresh); got != c.wantNew {
					t.Errorf("got the new ids %s, want %s", got, c.wantNew)
				}
				if got := fmt.Sprint(store.queries); got != c.wantQueries {
					t.Errorf("got the queries %s, want %s", got, c.wantQueries)
				}
				if got := time.Since(began); got != c.wantWait {
					t.Errorf("waited %s, want %s", got, c.wantWait)
				}
			})
		})
	}
}

// The lookup beside a slow attempt reads no row for a new id, even under light load.
func TestLikelyNewIDNeedsNoRow(t *testing.T) {
	store := newWorld(t)
	store.rows["stored"] = &txn.Transaction{ID: "stored"}

	for id, want := range map[string]bool{"new": true, "stored": false} {
		if got := new(lookups).isNew(t.Context(), store, id, 1, true); got != want {
			t.Errorf("%s: got new: %t, want %t", id, got, want)
		}
	}
}

// A row can appear after a query has begun, so a later request must not use its
// answer. Nor may that request wait for a query that hangs.
func TestLookupNeverJoinsARunningQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &countingStore{world: newWorld(t)}
		store.find = func(ctx context.Context, id string) (*txn.Transaction, error) {
			if id == "hangs" {
				<-ctx.Done()
			}
			return nil, txn.ErrNotFound
		}

		l := &lookups{lastArrival: time.Now()}
		go l.isNew(t.Context(), store, "hangs", 32, false)
		time.Sleep(lookupWait)
		synctest.Wait()

		l.lastArrival = time.Now()
		if !l.isNew(t.Context(), store, "later", 32, false) {
			t.Error("got no answer, want the id to be new")
		}
		want := "[[hangs] [later]]"
		if got := fmt.Sprint(store.queries); got != want {
			t.Errorf("got the queries %s, want %s", got, want)
		}
	})
}

// Repeated requests run nothing, also if they share a query with new ones.
func TestRepeatsUnderLoadRunNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const requests = 40
		w := newWorld(t)
		for n := 0; n < requests; n += 2 {
			if _, err := w.submit("handler", fmt.Sprint("tx-", n)); err != nil {
				t.Fatal(err)
			}
		}

		// Slow transactions keep all requests running at once.
		var runs atomic.Int32
		w.run = func(a *txn.Attempt) txn.Outcome {
			runs.Add(1)
			time.Sleep(time.Millisecond)
			return w.commit(a)
		}
		store := &countingStore{world: w}
		w.service.store = store

		var posting sync.WaitGroup
		for _, first := range []int{1, 0} { // the new ids, and then the repeated ones
			for n := first; n < requests; n += 2 {
				posting.Go(func() {
					got, err := w.submit("handler", fmt.Sprint("tx-", n))
					if want := n%2 == 0; err != nil || got.Replayed != want {
						t.Errorf("tx-%d: got %+v (%v), want replayed: %t", n, got, err, want)
					}
				})
				synctest.Wait()
			}
		}
		posting.Wait()

		if got := runs.Load(); got != requests/2 {
			t.Errorf("got %d local transactions, want %d", got, requests/2)
		}
		if !slices.Contains(slices.Concat(store.queries...), "tx-2") {
			t.Errorf("got the queries %v, want repeated ids among them", store.queries)
		}
	})
}

// An attempt with an unknown outcome has no row that a shared query could find.
func TestRepeatOfAnUndecidedAttemptUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		var runs atomic.Int32
		w.run = func(a *txn.Attempt) txn.Outcome {
			if a.Request.ID == "undecided" {
				runs.Add(1)
			}
			time.Sleep(time.Second)
			return txn.Outcome{Kind: txn.OutcomeUnknown, Err: errors.New("lost")}
		}
		_, _ = w.submit("plain", "undecided")

		var others sync.WaitGroup
		for n := range 20 {
			others.Go(func() { _, _ = w.submit("plain", fmt.Sprint("tx-", n)) })
		}
		synctest.Wait()
		got, err := w.submit("plain", "undecided")
		others.Wait()

		wantState(t, got, err, txn.StateUnknown, txn.DeliveryNone)
		if got := runs.Load(); got != 1 {
			t.Errorf("got %d local transactions, want 1", got)
		}
	})
}
