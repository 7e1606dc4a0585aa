package flow

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/fingerprint"
)

// This file finds the answer of a repeated request. Nearly all ids are new, so
// the store checks the id in the round trip of the local transaction; see
// txn.Attempt.MayRepeat. A request looks its id up in three cases:
//
//  1. Before a user's Go code runs, because a repeat must not run that code.
//  2. First of all, after a sign of trouble; see caution.
//  3. When the attempt takes long or has failed, whatever the cause.
//
// reconfigured.go looks up the ids of requests that are refused before their attempt.

// replayOrAttempt answers a request whose id the client has chosen.
func (s *Service) replayOrAttempt(ctx context.Context, r *submission) (*txn.Transaction, error) {
	if !s.shouldLookUpFirst(r) {
		return s.attemptBesideLookup(ctx, r)
	}

	earlier, err := s.findEarlier(ctx, r)
	if earlier != nil || err != nil {
		return s.replay(ctx, r, r.asSent(), earlier, err)
	}

	return s.attempt(ctx, r)
}

// shouldLookUpFirst reports whether the id is looked up before the attempt begins.
func (s *Service) shouldLookUpFirst(r *submission) bool {
	isUndecided := s.deliveries.Find(r.Request.ID) != nil
	return txn.RunsUserCode(r.Kind.Selector) || isUndecided || s.kinds[r.Kind.Name].caution.take()
}

// replay turns the result of findEarlier into the request's answer. meant is the
// result of asSent.
func (s *Service) replay(
	ctx context.Context, r *submission, meant txn.Request, earlier *txn.Transaction, err error,
) (*txn.Transaction, error) {
	if err != nil {
		return nil, err
	}

	r.metOtherKind.Store(earlier.Kind != r.Kind.Name)
	meant.Kind, err = s.meantKind(ctx, &meant, earlier)
	if err != nil {
		return nil, err
	}

	return replayAnswer(earlier, fingerprint.For(&meant, r.Kind, earlier))
}

// findEarlier returns the transaction of an earlier request with the same id, or
// nil when there is none. If the outcome of an earlier request is still unknown,
// findEarlier waits a moment for it.
func (s *Service) findEarlier(ctx context.Context, r *submission) (*txn.Transaction, error) {
	ctx, cancel := withTimeoutBefore(ctx, s.kinds[r.Kind.Name].stages.Replay, r.deadlines.end)
	defer cancel()

	return s.findByID(ctx, r.Request.ID, r.check)
}

// findByID is findEarlier without its timeout. check is nil unless an attempt
// runs beside the lookup.
func (s *Service) findByID(ctx context.Context, id string, check *idCheck) (*txn.Transaction, error) {
	isLikelyNew := check != nil // the attempt has begun without a sign of a repeat
	if s.deliveries.Find(id) == nil && s.lookups.isNew(ctx, s.store, id, s.gate.Working(), isLikelyNew) {
		return nil, nil
	}
	if check.hasOwnRow() { // committed while the shared query waited
		return nil, nil
	}

	var outcomeTimeout <-chan time.Time
	for {
		// Look for the attempt before the row is read, because an undecided
		// attempt is forgotten only after its row exists.
		undecided := s.deliveries.Find(id)
		t, err := s.store.Find(ctx, id)
		switch {
		case err != nil && !errors.Is(err, txn.ErrNotFound):
			return nil, txn.WithNote(databaseError(err), nothingChanged)
		case err == nil && !t.Abandoned:
			updatePendingReasons(t, s.deliveries)
			return t, nil
		case undecided == nil:
			return nil, nil
		}

		if outcomeTimeout == nil {
			outcomeTimeout = time.After(s.config.Timing.OutcomeTimeout)
		}
		select {
		case <-undecided.Done():
			continue
		case <-outcomeTimeout:
		case <-ctx.Done():
		}

		t = unknownTransaction(undecided)
		t.Fingerprint = undecided.Fingerprint
		return t, nil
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

// observe records the answer to a request.
func (c *caution) observe(t *txn.Transaction, err error) {
	isTrouble := t != nil && (t.Replayed || t.State == txn.StateUnknown)
	if e, ok := errors.AsType[*txn.Error](err); ok {
		isTrouble = e.Replayed || e.Code == txn.CodeIdempotencyMismatch || e.Code == txn.CodeDatabaseUnavailable
	}

	if isTrouble {
		c.requestsLeft.Store(cautiousRequests)
	}
}
