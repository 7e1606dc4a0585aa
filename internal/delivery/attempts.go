package delivery

import (
	"context"
	"slices"
	"sync"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// attempts finds out the outcome of attempts whose COMMIT got no answer. It is
// safe for concurrent use. It only keeps them in memory; after the end of the
// process, check-backs decide.
type attempts struct {
	store   Store
	courier *courier.Courier
	wake    func(txn.Waiting) // starts the delivery of a pending row
	timing  txn.Timing
	metrics *metrics.Metrics

	mu   sync.Mutex
	byID map[string][]*txn.Attempt // several attempts can have the same id
}

func (as *attempts) add(a *txn.Attempt) {
	as.mu.Lock()
	defer as.mu.Unlock()

	as.byID[a.Request.ID] = append(as.byID[a.Request.ID], a)
}

func (as *attempts) find(id string) *txn.Attempt {
	as.mu.Lock()
	defer as.mu.Unlock()

	if list := as.byID[id]; len(list) > 0 {
		return list[0]
	}

	return nil
}

func (as *attempts) all() (all []*txn.Attempt) {
	as.mu.Lock()
	defer as.mu.Unlock()

	for _, list := range as.byID {
		all = append(all, list...)
	}

	return all
}

func (as *attempts) remove(decided *txn.Attempt) {
	as.mu.Lock()
	defer as.mu.Unlock()

	id := decided.Request.ID
	rest := slices.DeleteFunc(slices.Clone(as.byID[id]), func(a *txn.Attempt) bool { return a == decided })
	if len(rest) == 0 {
		delete(as.byID, id)
		return
	}

	as.byID[id] = rest
}

// decideAll tries to find out the outcome of all attempts. After the first
// error it stops, because the database does not answer.
func (as *attempts) decideAll(ctx context.Context) {
	for _, a := range as.all() {
		if !as.decide(ctx, a) {
			return
		}
	}
}

// decide tries to find out the outcome of one attempt. It returns false if the
// database does not answer.
func (as *attempts) decide(ctx context.Context, a *txn.Attempt) bool {
	ctx, cancel := context.WithTimeout(ctx, as.timing.CallTimeout)
	defer cancel()

	resolution, t, err := as.store.Decide(ctx, a.Message, a.Half)
	if err != nil {
		return false
	}

	switch resolution {
	case txn.ResolutionUndecided:
		return true
	case txn.ResolutionRollback:
		as.store.EndAttempt(a.CreatedAt, false)
		if a.Via != txn.ViaOutbox {
			as.courier.RollBack(ctx, a.Half)
		}
		as.metrics.Transactions.WithLabelValues(a.Kind.Name, "rolled_back").Inc()
	case txn.ResolutionPrepared:
		as.store.EndAttempt(a.CreatedAt, false)
		as.metrics.Transactions.WithLabelValues(a.Kind.Name, "prepared").Inc()
	default: // committed: the row is delivered when its lease ends, or at once if it has none
		as.store.EndAttempt(a.CreatedAt, true)
		as.metrics.Transactions.WithLabelValues(a.Kind.Name, "committed").Inc()
		as.metrics.Tally.Committed(1)
		as.wake(t.Waiting())
	}

	as.remove(a)
	a.Decided()

	return true
}
