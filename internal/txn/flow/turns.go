package flow

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/gate"
)

const (
	// assuredPlaces is how many requests may always wait for one ordered shard key
	// in a process.
	assuredPlaces = 64
	// Further requests may wait if they can expect their turn within maxExpectedWait.
	// A busy key fills the assured places in a tenth of a second, so each short lack
	// of CPU would refuse requests.
	maxExpectedWait = 2 * time.Second
)

// turnKey identifies an ordered shard key: requests with the same topic and key
// take turns.
type turnKey struct{ topic, shardKey string }

// keyLocks lets one request per key work at a time, first come first served. So a
// stuck key uses only one connection and one half message, however many
// requests wait for it. The zero value is ready.
type keyLocks struct {
	// While so many requests wait, each key has only its assured places. So busy
	// keys leave room for other requests.
	maxWaiting int

	mu      sync.Mutex
	held    map[turnKey]*heldKey
	waiting int // requests of all keys
}

// heldKey is a key that requests have held without a break.
type heldKey struct {
	since   time.Time
	served  int // turns that have ended
	waiting []chan struct{}
}

// servesWithin reports whether a new request would get its turn within d, at the
// key's pace so far.
func (k *heldKey) servesWithin(d time.Duration) bool {
	if k.served == 0 {
		return false
	}

	pace := time.Since(k.since) / time.Duration(k.served)
	return pace*time.Duration(len(k.waiting)) < d
}

// take returns when it is the caller's turn; the caller must then call l.release.
// It fails after the timeout, or at once if too many requests wait. A waiting
// request does not count towards the limit of the Gate.
func (l *keyLocks) take(ctx context.Context, key turnKey, timeout time.Duration, gatePass *gate.Pass) error {
	turn, err := l.join(key, min(maxExpectedWait, timeout/2))
	if err != nil || turn == nil {
		return err
	}

	gatePass.Suspend()
	defer gatePass.Resume()

	timer := time.NewTimer(timeout)
	defer timer.Stop()

	select {
	case <-turn:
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

	if l.quit(key, turn) {
		return err
	}
	return nil // the turn came just as the wait ended
}

// join takes the turn and returns nil if the key is free. Otherwise it returns
// a channel that is closed when the turn comes.
func (l *keyLocks) join(key turnKey, patience time.Duration) (turn chan struct{}, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.held == nil {
		l.held = make(map[turnKey]*heldKey)
	}
	k := l.held[key]
	if k == nil {
		l.held[key] = &heldKey{since: time.Now()}
		return nil, nil
	}

	hasFurtherPlace := l.waiting < l.maxWaiting && k.servesWithin(patience)
	if len(k.waiting) >= assuredPlaces && !hasFurtherPlace {
		return nil, &txn.Error{
			Code:       txn.CodeKeyOverloaded,
			Detail:     "too many transactions wait for earlier ones of this topic and shard key; nothing was changed",
			RetryAfter: txn.RetrySoon,
		}
	}

	turn = make(chan struct{})
	k.waiting = append(k.waiting, turn)
	l.waiting++
	return turn, nil
}

// quit removes a waiting request. It returns false if the request already has
// the turn.
func (l *keyLocks) quit(key turnKey, turn chan struct{}) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	k := l.held[key]
	i := slices.Index(k.waiting, turn)
	if i < 0 {
		return false
	}

	k.waiting = slices.Delete(k.waiting, i, i+1)
	l.waiting--
	return true
}

// release ends the caller's turn and starts the next one.
func (l *keyLocks) release(key turnKey) {
	l.mu.Lock()
	defer l.mu.Unlock()

	k := l.held[key]
	if len(k.waiting) == 0 {
		delete(l.held, key)
		return
	}

	close(k.waiting[0])
	k.waiting = k.waiting[1:]
	k.served++
	l.waiting--
}

// hasCrowdedKey reports whether a key uses more than its assured places. A stuck or
// slow key gets no further places, and would gain nothing from free cores.
func (l *keyLocks) hasCrowdedKey() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, k := range l.held {
		if len(k.waiting) > assuredPlaces {
			return true
		}
	}

	return false
}
