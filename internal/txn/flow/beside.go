package flow

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file runs an attempt beside the lookup of its id. So a repeated request
// gets its answer whatever holds the attempt up: its key, a broker, the pool, or
// a lock that PostgreSQL needs to prepare the kind's SQL.

// attemptBesideLookup makes an attempt with an id that was not looked up. If the
// lookup finds an earlier request, the answer does not wait for the attempt,
// which cannot commit and ends in the background.
func (s *Service) attemptBesideLookup(ctx context.Context, r *submission) (*txn.Transaction, error) {
	if r.Kind.Ordered { // after the answer, the attempt must leave the queue for its key
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
	}

	attempt, check := &r.running, &r.running.check
	r.check = check
	if r.Kind.Local == txn.LocalHandler {
		s.startLookup(ctx, r)
	}

	sent := r.asSent()
	s.startAttempt(ctx, r)
	if s.awaitEither(ctx, r, attempt) {
		r.unfinished = attempt.done
		return s.replay(ctx, r, sent, check.earlier, nil)
	}

	clientLeft := ctx.Err() != nil && !r.sent.Load()
	if !isFailure(attempt.err) || clientLeft {
		return attempt.transaction, attempt.err
	}

	// The failure does not matter to a repeat. The store's own error is more
	// precise than that of a failed lookup.
	s.startLookup(ctx, r)
	<-check.done
	if check.earlier != nil || check.err != nil && check.rowTime.Load() == nil {
		return s.replay(ctx, r, sent, check.earlier, check.err)
	}

	return nil, attempt.err
}

// awaitEither waits until the attempt has ended, or the lookup has found a row
// that keeps the attempt from committing. It starts the lookup when the attempt
// is overdue.
func (s *Service) awaitEither(ctx context.Context, r *submission, attempt *runningAttempt) (isRepeat bool) {
	overdue := time.NewTimer(s.overdueAfter(r))
	defer overdue.Stop()

	check := r.check
	for {
		select {
		case <-attempt.done:
			return false

		case <-overdue.C:
			if !check.storeAnswered.Load() {
				s.startLookup(ctx, r)
			}

		case <-check.done:
			// A row with an unknown outcome may still vanish.
			if check.earlier != nil && check.earlier.State != txn.StateUnknown {
				return true
			}

			<-attempt.done
			return false
		}
	}
}

// Under load, an attempt is overdue after this multiple of the usual time, but no
// later than after this multiple of Timing.LookupAfter.
const (
	overdueFactor    = 4
	maxOverdueFactor = 10
)

// overdueAfter returns how long the attempt may take before its id is looked up. In
// a busy database all attempts take long, and their lookups would add to its load.
func (s *Service) overdueAfter(r *submission) time.Duration {
	shortest := s.config.Timing.LookupAfter
	return min(max(shortest, overdueFactor*r.pass.UsualTime()), maxOverdueFactor*shortest)
}

// isFailure reports whether err ends a request without telling what its id has.
func isFailure(err error) bool {
	return err != nil && !isFinalRejection(err) && txn.CodeOf(err) != txn.CodeIdempotencyMismatch
}

// runningAttempt is an attempt in a goroutine of its own.
type runningAttempt struct {
	check idCheck

	done        chan struct{} // closed when the fields below are set
	transaction *txn.Transaction
	err         error
}

// startAttempt starts r.running.
func (s *Service) startAttempt(ctx context.Context, r *submission) {
	attempt := &r.running
	attempt.done = make(chan struct{})
	attempt.err = errGoroutineEnded

	s.background.Add(1)
	go func() {
		defer s.background.Done()
		defer close(attempt.done)
		defer recoverInto(&attempt.err)

		growStack()
		attempt.transaction, attempt.err = s.attempt(ctx, r)
	}()
}

// growStack gives a new goroutine the stack that an attempt needs. The runtime
// would otherwise move it in the middle of the attempt, with all its frames, which
// costs twice as much.
//
//go:noinline
func growStack() {
	var frame [10 << 10]byte
	runtime.KeepAlive(&frame)
}

var errGoroutineEnded = txn.Errorf(txn.CodeInternal, "the request ended without an answer")

// recoverInto turns a panic into an error, so that the process goes on.
func recoverInto(err *error) {
	if panicked := txn.Recovered(txn.PanicService, recover()); panicked != nil {
		*err = &txn.Error{Code: txn.CodeInternal, Detail: errGoroutineEnded.Detail, Cause: panicked}
	}
}

// errSuperfluous ends an attempt whose request gets its answer from the lookup.
var errSuperfluous = errors.New("the lookup of the id answers the request")

// idCheck is what an attempt shares with the lookup of its id.
type idCheck struct {
	rowTime       atomic.Pointer[time.Time] // the attempt's CreatedAt, once the attempt may write its row
	storeAnswered atomic.Bool               // the local transaction has ended
	wroteRow      atomic.Bool               // it has committed

	started atomic.Bool
	done    chan struct{} // nil until started; closed when the lookup has set the fields below
	earlier *txn.Transaction
	err     error
}

// startLookup looks the request's id up in the background, at most once. Only the
// request's own goroutine calls it.
func (s *Service) startLookup(ctx context.Context, r *submission) {
	check := r.check
	if check.started.Load() {
		return
	}
	check.done = make(chan struct{})
	check.started.Store(true)

	// The lookup may outlast the request. Cancelling it would cost a connection,
	// and fail the requests that share its query.
	ctx = context.WithoutCancel(ctx)

	s.background.Go(func() {
		defer close(check.done)
		defer recoverInto(&check.err)

		check.earlier, check.err = s.findEarlier(ctx, r)
		if check.earlier != nil && check.isOwn(check.earlier) {
			check.earlier = nil
		}
	})
}

// isOwn reports whether the attempt itself has written t. A row is known by its
// id and its time.
func (c *idCheck) isOwn(t *txn.Transaction) bool {
	own := c.rowTime.Load()
	return own != nil && t.CreatedAt.Equal(*own)
}

// beforeRun waits for a lookup that has started, and returns errSuperfluous
// unless the id is new. Without a lookup, it tells the store to check the id. c
// may be nil.
func (c *idCheck) beforeRun(a *txn.Attempt) error {
	if c == nil {
		return nil
	}

	a.MayRepeat = !c.started.Load()
	if !a.MayRepeat {
		<-c.done
		if c.earlier != nil || c.err != nil {
			return errSuperfluous
		}
	}

	c.rowTime.Store(&a.CreatedAt)
	return nil
}

// afterRun records that the store has checked the id, so a late END_TRANSACTION
// causes no lookup. c may be nil.
func (c *idCheck) afterRun(outcome txn.Outcome) {
	if c == nil {
		return
	}

	c.wroteRow.Store(outcome.Kind == txn.OutcomeCommitted || outcome.Kind == txn.OutcomePrepared)
	c.storeAnswered.Store(true)
}

// hasOwnRow reports whether the attempt has committed its row, so that a lookup
// could only find that row. c may be nil.
func (c *idCheck) hasOwnRow() bool { return c != nil && c.wroteRow.Load() }
