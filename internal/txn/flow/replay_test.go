package flow

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

func (w *world) mustSubmit(kind, id string) *txn.Transaction {
	w.t.Helper()
	got, err := w.submit(kind, id)
	if err != nil {
		w.t.Fatal(err)
	}
	return got
}

func TestNewIDAddsNoRoundTrip(t *testing.T) {
	const trip = time.Millisecond
	for kind, want := range map[string]time.Duration{
		"plain": trip, "ordered": trip, "fallback": trip, "external": trip, "handler": trip, // the half message
		"outbox": 0, "external-outbox": 0,
		"handler-outbox": trip, // the lookup, which has nothing to travel with
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.find = func(context.Context, string) (*txn.Transaction, error) {
				time.Sleep(trip)
				return nil, txn.ErrNotFound
			}
			w.sendHalf = func(_ context.Context, m txn.Message) (txn.Half, error) {
				time.Sleep(trip)
				return txn.Half{UniqKey: m.UniqKey}, nil
			}

			if got := <-w.submitInBackground(newRequest(kind, "tx-1")); got.err != nil || got.took != want {
				t.Errorf("%s: got %v after %s, want an answer after %s", kind, got.err, got.took, want)
			}
		})
	}
}

// The kind's tag and the tracestate become a part of the message, but not of the
// request's content, however the earlier request is found.
func TestRepeatIsComparedAsSent(t *testing.T) {
	for name, prepare := range map[string]func(w *world){
		"by the store":       func(*world) {},
		"beside the attempt": func(w *world) { w.beforeCheck = func() error { time.Sleep(time.Second); return nil } },
		"before the attempt": func(w *world) { w.service.kinds["plain"].kind.Selector = userSelector{} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				defer w.service.Wait()

				request := newRequest("plain", "tx-1")
				request.Tag = "created"
				if _, err := w.service.Submit(t.Context(), request); err != nil {
					t.Fatal(err)
				}
				w.mustSubmit("plain", "tx-2")

				w.service.kinds["plain"].kind.Tag = "created"
				prepare(w)

				request = newRequest("plain", "tx-2")
				request.Tracestate = "shop=2"
				if got, err := w.service.Submit(t.Context(), request); err != nil || !got.Replayed {
					t.Errorf("with a tracestate: got %+v, %v, want the stored answer", got, err)
				}

				if _, err := w.submit("plain", "tx-1"); txn.CodeOf(err) != txn.CodeIdempotencyMismatch {
					t.Errorf("without its tag: got %v, want a mismatch", err)
				}
			})
		})
	}
}

// userSelector stands for a selector that a user has written.
type userSelector struct{ txn.Selector }

func (userSelector) RunsUserCode() bool { return true }

// A repeated request gets its answer whatever holds a new one up, and leaves no half message.
func TestRepeatPassesObstacles(t *testing.T) {
	slowBroker := func(w *world) {
		w.sendHalf = func(_ context.Context, m txn.Message) (txn.Half, error) {
			time.Sleep(2 * time.Second)
			return txn.Half{UniqKey: m.UniqKey}, nil
		}
	}
	rolledBack := []string{"half key-2", "rollback key-2"}
	ran := []string{"half key-2", "reached half-sent", "rollback key-2"}

	lockedTable := func(w *world) { w.beforeCheck = func() error { time.Sleep(5 * time.Second); return nil } }
	brokenKind := func(w *world) { w.beforeCheck = func() error { return txn.Errorf(txn.CodeInternal, "no table") } }

	for name, tc := range map[string]struct {
		kind     string
		obstruct func(w *world)
		took     time.Duration
		records  []string
	}{
		"slow broker":         {"plain", slowBroker, 50 * time.Millisecond, rolledBack},
		"slow broker with Go": {"handler", slowBroker, 0, rolledBack},
		"no queue": {"plain", func(w *world) {
			w.route = func(context.Context) (txn.Route, error) {
				return txn.Route{}, txn.BrokerUnavailable(nil, "no queue")
			}
		}, 0, nil},
		"held key":                     {"ordered", func(w *world) { _, _ = w.service.keyLocks.join(orderedKey{"orders", "acme"}) }, 50 * time.Millisecond, nil},
		"locked table":                 {"plain", lockedTable, 50 * time.Millisecond, ran},
		"locked table with the outbox": {"outbox", lockedTable, 50 * time.Millisecond, []string{"reached half-sent"}},
		"broken kind":                  {"plain", brokenKind, 0, ran},
		"user's selector":              {"plain", func(w *world) { w.service.kinds["plain"].kind.Selector = userSelector{} }, 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.mustSubmit(tc.kind, "tx-1")
				w.takeRecords()
				tc.obstruct(w)

				got := <-w.submitInBackground(newRequest(tc.kind, "tx-1"))
				if got.err != nil || !got.t.Replayed || got.took != tc.took {
					t.Errorf("got %+v, %v after %s; want the first answer after %s", got.t, got.err, got.took, tc.took)
				}

				time.Sleep(time.Minute)
				w.wantRecords(tc.records...)
			})
		})
	}
}

// An attempt that outlasts its answer counts towards the limits, and Wait waits for it.
func TestAttemptOutlastsItsAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.mustSubmit("plain", "tx-1")
		w.beforeCheck = func() error { time.Sleep(5 * time.Second); return nil }

		began := time.Now()
		w.mustSubmit("plain", "tx-1")
		synctest.Wait()
		if got := w.service.gate.Working(); got != 1 {
			t.Errorf("after the answer: got %d requests at work, want 1", got)
		}

		w.service.Wait()
		if got := time.Since(began); got != 5*time.Second {
			t.Errorf("Wait returned after %s, want 5s", got)
		}
		if got := w.service.gate.Working(); got != 0 {
			t.Errorf("after Wait: got %d requests at work, want 0", got)
		}
	})
}

// The lookup of a slow request can find the request's own row.
func TestOwnRowIsNoRepeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.run = func(a *txn.Attempt) txn.Outcome {
			defer time.Sleep(time.Second)
			return w.commit(a)
		}

		got := w.mustSubmit("plain", "tx-1")
		if got.Replayed || got.Delivery != txn.DeliveryDelivered {
			t.Errorf("got %+v, want a first answer that says delivered", got)
		}
	})
}

// Another replica's row that is not durable can vanish, and then the attempt commits.
func TestRowInDoubtDoesNotAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.beforeCheck = func() error { time.Sleep(time.Second); return nil }
		w.find = func(_ context.Context, id string) (*txn.Transaction, error) {
			return &txn.Transaction{ID: id, State: txn.StateUnknown}, nil
		}

		got, err := w.submit("plain", "tx-1")
		wantState(t, got, err, txn.StateCommitted, txn.DeliveryDelivered)
	})
}

func TestPanicOfAnAttemptIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.sendHalf = func(context.Context, txn.Message) (txn.Half, error) { panic("broken") }

		_, err := w.submit("plain", "tx-1")
		if _, ok := errors.AsType[*txn.Panic](err); !ok || txn.CodeOf(err) != txn.CodeInternal {
			t.Errorf("got %v, want an internal error with the panic", err)
		}
	})
}

// A burst of retries wastes one half message, and few later requests pay for it.
func TestBurstOfRepeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		for n := range 50 {
			w.mustSubmit("plain", fmt.Sprint("old-", n))
		}
		w.takeRecords()

		for n := range 50 {
			if !w.mustSubmit("plain", fmt.Sprint("old-", n)).Replayed {
				t.Errorf("request %d ran again", n)
			}
		}
		w.wantRecords("half key-51", "reached half-sent", "rollback key-51")

		lookups := 0
		w.find = func(context.Context, string) (*txn.Transaction, error) {
			lookups++
			return nil, txn.ErrNotFound
		}
		for n := range 50 {
			w.mustSubmit("plain", fmt.Sprint("new-", n))
		}
		if lookups != 8 {
			t.Errorf("got %d lookups of new ids, want 8", lookups)
		}
	})
}

// A database that is slow for all requests gets no lookups on top, and a repeat
// still passes a lock within half a second.
func TestSlowDatabaseGetsNoLookups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.beforeCheck = func() error { time.Sleep(200 * time.Millisecond); return nil }
		for n := range 20 { // the gate learns the usual time
			w.mustSubmit("plain", fmt.Sprint("old-", n))
		}

		var lookups atomic.Int32
		w.find = func(context.Context, string) (*txn.Transaction, error) {
			lookups.Add(1)
			return nil, txn.ErrNotFound
		}
		for n := range 20 {
			w.mustSubmit("plain", fmt.Sprint("new-", n))
		}
		if got := lookups.Load(); got != 0 {
			t.Errorf("got %d lookups, want 0", got)
		}

		w.find = nil
		w.beforeCheck = func() error { time.Sleep(5 * time.Second); return nil }
		got := <-w.submitInBackground(newRequest("plain", "old-0"))
		if got.err != nil || !got.t.Replayed || got.took != 500*time.Millisecond {
			t.Errorf("got %+v, %v after %s; want the first answer after 500ms", got.t, got.err, got.took)
		}
		w.service.Wait()
	})
}

// slowQueryStore answers shared queries after a second, and counts the reads of rows.
type slowQueryStore struct {
	*world
	reads atomic.Int32
}

func (s *slowQueryStore) KnownIDs(ctx context.Context, ids []string) (map[string]bool, error) {
	time.Sleep(time.Second)
	return s.world.KnownIDs(ctx, ids)
}

func (s *slowQueryStore) Find(ctx context.Context, id string) (*txn.Transaction, error) {
	s.reads.Add(1)
	return s.world.Find(ctx, id)
}

// Requests that commit while their shared query waits do not read their own rows.
func TestLateQueryReadsNoRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		store := &slowQueryStore{world: w}
		w.service.store = store
		w.beforeCheck = func() error { time.Sleep(100 * time.Millisecond); return nil }

		for n := range 40 {
			w.submitInBackground(newRequest("plain", fmt.Sprint("tx-", n)))
		}
		time.Sleep(time.Minute)

		if got := store.reads.Load(); got != 0 {
			t.Errorf("got %d reads of rows, want none", got)
		}
	})
}

// reloaded returns a service of the same process whose only kind has taken the
// place of the kind plain.
func (w *world) reloaded() *Service {
	config := w.service.config
	config.Flights = w.service.flights
	kinds := []*txn.Kind{{Name: "renamed", Timeout: 5 * time.Second}}

	return NewService(config, kinds, w, w, w, fakeDeliveries{w}, w.service.metrics, w.service.log)
}

// A repeat that a reload has made invalid waits for the first request, which may still commit.
func TestRefusedRepeatWaitsForFirstRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.beforeCheck = func() error { time.Sleep(time.Second); return nil }
		first := w.submitInBackground(newRequest("plain", "tx-1"))
		synctest.Wait()

		got, err := w.reloaded().Submit(t.Context(), newRequest("plain", "tx-1"))
		if err != nil || !got.Replayed {
			t.Errorf("got %+v, %v; want the first request's answer", got, err)
		}
		<-first
	})
}

// Without the database, nobody knows that a refused request has changed nothing.
func TestRefusalNeedsLookup(t *testing.T) {
	w := newWorld(t)
	w.find = func(context.Context, string) (*txn.Transaction, error) { return nil, errors.New("down") }

	for id, want := range map[string]txn.Code{"tx-1": txn.CodeDatabaseUnavailable, "": txn.CodeUnknownKind} {
		if _, err := w.submit("gone", id); txn.CodeOf(err) != want {
			t.Errorf("id %q: got %v, want %s", id, err, want)
		}
	}
}
