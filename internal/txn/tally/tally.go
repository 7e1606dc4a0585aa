// Package tally counts what a replica does, for the activity that operators see.
// A [Tally] counts in memory until its counts go to the database. An [Activity]
// has the stored counts of all replicas.
package tally

import (
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// The names of a Tally's counts. The last three are followed by a reason, or by
// the upper bound of a bucket in milliseconds.
const (
	tallyCommitted = "committed"
	tallySent      = "sent"
	tallyRefused   = "refused:"
	tallyFailed    = "failed:"
	tallyVisible   = "visible:"
)

// visibleBounds are the upper bounds of the buckets for the time from commit to
// visible, in milliseconds. The last bucket also has all longer times.
var visibleBounds = [...]int64{
	1, 2, 5, 10, 20, 50, 100, 200, 500, 1e3, 2e3, 5e3, 10e3, 20e3, 60e3, 120e3, 300e3, 600e3,
	1800e3, 3600e3, 6 * 3600e3, 24 * 3600e3,
}

// Tally counts in memory what one replica does, until Take hands the counts to
// the database. A request that succeeds pays for two atomic additions. A Tally
// is safe for concurrent use, and its zero value is ready.
type Tally struct {
	committed, sent atomic.Int64
	visible         [len(visibleBounds)]atomic.Int64
	backlog         atomic.Pointer[Backlog]

	mu     sync.Mutex
	others map[string]int64 // refusals and failures, by name
}

// Backlog is a count of the pending messages, with its time.
type Backlog struct {
	txn.Pending
	At time.Time
}

// Committed counts committed transactions, or messages that were published in SQL.
func (t *Tally) Committed(n int) { t.committed.Add(int64(n)) }

// Sent counts messages without a transaction.
func (t *Tally) Sent(n int) { t.sent.Add(int64(n)) }

// Refused counts a request or transaction that the client, a rule or a
// participant is responsible for. reason is a fixed word.
func (t *Tally) Refused(reason string) { t.add(tallyRefused + reason) }

// Failed counts a request that the service could not serve. reason is a fixed word.
func (t *Tally) Failed(reason string) { t.add(tallyFailed + reason) }

func (t *Tally) add(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.others == nil {
		t.others = make(map[string]int64)
	}
	t.others[name]++
}

// Visible counts a message that has just become visible.
func (t *Tally) Visible(committedAt time.Time) {
	i, _ := slices.BinarySearch(visibleBounds[:len(visibleBounds)-1], time.Since(committedAt).Milliseconds()+1)
	t.visible[i].Add(1)
}

// Outcome counts a transaction that has just got its state. The API counts
// errors, because it refuses some requests by itself.
func (t *Tally) Outcome(state txn.State) {
	switch state {
	case txn.StateCommitted:
		t.Committed(1)
	case txn.StateRolledBack:
		t.Refused(string(state))
	case txn.StateUnknown:
		t.Failed(string(state))
	case txn.StatePrepared: // it counts when it is decided
	}
}

// SetBacklog records the latest count of pending messages.
func (t *Tally) SetBacklog(b Backlog) { t.backlog.Store(&b) }

// Backlog returns the latest count of pending messages, or nil before the first one.
func (t *Tally) Backlog() *Backlog { return t.backlog.Load() }

// Take returns the counts since the last call, by name. It leaves out zeros.
func (t *Tally) Take() map[string]int64 {
	t.mu.Lock()
	counts := t.others
	t.others = nil
	t.mu.Unlock()

	if counts == nil {
		counts = make(map[string]int64)
	}

	if n := t.committed.Swap(0); n > 0 {
		counts[tallyCommitted] = n
	}
	if n := t.sent.Swap(0); n > 0 {
		counts[tallySent] = n
	}
	for i, bound := range visibleBounds {
		if n := t.visible[i].Swap(0); n > 0 {
			counts[tallyVisible+strconv.FormatInt(bound, 10)] = n
		}
	}

	return counts
}
