package flow

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/fingerprint"
)

// This file finds the answer of a repeated request. Nearly all ids are new, so a
// request does not wait for a lookup of its id:
//
//   - The store checks the id in the round trip of the local transaction, before
//     the kind's SQL; see txn.Attempt.MayRepeat.
//   - A handler in Go runs before that round trip, so its id is looked up while
//     the half message travels.
//   - A request that fails or is held up on its way looks its id up then.

// replayOrAttempt answers a request whose id the client has chosen.
func (s *Service) replayOrAttempt(ctx context.Context, r *submission) (*txn.Transaction, error) {
	r.mayRepeat = true
	if s.shouldLookUpFirst(r) {
		if earlier, err := s.replay(ctx, r); earlier != nil || err != nil {
			return earlier, err
		}
	}

	t, err := s.attempt(ctx, r)

	// The attempt has failed before it reached the database.
	if r.mayRepeat && ctx.Err() == nil {
		if earlier, err := s.replay(ctx, r); earlier != nil || err != nil {
			return earlier, err
		}
	}

	return t, err
}

// shouldLookUpFirst reports whether the id is looked up before the attempt begins.
func (s *Service) shouldLookUpFirst(r *submission) bool {
	kind := r.kind
	hasHandlerFirst := kind.Local == txn.LocalHandler && kind.Via == txn.ViaOutbox
	if hasHandlerFirst || txn.RunsUserCode(kind.Selector) {
		return true
	}

	isUndecided := s.deliveries.Find(r.ID) != nil
	wouldQueue := kind.Ordered && s.turns.isHeld(turnKey{kind.Topic, r.ShardKey})

	return isUndecided || wouldQueue || s.kinds[r.Kind].caution.take()
}

// prepareOrReplay calls prepareMessage, and meanwhile looks the id up if the kind
// has a handler or the broker is slow. It returns the earlier answer of the id, if
// it finds one. The caller must not use the attempt's message after an answer or
// an error.
func (s *Service) prepareOrReplay(
	ctx context.Context, r *submission, a *txn.Attempt, writable bool,
) (*txn.Transaction, error) {
	if !r.mayRepeat || r.kind.Via == txn.ViaOutbox {
		return nil, s.prepareMessage(ctx, r, a, writable)
	}

	prepared := make(chan error, 1)
	go func() { prepared <- s.prepareMessage(ctx, r, a, writable) }()

	if r.kind.Local != txn.LocalHandler {
		overdue := time.NewTimer(s.config.Timing.LookupAfter)
		defer overdue.Stop()

		select {
		case err := <-prepared:
			return nil, err
		case <-overdue.C:
		}
	}

	earlier, err := s.replay(ctx, r)
	if earlier == nil && err == nil {
		return nil, <-prepared
	}

	// The answer does not wait for the broker.
	go func() {
		if <-prepared == nil {
			s.rollBack(ctx, a, r.deadlines.end)
		}
	}()

	return earlier, err
}

// replay returns the answer of an earlier request with the same id, or nil when
// there is none. If the outcome of an earlier request is still unknown, replay
// waits a moment for it.
func (s *Service) replay(ctx context.Context, r *submission) (*txn.Transaction, error) {
	ctx, cancel := withTimeoutBefore(ctx, s.kinds[r.Kind].budget.Replay, r.deadlines.end)
	defer cancel()

	r.mayRepeat = false
	if s.deliveries.Find(r.ID) == nil && s.lookups.isNew(ctx, s.store, r.ID, s.gate.Working()) {
		return nil, nil
	}

	var settleTimeout <-chan time.Time
	for {
		// Look for the attempt before the row is read, because an undecided
		// attempt is forgotten only after its row exists.
		undecided := s.deliveries.Find(r.ID)
		t, err := s.store.Find(ctx, r.ID)
		switch {
		case err != nil && !errors.Is(err, txn.ErrNotFound):
			return nil, txn.WithNote(databaseError(err), nothingChanged)
		case err == nil && !t.Abandoned:
			updatePendingReasons(t, s.deliveries)
			return replayAnswer(t, fingerprint.For(r.original, r.kind, t))
		case undecided == nil:
			return nil, nil
		}

		if settleTimeout == nil {
			settleTimeout = time.After(s.config.Timing.SettleTimeout)
		}
		select {
		case <-undecided.Done():
			continue
		case <-settleTimeout:
		case <-ctx.Done():
		}

		t = unknownTransaction(undecided)
		t.Fingerprint = undecided.Fingerprint
		return replayAnswer(t, r.fingerprint)
	}
}

// cautiousRequests is the number of requests that look their ids up first after a
// sign of trouble. If one request in a hundred is repeated, few others pay for it.
const cautiousRequests = 8

// caution makes a kind's requests look their ids up first while clients retry or
// the database fails. Each of them would otherwise waste a half message and a
// transaction, just when the servers are struggling. The zero value is ready, and
// it is safe for concurrent use.
type caution struct{ requestsLeft atomic.Int32 }

// take reports whether the next request should be cautious.
func (c *caution) take() bool { return c.requestsLeft.Load() > 0 && c.requestsLeft.Add(-1) >= 0 }

// observe notes the answer to a request.
func (c *caution) observe(t *txn.Transaction, err error) {
	isTrouble := t != nil && (t.Replayed || t.State == txn.StateUnknown)
	if e, ok := errors.AsType[*txn.Error](err); ok {
		isTrouble = e.Replayed || e.Code == txn.CodeIdempotencyMismatch || e.Code == txn.CodeDatabaseUnavailable
	}

	if isTrouble {
		c.requestsLeft.Store(cautiousRequests)
	}
}
