package delivery

import (
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/quota"
)

const (
	// bufferCount and bufferBytes bound the messages that wait in memory.
	// Further rows wait in the database.
	bufferCount = 10_000
	bufferBytes = quota.Outbox
)

// buffer keeps new rows of this process in memory until their messages are
// sent, so that nobody has to claim them. It is safe for concurrent use. The
// zero value is ready.
type buffer struct {
	mu     sync.Mutex
	groups map[txn.Group][]txn.Claim // sorted by WriteBefore of their leases
	count  int
	bytes  int
	closed bool
}

// hasRoom reports whether there is room for one more row.
func (b *buffer) hasRoom() bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	return b.hasRoomLocked()
}

func (b *buffer) hasRoomLocked() bool {
	return !b.closed && b.count < bufferCount && b.bytes < bufferBytes
}

// add adds a row, unless there is no room or its lease is too old. It sorts the
// rows, because their leases do not begin in the order of the calls: some
// COMMITs take longer, and the process may have been stopped for a moment.
func (b *buffer) add(name txn.Group, c txn.Claim) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	if !b.hasRoomLocked() || time.Now().After(c.Lease.WriteBefore) {
		return false
	}

	if b.groups == nil {
		b.groups = make(map[txn.Group][]txn.Claim)
	}

	all := b.groups[name]
	i := len(all)
	for i > 0 && c.Lease.WriteBefore.Before(all[i-1].Lease.WriteBefore) { // rarely more than a few steps
		i--
	}

	b.groups[name] = slices.Insert(all, i, c)
	b.count++
	b.bytes += len(c.Message.Body)

	return true
}

// take removes up to limit rows of a group, and appends them to taken. The ones
// whose leases began first come first.
func (b *buffer) take(taken []txn.Claim, name txn.Group, limit int) []txn.Claim {
	b.mu.Lock()
	defer b.mu.Unlock()

	return b.removeFirst(taken, name, limit)
}

func (b *buffer) removeFirst(taken []txn.Claim, name txn.Group, n int) []txn.Claim {
	all := b.groups[name]
	n = min(n, len(all))

	b.count -= n
	for i := range n {
		b.bytes -= len(all[i].Message.Body)
	}

	taken = append(taken, all[:n]...)
	clear(all[:n])

	switch {
	case len(all) == 0:
		delete(b.groups, name)
	case n == len(all): // a busy group fills its slice again
		b.groups[name] = all[:0]
	default:
		b.groups[name] = all[n:]
	}

	return taken
}

// sweep removes and returns all rows of groups for which isOpen is false, and
// rows whose WriteBefore has passed. left has the groups that still have rows.
func (b *buffer) sweep(isOpen func(txn.Group) bool) (swept []txn.Claim, left []txn.Group) {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	for name, all := range b.groups {
		n := len(all)
		if isOpen(name) {
			n = 0
			for n < len(all) && now.After(all[n].Lease.WriteBefore) {
				n++
			}
		}

		swept = b.removeFirst(swept, name, n)
		if n < len(all) {
			left = append(left, name)
		}
	}

	return swept, left
}

// close removes all rows, and accepts no more.
func (b *buffer) close() (all []txn.Claim) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.closed = true
	for name := range b.groups {
		all = b.removeFirst(all, name, len(b.groups[name]))
	}

	return all
}
