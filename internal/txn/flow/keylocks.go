package flow

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/gate"
)

// maxWaiting is how many requests may wait for one ordered shard key in a
// process. Each takes some milliseconds, so all finish before their clients
// give up.
const maxWaiting = 64

// usualWaiting is how many requests wait for a busy key that keeps up with them.
const usualWaiting = 4

// orderedKey identifies an ordered shard key: requests with the same topic and key
// share one lock.
type orderedKey struct{ topic, shardKey string }

// keyLocks lets one request per key work at a time, first come first served. So a
// stuck key uses only one connection and one half message, however many
// requests wait for it. The zero value is ready.
type keyLocks struct {
	mu      sync.Mutex
	waiting map[orderedKey][]chan struct{} // waiting requests; a key with an entry is held, even if the entry is empty
}

// take returns when the caller holds the key lock; the caller must then call l.release.
// It fails after the timeout, or at once if too many requests wait. A waiting
// request does not count towards the limit of the Gate.
func (l *keyLocks) take(ctx context.Context, key orderedKey, timeout time.Duration, gatePass *gate.Pass) error {
	granted, err := l.join(key)
	if err != nil || granted == nil {
		return err
	}

	gatePass.Suspend()
	defer gatePass.Resume()

	timer := time.NewTimer(timeout)
	defer timer.Stop()

	select {
	case <-granted:
		return nil
	case <-timer.C:
		err = &txn.Error{
			Code: txn.CodeOverloaded,
			Detail: "an earlier transaction of this topic and shard key takes longer than the kind's timeout; " +
				nothingChanged,
			RetryAfter: txn.RetryAfter,
			Cause:      ctx.Err(),
		}
	case <-ctx.Done():
		err = txn.Errorf(txn.CodeConflict,
			"the request was cancelled while it waited for earlier ones of its shard key; nothing was changed")
	}

	if l.quit(key, granted) {
		return err
	}
	return nil // the lock was granted just as the wait ended
}

// join takes the lock and returns nil if the key is free. Otherwise it returns
// a channel that is closed when the lock is granted.
func (l *keyLocks) join(key orderedKey) (granted chan struct{}, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	waiting, held := l.waiting[key]
	switch {
	case len(waiting) >= maxWaiting:
		return nil, &txn.Error{
			Code:       txn.CodeKeyOverloaded,
			Detail:     "too many transactions wait for earlier ones of this topic and shard key; nothing was changed",
			RetryAfter: txn.RetrySoon,
		}
	case held:
		granted = make(chan struct{})
		l.waiting[key] = append(waiting, granted)
		return granted, nil
	case l.waiting == nil:
		l.waiting = make(map[orderedKey][]chan struct{})
	}

	l.waiting[key] = nil
	return nil, nil
}

// quit removes a waiting request. It returns false if the request already holds
// the lock.
func (l *keyLocks) quit(key orderedKey, granted chan struct{}) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	i := slices.Index(l.waiting[key], granted)
	if i < 0 {
		return false
	}

	l.waiting[key] = slices.Delete(l.waiting[key], i, i+1)
	return true
}

// release passes the lock on to the next request, if one waits.
func (l *keyLocks) release(key orderedKey) {
	l.mu.Lock()
	defer l.mu.Unlock()

	waiting := l.waiting[key]
	if len(waiting) == 0 {
		delete(l.waiting, key)
		return
	}

	close(waiting[0])
	l.waiting[key] = waiting[1:]
}

// hasQueue reports whether more requests wait for some key than usual. The gate
// does not see them.
func (l *keyLocks) hasQueue() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, waiting := range l.waiting {
		if len(waiting) > usualWaiting {
			return true
		}
	}

	return false
}
