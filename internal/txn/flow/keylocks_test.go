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

// TestKeyLocksLetOneThrough: one request at a time works on a key, first come
// first served. Other keys are not affected.
func TestKeyLocksLetOneThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l keyLocks
		key := orderedKey{"t", "a"}
		other := orderedKey{"t", "b"}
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
		if len(order) != 5 || len(l.waiting) > 0 {
			t.Errorf("%d went through, and %d keys are left", len(order), len(l.waiting))
		}
	})
}

func TestKeyLocksAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l keyLocks
		key := orderedKey{"t", "a"}
		if err := l.take(t.Context(), key, time.Second, nil); err != nil {
			t.Fatal(err)
		}

		gone, leave := context.WithCancel(t.Context())
		errs := make(chan error, maxWaiting)
		for i := range maxWaiting {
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
		for range maxWaiting - 1 {
			wantRefused(t, <-errs, txn.CodeOverloaded)
		}
		if took := time.Since(begin); took != time.Second {
			t.Errorf("they waited %s, want the timeout of a second", took)
		}

		l.release(key)
		if len(l.waiting) > 0 {
			t.Errorf("%d keys are left", len(l.waiting))
		}
		if err := l.take(t.Context(), key, time.Second, nil); err != nil {
			t.Errorf("after all have gone: %v", err)
		}
	})
}

// Waiting requests count towards their API key's limit. So even a key that is served
// quickly must not let more of them wait.
func TestFastKeyHasNoFurtherSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l keyLocks
		key := orderedKey{"t", "hot"}
		joins := func() bool {
			_, err := l.join(key)
			return err == nil
		}

		joins()
		for range 10 {
			joins()
			time.Sleep(time.Millisecond)
			l.release(key)
		}

		slots := 0
		for slots < 1000 && joins() {
			slots++
		}
		if slots != 64 {
			t.Errorf("got %d waiting requests, want 64", slots)
		}
	})
}

// A few requests wait for each busy key. More are a queue, to which backlogs give way.
func TestKeyLocksShowAQueue(t *testing.T) {
	var l keyLocks
	key := orderedKey{"t", "a"}

	for waiting, want := range []bool{false, false, false, false, false, true, true} {
		if _, err := l.join(key); err != nil {
			t.Fatal(err)
		}
		if got := l.hasQueue(); got != want {
			t.Errorf("%d waiting: got a queue: %t, want %t", waiting, got, want)
		}
	}
}
