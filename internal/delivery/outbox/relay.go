package outbox

import (
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

const (
	// relayCount and relayBytes bound the messages that wait in memory. Further rows wait in the database.
	relayCount = 10_000
	relayBytes = 32 << 20
	// sweepEvery is the interval of the search for messages in memory that cannot be sent soon.
	sweepEvery = 250 * time.Millisecond
)

// relay keeps new rows of this process in memory until their messages are sent, so that nobody has to claim them. It is
// safe for concurrent use. The zero value is ready.
type relay struct {
	mu     sync.Mutex
	groups map[txn.Group][]txn.Claim // sorted by WriteBefore of their leases
	count  int
	bytes  int
	closed bool
}

// hasRoom reports whether there is room for one more row.
func (r *relay) hasRoom() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isOpen()
}

func (r *relay) isOpen() bool { return !r.closed && r.count < relayCount && r.bytes < relayBytes }

// add adds a row, unless there is no room or its lease is too old. It sorts the rows, because their leases do not begin in
// the order of the calls: some COMMITs take longer, and the process may have been stopped for a moment.
func (r *relay) add(name txn.Group, c txn.Claim) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isOpen() || time.Now().After(c.Lease.WriteBefore) {
		return false
	}
	if r.groups == nil {
		r.groups = make(map[txn.Group][]txn.Claim)
	}
	all := r.groups[name]
	place := len(all)
	for place > 0 && c.Lease.WriteBefore.Before(all[place-1].Lease.WriteBefore) { // rarely more than a few steps
		place--
	}
	r.groups[name] = slices.Insert(all, place, c)
	r.count++
	r.bytes += len(c.Message.Body)
	return true
}

// take removes and returns up to limit rows of a group. The ones whose leases began first come first.
func (r *relay) take(name txn.Group, limit int) []txn.Claim {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cut(name, limit)
}

func (r *relay) cut(name txn.Group, n int) []txn.Claim {
	all := r.groups[name]
	n = min(n, len(all))
	if n == len(all) {
		delete(r.groups, name)
	} else {
		r.groups[name] = all[n:]
	}
	for _, c := range all[:n] {
		r.count--
		r.bytes -= len(c.Message.Body)
	}
	return all[:n:n]
}

// sweep removes and returns all rows of groups for which isOpen is false, and rows whose WriteBefore has passed.
func (r *relay) sweep(isOpen func(txn.Group) bool) (swept []txn.Claim) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	for name, all := range r.groups {
		n := len(all)
		if isOpen(name) {
			n = 0
			for n < len(all) && now.After(all[n].Lease.WriteBefore) {
				n++
			}
		}
		swept = append(swept, r.cut(name, n)...)
	}
	return swept
}

// close removes all rows, and accepts no more.
func (r *relay) close() (all []txn.Claim) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	for name := range r.groups {
		all = append(all, r.cut(name, len(r.groups[name]))...)
	}
	return all
}
