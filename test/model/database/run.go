package database

import (
	"context"
	"errors"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/world"
)

// hangTimeout is how long after a kind's timeout the client still waits for the
// server. resolveTimeout limits the time to find out the outcome of a COMMIT
// without an answer.
const (
	hangTimeout    = 2 * time.Second
	resolveTimeout = 2 * time.Second
)

// Steps is the value of txn.Kind.Local for a local transaction with several
// round trips, like that of a Go handler. If the process dies in between,
// nobody sends COMMIT.
const Steps = "handler"

// Run runs the local transaction of the attempt; see txn.Store.
func (s *Store) Run(ctx context.Context, a *txn.Attempt) txn.Outcome {
	o, again := s.runOnce(ctx, a, false)
	for again {
		o, again = s.runOnce(ctx, a, true)
	}
	return o
}

// runReply is the server's reply to a local transaction.
type runReply struct {
	row  Row
	head bool
	err  error
}

func (s *Store) runOnce(ctx context.Context, a *txn.Attempt, reopens bool) (o txn.Outcome, again bool) {
	roll := s.w.Roll(s.life.Name, "run", a.Request.ID)
	faulty := roll.Chance(s.d.config.FaultRate) && !s.w.IsCalm()
	fate := roll.Below(3)
	if !s.life.Pass(a.Request.ID) || faulty && fate == 0 {
		world.Sleep(ctx, roll.Within(maxNetworkDelay))
		s.life.Pass(a.Request.ID)
		return unavailable(away()), false
	}

	begun := time.Now()
	answers := make(chan runReply, 1)
	hungUp := make(chan struct{})
	defer close(hungUp)
	commit := make(chan rowOptions, 1) // with Steps, the client sends its row and COMMIT in a second round trip

	e := s.era()
	w := s.d.drawWork(a, roll)
	sent := a.Kind.Local != Steps && !reopens
	if sent {
		commit <- s.rowOptionsFor(a, reopens)
	}
	s.w.After(w.requestDelay, func() { s.serve(a, !sent, w, hungUp, commit, answers) })

	limit := time.NewTimer(a.Kind.Timeout + hangTimeout)
	defer limit.Stop()
	var broken <-chan time.Time
	if faulty {
		timer := time.NewTimer(roll.Within(2 * w.runTime))
		defer timer.Stop()
		broken = timer.C
	}

	lease := txn.Lease{ID: a.Request.ID, Epoch: 1, WriteBefore: begun.Add(s.d.config.Timing.WriteTimeout)}
	for {
		var answer runReply
		select {
		case answer = <-answers:
			if !sent && answer.err == nil { // the kind's statements have run, so the client sends COMMIT
				if !s.life.Pass(a.Request.ID) {
					return unavailable(away()), false
				}
				sent = true
				lease.WriteBefore = time.Now().Add(s.d.config.Timing.WriteTimeout)
				commit <- s.rowOptionsFor(a, reopens)
				continue
			}
		case <-broken:
			s.w.Trace(s.life.Name, "Run %s %s: the connection breaks", a.Request.ID, a.Half.UniqKey)
			answer.err = away()
		case <-e.ended:
			answer.err = away()
		case <-limit.C:
			answer.err = away()
		case <-s.life.Dead():
		}

		if !s.life.Pass(a.Request.ID) {
			return unavailable(away()), false
		}
		o, again = s.toOutcome(ctx, a, answer, sent, lease)
		if s.w.Tracing() {
			s.w.Trace(s.life.Name, "Run %s %s: %d, %v", a.Request.ID, a.Half.UniqKey, o.Kind, o.Err)
		}
		return o, again
	}
}

func (s *Store) era() *era {
	s.d.mu.Lock()
	defer s.d.mu.Unlock()
	return s.d.era
}

// rowOptionsFor decides whether the attempt's row is tracked. A row that replaces a
// fence (reopens) is always explicit.
func (s *Store) rowOptionsFor(a *txn.Attempt, reopens bool) rowOptions {
	if reopens {
		s.Explicit(a.CreatedAt)
	}
	return rowOptions{reopens: reopens, tracked: !reopens && s.tracks(a)}
}

// serve is the server's side of a local transaction.
func (s *Store) serve(
	a *txn.Attempt, inSteps bool, w workPlan, hungUp <-chan struct{}, commit <-chan rowOptions, answers chan<- runReply,
) {
	t, err := s.d.open(a)
	if err != nil {
		return // the server is down; the client notices the crash, or gives up
	}

	err = t.begin()
	if err == nil {
		err = t.runBody(w)
	}
	if err == nil && inSteps {
		err = t.await(w, hungUp, commit, answers, s.life)
	} else if err == nil {
		err = t.write(<-commit)
	}
	if err == nil {
		err = t.commit(w)
	}

	if err != nil {
		t.abort()
		s.answer(answers, runReply{err: err}, w.replyDelay)
		return
	}

	time.Sleep(w.replyDelay)
	s.d.mu.Lock()
	before := s.d.rowsAhead(&t.row)
	s.d.mu.Unlock()
	head := a.Kind.Ordered && !usesOutbox(a)
	for _, r := range before {
		head = head && !s.markedAt(r.ID).IsZero()
	}

	s.answer(answers, runReply{row: t.row, head: head}, w.replyDelay)
}

func (s *Store) answer(answers chan<- runReply, r runReply, back time.Duration) {
	if errors.Is(r.err, errCrashed) {
		return
	}

	time.Sleep(back)
	select {
	case answers <- r:
	default: // the client has given up
	}
}

// await tells the client that the kind's statements have run, and writes the
// row when the client sends it with COMMIT. It returns errTimeout if the client
// is gone or idle for too long.
func (s *session) await(
	w workPlan, hungUp <-chan struct{}, commit <-chan rowOptions, answers chan<- runReply, client *world.Life,
) error {
	time.Sleep(w.replyDelay)
	answers <- runReply{}

	idle := time.NewTimer(s.a.Kind.Timeout + hangTimeout)
	defer idle.Stop()
	select {
	case l := <-commit:
		time.Sleep(w.requestDelay)
		return s.write(l)
	case <-hungUp:
	case <-client.Dead():
	case <-idle.C:
	case <-s.e.ended:
		return errCrashed
	}

	time.Sleep(w.replyDelay)
	return errTimeout
}

func unavailable(err error) txn.Outcome {
	return txn.Outcome{
		Kind: txn.OutcomeFailed,
		Err:  txn.DatabaseUnavailable(err, "the database did not answer; nothing was changed"),
	}
}

// toOutcome turns the server's answer into an outcome.
func (s *Store) toOutcome(
	ctx context.Context, a *txn.Attempt, r runReply, sent bool, lease txn.Lease,
) (o txn.Outcome, again bool) {
	rejection, rejected := errors.AsType[*txn.Rejection](r.err)

	switch {
	case r.err == nil:
		t := r.row.Transaction
		return txn.Outcome{
			Kind:        txn.OutcomeCommitted,
			Transaction: &t,
			Lease:       lease,
			Head:        r.head,
			Leased:      r.row.Tracked,
		}, false
	case rejected:
		return s.refuse(ctx, a, rejection), false
	case errors.Is(r.err, errTaken):
		return s.outcomeIfTaken(ctx, a)
	case errors.Is(r.err, errFenced):
		o, again := s.outcomeIfTaken(ctx, a)
		if again {
			return unavailable(r.err), false
		}
		return o, false
	// A statement took too long, perhaps because it waited for another attempt
	// with the id.
	case errors.Is(r.err, errTimeout):
		if o, _ := s.outcomeIfTaken(ctx, a); o.Kind == txn.OutcomeTaken {
			return o, false
		}
		return unavailable(r.err), false
	case !sent:
		return unavailable(r.err), false
	default:
		return s.resolveUnknown(ctx, a, r.err, lease), false
	}
}

func (s *Store) outcomeIfTaken(ctx context.Context, a *txn.Attempt) (o txn.Outcome, again bool) {
	t, err := s.Find(ctx, a.Request.ID)
	switch {
	case err != nil:
		return unavailable(err), false
	case t.Abandoned:
		return unavailable(errFenced), true
	default:
		return txn.Outcome{Kind: txn.OutcomeTaken, Transaction: t}, false
	}
}

// refuse stores a rejection, unless another attempt was decided in the meantime.
func (s *Store) refuse(ctx context.Context, a *txn.Attempt, rejection *txn.Rejection) txn.Outcome {
	stored, err := transaction(ctx, s, "refuse", a.Request.ID, func() (*txn.Transaction, error) {
		e := s.era()
		if err := s.d.acquire(e, e.keys, a.Request.ID, statementTimeout); err != nil {
			return nil, err
		}

		s.d.mu.Lock()
		defer s.d.mu.Unlock()
		defer release(e.keys, a.Request.ID)

		if r := s.d.rows[a.Request.ID]; r != nil && !r.Abandoned {
			return nil, nil
		}

		row := s.d.rowOf(a, txn.StateRolledBack)
		row.Rejection = rejection
		s.d.rows[a.Request.ID] = &row
		s.d.flush()

		t := row.Transaction
		return &t, nil
	})

	switch {
	case err != nil:
		return unavailable(err)
	case stored == nil:
		o, _ := s.outcomeIfTaken(ctx, a)
		return o
	default:
		return txn.Outcome{Kind: txn.OutcomeRejected, Transaction: stored}
	}
}

// resolveUnknown tries to find out the outcome of a transaction whose COMMIT was not
// answered.
func (s *Store) resolveUnknown(ctx context.Context, a *txn.Attempt, cause error, lease txn.Lease) txn.Outcome {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()

	resolution, t, err := s.Decide(ctx, a.Message, a.Half)
	switch {
	case err != nil || resolution == txn.ResolutionUndecided:
		return txn.Outcome{Kind: txn.OutcomeUnknown, Err: cause}
	case resolution == txn.ResolutionCommit, resolution == txn.ResolutionDelivered:
		return txn.Outcome{Kind: txn.OutcomeCommitted, Transaction: t, Lease: lease}
	case !t.Abandoned:
		return txn.Outcome{Kind: txn.OutcomeTaken, Transaction: t}
	default:
		return unavailable(cause)
	}
}

// AwaitHead waits until nothing before the transaction is pending in its key;
// see txn.Store.
func (s *Store) AwaitHead(ctx context.Context, t *txn.Transaction) bool {
	for interval := 2 * time.Millisecond; ; interval = min(interval*3/2, 20*time.Millisecond) {
		onItsWay, err := statement(ctx, s, "ahead", t.ID, func() map[string]bool {
			onItsWay := make(map[string]bool)
			if r := s.d.rows[t.ID]; r != nil {
				for _, other := range s.d.rowsAhead(r) {
					onItsWay[other.ID] = s.d.isOnItsWay(other)
				}
			}
			return onItsWay
		})
		if err != nil {
			return false
		}

		free, soon := true, true
		for id := range onItsWay {
			if s.markedAt(id).IsZero() {
				free = false
				soon = soon && onItsWay[id]
			}
		}
		if free || !soon {
			return free
		}

		if !world.Sleep(ctx, interval) {
			return false
		}
	}
}

// isOnItsWay reports whether a short wait for a pending row is worthwhile.
func (d *Database) isOnItsWay(r *Row) bool {
	switch {
	case d.isPublished(r):
		return true
	case r.PendingReason != "":
		return false
	case r.Outbox:
		return !d.isLate(r)
	default:
		return r.Attempts == 0 && r.Lease.After(d.now())
	}
}
