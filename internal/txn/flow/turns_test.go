package flow

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

func wantRefused(t *testing.T, err error, code txn.Code) {
	t.Helper()
	if e, ok := errors.AsType[*txn.Error](err); !ok || e.Code != code {
		t.Errorf("got %v, want %s", err, code)
	}
}

// TestTurnsLetOneThrough: one request at a time works on a key, first come
// first served. Other keys are not affected.
func TestTurnsLetOneThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l keyLocks
		key := turnKey{"t", "a"}
		other := turnKey{"t", "b"}
		if err := l.take(t.Context(), key, time.Second, nil); err != nil {
			t.Fatal(err)
		}

		var mu sync.Mutex
		var order []int
		for i := range 5 {
			go func() {
				if err := l.take(t.Context(), key, time.Minute, nil); err != nil {
					t.Error(err)
				}
				mu.Lock()
				order = append(order, i)
				mu.Unlock()
				l.release(key)
			}()
			synctest.Wait()
		}

		if err := l.take(t.Context(), other, time.Second, nil); err != nil {
			t.Errorf("another key: %v", err)
		}
		if len(order) > 0 {
			t.Errorf("%v went through beside the first", order)
		}

		l.release(key)
		synctest.Wait()
		for i, n := range order {
			if i != n {
				t.Errorf("got %v, want them as they came", order)
				break
			}
		}

		l.release(other)
		if len(order) != 5 || len(l.held) > 0 {
			t.Errorf("%d went through, and %d keys are left", len(order), len(l.held))
		}
	})
}

func TestTurnsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l keyLocks
		key := turnKey{"t", "a"}
		if err := l.take(t.Context(), key, time.Second, nil); err != nil {
			t.Fatal(err)
		}

		gone, leave := context.WithCancel(t.Context())
		errs := make(chan error, assuredPlaces)
		for i := range assuredPlaces {
			ctx := t.Context()
			if i == 0 {
				ctx = gone
			}
			go func() { errs <- l.take(ctx, key, time.Second, nil) }()
		}
		synctest.Wait()

		wantRefused(t, l.take(t.Context(), key, time.Second, nil), txn.CodeKeyOverloaded)

		leave()
		wantRefused(t, <-errs, txn.CodeConflict)

		begin := time.Now()
		for range assuredPlaces - 1 {
			wantRefused(t, <-errs, txn.CodeOverloaded)
		}
		if took := time.Since(begin); took != time.Second {
			t.Errorf("they waited %s, want the timeout of a second", took)
		}

		l.release(key)
		if len(l.held) > 0 || l.waiting != 0 {
			t.Errorf("%d keys and %d requests are left", len(l.held), l.waiting)
		}
		if err := l.take(t.Context(), key, time.Second, nil); err != nil {
			t.Errorf("after all have gone: %v", err)
		}
	})
}

// countPlaces lets a key serve some turns at a pace, and returns how many requests
// may then wait for it.
func countPlaces(l *keyLocks, key turnKey, turns int, pace time.Duration) (places int) {
	joins := func() bool {
		_, err := l.join(key, maxExpectedWait)
		return err == nil
	}

	joins()
	for range turns {
		joins()
		time.Sleep(pace)
		l.release(key)
	}

	for joins() {
		places++
	}
	return places
}

func TestFastKeysHaveFurtherPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := keyLocks{maxWaiting: 512}

		// The requests of each key stay while the next keys are tried.
		for _, c := range []struct {
			key   string
			turns int
			pace  time.Duration
			want  int
		}{
			{"stuck", 0, 0, 64},
			{"slow", 10, 100 * time.Millisecond, 64},
			{"fast", 10, 10 * time.Millisecond, 200},
			{"takes the rest", 10, time.Millisecond, 512 - 328},
			{"finds no rest", 10, time.Millisecond, 64},
		} {
			if got := countPlaces(&l, turnKey{"t", c.key}, c.turns, c.pace); got != c.want {
				t.Errorf("%s: %d requests may wait, want %d", c.key, got, c.want)
			}
		}
	})
}

func TestOnlyFastKeysAreCrowded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := keyLocks{maxWaiting: 512}
		countPlaces(&l, turnKey{"t", "stuck"}, 0, 0)
		countPlaces(&l, turnKey{"t", "slow"}, 10, 100*time.Millisecond)

		fast := turnKey{"t", "fast"}
		for waiting := countPlaces(&l, fast, 10, time.Millisecond); waiting > 0; waiting-- {
			if got, want := l.hasCrowdedKey(), waiting > 64; got != want {
				t.Fatalf("%d requests wait for the fast key: got crowded %t, want %t", waiting, got, want)
			}
			l.release(fast)
		}
	})
}
