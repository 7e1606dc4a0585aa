package flow

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// awaitHead waits until all earlier messages of an ordered transaction's key
// are visible, and reports whether they are. The requests behind it wait too, so
// it does not wait for messages that are known to be late.
func (s *Service) awaitHead(ctx context.Context, r *submission, t *txn.Transaction) bool {
	timeout := s.config.Timing.KeyHeadTimeout
	if r.Kind.Fallback == txn.FallbackOutbox {
		timeout = min(timeout, s.config.Timing.FallbackAfter-time.Since(r.arrivedAt))
	}
	if timeout <= 0 || s.deliveries.Outlook(t.Waiting()) != txn.OutlookPrompt {
		return false
	}

	ctx, cancel := withTimeoutBefore(ctx, timeout, r.deadlines.end)
	defer cancel()

	return s.store.AwaitHead(ctx, t)
}

// renew extends a lease whose WriteBefore has passed, and reports whether this
// process still holds the lease.
func (s *Service) renew(ctx context.Context, lease txn.Lease, deadline time.Time) (txn.Lease, bool) {
	ctx, cancel := withTimeoutBefore(ctx, s.config.Timing.LeaseUpdateTimeout, deadline)
	defer cancel()

	renewed, held, err := s.store.Renew(ctx, lease)
	return renewed, held && err == nil
}

// release leaves a message that was never sent to the dispatcher, which can
// continue at once. It reports whether the row is now an outbox row.
func (s *Service) release(ctx context.Context, a *txn.Attempt, lease txn.Lease, deadline time.Time) bool {
	ctx, cancel := withTimeoutBefore(ctx, s.config.Timing.LeaseUpdateTimeout, deadline)
	defer cancel()

	released, err := s.store.Release(ctx, lease)
	if err != nil {
		s.log.WarnContext(ctx, "failed to release a lease; it expires by itself", "id", lease.ID, "error", err)
		return false
	}

	s.deliveries.Wake(a.Waiting())

	return released
}

// moveToOutbox is release for a half message that cannot be committed now. The
// stored body will travel in a batch, so the half message is rolled back before
// it causes check-backs.
func (s *Service) moveToOutbox(ctx context.Context, r *submission, a *txn.Attempt, lease txn.Lease) {
	deadline := r.deadlines.end
	if !s.release(ctx, a, lease, deadline) {
		return
	}

	if r.unlockKey != nil {
		r.unlockKey()
	}

	ctx, cancel := withTimeoutBefore(ctx, s.config.Timing.RollbackTimeout, deadline)
	defer cancel()

	// One try is enough, because a check-back ends a half message that remains.
	if err := s.halves.Broker.End(ctx, a.Half, txn.DecisionRollback, time.Time{}); err != nil {
		s.log.DebugContext(ctx, "END_TRANSACTION failed; rollback not confirmed, left to a check-back",
			"message_id", a.Half.UniqKey, "error", err)
	}
}

// abort rolls back the half message of an attempt that can never commit. If the
// rollback is lost, a check-back repeats it.
func (s *Service) abort(ctx context.Context, r *submission, a *txn.Attempt) {
	s.store.EndAttempt(a.CreatedAt, false)

	endCall := s.watchCall(a, r.unlockKey)
	s.rollBack(ctx, a, r.deadlines.end)
	endCall(false) // the result is not known here, so the time is no measure
}

// rollBack drops the half message of an attempt, if it has one.
func (s *Service) rollBack(ctx context.Context, a *txn.Attempt, deadline time.Time) {
	if a.Via != txn.ViaOutbox {
		s.halves.RollBack(ctx, a.Half, deadline)
	}
}
