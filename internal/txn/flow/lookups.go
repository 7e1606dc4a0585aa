package flow

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

const (
	// lookupWait is the longest time that an id waits for others to share its
	// query.
	lookupWait = 5 * time.Millisecond
	// lookupReserve is the number of running requests that no query waits for.
	// Half of the others share a query, while the rest keep the database and
	// the broker busy. So under light load, no request waits.
	lookupReserve = 4
	// maxLookupIDs bounds a query, because larger ones save no more.
	maxLookupIDs = 32
)

// lookups lets concurrent requests share the query whether their ids are new.
// Nearly all ids are new, and the round trip costs far more than the search.
//
// A query begins after all of its requests have arrived, so it sees each row that
// a request's own query would have seen. The zero value is ready.
type lookups struct {
	mu          sync.Mutex
	gathering   *lookup // nil: no request waits for others
	lastArrival time.Time
}

// lookup is one shared query. Its first request runs it.
type lookup struct {
	ids  []string
	size int           // the query begins with this number of ids
	full chan struct{} // closed when ids has that size

	done  chan struct{} // closed when the fields below are set
	known map[string]bool
	err   error
}

// isNew reports whether a query has shown that no transaction has the id.
// running is the number of requests that are being worked on.
//
// After false, the caller has to read the row itself. That is also the answer after an
// error, which another request may have caused. Under light load, only an id that is
// likely new gets a query, because a repeat needs its row anyway.
func (l *lookups) isNew(ctx context.Context, store txn.Store, id string, running int, isLikelyNew bool) bool {
	shared, isFirst := l.join(id, running)
	if shared == nil {
		return isLikelyNew && isNewAlone(ctx, store, id)
	}

	if isFirst {
		l.run(ctx, store, shared)
	}

	select {
	case <-shared.done:
		return shared.err == nil && !shared.known[id]
	case <-ctx.Done():
		return false
	}
}

// isNewAlone asks about one id, which costs a fraction of the query for its row.
func isNewAlone(ctx context.Context, store txn.Store, id string) bool {
	known, err := store.KnownIDs(ctx, []string{id})
	return err == nil && !known[id]
}

// join adds the id to the next query. It returns nil if no other request is
// likely to come in time.
func (l *lookups) join(id string, running int) (shared *lookup, isFirst bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	isBusy := now.Sub(l.lastArrival) < lookupWait
	l.lastArrival = now

	if l.gathering == nil {
		size := min((running-lookupReserve)/2, maxLookupIDs)
		if size < 2 || !isBusy {
			return nil, false
		}

		l.gathering = &lookup{size: size, full: make(chan struct{}), done: make(chan struct{})}
		isFirst = true
	}

	shared = l.gathering
	shared.ids = append(shared.ids, id)
	if len(shared.ids) == shared.size {
		l.gathering = nil
		close(shared.full)
	}

	return shared, isFirst
}

// run waits for further ids, and then asks the database about all of them.
func (l *lookups) run(ctx context.Context, store txn.Store, shared *lookup) {
	shared.err = context.Canceled // stays if the store panics
	defer close(shared.done)

	timer := time.NewTimer(lookupWait)
	defer timer.Stop()

	select {
	case <-shared.full:
	case <-timer.C:
	}

	l.mu.Lock()
	if l.gathering == shared {
		l.gathering = nil
	}
	l.mu.Unlock()

	shared.known, shared.err = store.KnownIDs(ctx, shared.ids)
}
