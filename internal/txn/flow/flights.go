package flow

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/gate"
)

// flight is the work of this process on one id that a client has chosen. The
// first request with the id, the leader, does the work. Later ones, the
// followers, wait for its answer. Followers may read the fields below done only
// after done is closed.
type flight struct {
	leader      *submission   // followers read only its deadlines and its Fingerprint
	service     *Service      // the leader's
	done        chan struct{} // made for the first follower
	transaction *txn.Transaction
	err         error
	leaderLeft  bool // the leader's client hung up before anything was sent
	// The id has a transaction of another kind, so the answer depends on the
	// leader's path and key.
	metOtherKind bool
}

// followUntil returns the time until which a follower waits for the leader.
func (f *flight) followUntil() time.Time { return f.leader.deadlines.end.Add(txn.FollowSlack) }

// await waits until the flight has ended, at most until the deadline.
func (f *flight) await(ctx context.Context, pass *gate.Pass, deadline time.Time) error {
	timeout := time.NewTimer(time.Until(deadline))
	defer timeout.Stop()

	pass.Suspend()
	defer pass.Resume()

	select {
	case <-f.done:
		return nil
	case <-ctx.Done():
		return txn.IDBusy(nil, "the request was cancelled while it waited for another request with the same id")
	case <-timeout.C:
		return txn.IDBusy(nil, "a request with the same id is still running")
	}
}

// Flights holds the ids that this process is working on. The zero value is ready.
type Flights struct {
	mu   sync.Mutex
	byID map[string]*flight
}

// join returns the flight of the id. If there was none, the caller leads with its
// own flight, and must call finish before its own deadline.
func (f *Flights) join(id string, own *flight) (_ *flight, leads bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if current := f.findLocked(id); current != nil {
		return current, false
	}

	if f.byID == nil {
		f.byID = make(map[string]*flight)
	}
	f.byID[id] = own
	return own, true
}

// find returns the flight of the id, or nil. The caller may await the flight.
func (f *Flights) find(id string) *flight {
	f.mu.Lock()
	defer f.mu.Unlock()

	return f.findLocked(id)
}

func (f *Flights) findLocked(id string) *flight {
	current := f.byID[id]
	if current != nil && current.done == nil {
		current.done = make(chan struct{})
	}
	return current
}

// finish ends the flight and gives the leader's answer to the followers.
func (f *Flights) finish(id string, finished *flight, t *txn.Transaction, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	delete(f.byID, id)
	finished.transaction = t
	finished.err = err
	if finished.done != nil {
		close(finished.done)
	}
}
