package flow

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/fingerprint"
	"github.com/txsvc/txsvc/internal/txn/gate"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// This file has the stages of a request, from top to bottom: validate, key lock,
// route, half, local, finish. txn.Stages sets their deadlines. replay.go says when a
// repeated request leaves these stages.

// Submit runs one transaction. It returns when the outcome is known, or with
// StateUnknown when the outcome cannot be found out in time. Once a half
// message is sent, Submit ignores the cancellation of ctx, because a client
// that hangs up must not cancel a COMMIT. Errors are *Error.
func (s *Service) Submit(ctx context.Context, r txn.Request) (*txn.Transaction, error) {
	// Validate: a valid request needs neither broker nor database for these checks.
	known, ok := s.kinds[r.Kind]
	if !ok {
		return s.ReplayOr(ctx, r, txn.Errorf(txn.CodeUnknownKind, "no kind has the name %q", r.Kind))
	}
	kind := known.kind

	request := &submission{
		Attempt:       txn.Attempt{Kind: kind, Request: r, Via: txn.ViaHalf},
		ownTag:        r.Tag,
		ownProperties: r.Properties,
		metrics:       known.metrics,
		sizes:         known.sizes,
	}
	if err := complete(&request.Request, kind); err != nil {
		return s.ReplayOr(ctx, r, err)
	}
	request.Fingerprint = fingerprint.Of(&r, kind) // without defaults, which change with the configuration
	request.arrivedAt = time.Now()

	pass, err := s.gate.Enter(ctx, known.gateClass)
	if err != nil {
		return nil, err
	}
	var t *txn.Transaction
	defer func() { s.leaveGate(request, t) }()
	request.pass = pass

	s.metrics.InFlight.Inc()
	defer s.metrics.InFlight.Dec()

	start := time.Now()
	request.deadlines = deadlinesFrom(known.stages, start)
	t, err = s.submitOnce(ctx, request)

	metrics.Observe(request.metrics.Total, start)
	countOutcome(request.metrics, t, err)
	if err == nil && !t.Replayed {
		s.metrics.Tally.Outcome(t.State)
	}

	return t, err
}

// complete gives a request the defaults of its kind, validates it, and puts its
// fields into the form in which they are stored.
func complete(r *txn.Request, kind *txn.Kind) error {
	r.Tag = cmp.Or(r.Tag, kind.Tag)
	if err := r.Validate(kind); err != nil {
		return err
	}

	r.SelectorArg = txn.PresentJSON(r.SelectorArg)
	r.LocalArg = txn.PresentJSON(r.LocalArg)
	if r.ID != "" {
		r.ID = txn.FullID(r.Tenant, r.ID)
	}
	r.AddTracestate()

	return nil
}

// leaveGate ends the pass of a request with the answer t. An attempt that outlasts
// the answer keeps the pass, so that the gate bounds such attempts too.
func (s *Service) leaveGate(r *submission, t *txn.Transaction) {
	if r.unfinished == nil {
		r.pass.Leave(didAllStages(t))
		return
	}

	s.background.Go(func() {
		<-r.unfinished
		r.pass.Leave(false)
	})
}

// didAllStages reports whether a request with the answer t did the usual work,
// so that the gate can compare its time with that of other requests.
func didAllStages(t *txn.Transaction) bool {
	if t == nil || t.Replayed {
		return false
	}
	return t.State == txn.StateCommitted || t.State == txn.StatePrepared
}

// submission is a valid request on its way through the stages, with the
// deadline of each stage. It makes at most one attempt.
type submission struct {
	txn.Attempt
	ownTag        string            // see asSent
	ownProperties map[string]string // see asSent

	deadlines stageDeadlines
	routing   lazyDeadline // the context of the stage route
	// A half message was sent, or the local transaction began: a client that
	// hangs up no longer stops the request.
	sent         atomic.Bool
	metOtherKind atomic.Bool // see flight
	metrics      *metrics.KindSeries
	pass         *gate.Pass
	sizes        *provenSize

	flight     flight          // used if the request leads
	running    runningAttempt  // used if the attempt runs beside a lookup
	check      *idCheck        // nil: the id is known to be new
	unfinished <-chan struct{} // closed when an attempt that outlasts the answer ends; nil: there is none

	arrivedAt time.Time
	unlockKey func() // releases the key lock; safe to repeat; nil without a lock
}

// asSent returns the request without what complete has added to its content. The
// attempt changes the request, so only the attempt may call asSent while it runs.
func (r *submission) asSent() txn.Request {
	sent := r.Request
	sent.Tag = r.ownTag
	sent.Properties = r.ownProperties
	return sent
}

// submitOnce works on one request per id at a time. Requests that arrive
// meanwhile follow the first one and share its answer. If the first client
// hangs up before anything was sent, one of the followers takes over.
func (s *Service) submitOnce(ctx context.Context, r *submission) (*txn.Transaction, error) {
	if r.Request.ID == "" {
		r.Request.ID = txn.FullID(r.Request.Tenant, uuid.NewV7().String())
		return s.attempt(ctx, r)
	}

	r.flight = flight{leader: r, service: s}
	flight, leads := s.flights.join(r.Request.ID, &r.flight)
	deadline := flight.followUntil() // also bounds the wait for later leaders

	for !leads {
		t, err := s.follow(ctx, flight, r, deadline)
		mustLead := errors.Is(err, errLeaderLeft) || errors.Is(err, errOtherConfiguration)
		if !mustLead || time.Now().After(r.deadlines.replay()) {
			return t, err
		}
		flight, leads = s.flights.join(r.Request.ID, &r.flight)
	}

	return s.lead(ctx, flight, r)
}

// lead works on a request and gives the answer to its followers.
func (s *Service) lead(ctx context.Context, flight *flight, r *submission) (t *txn.Transaction, err error) {
	defer func() {
		flight.leaderLeft = err != nil && !r.sent.Load() && ctx.Err() != nil
		flight.metOtherKind = r.metOtherKind.Load()
		s.flights.finish(r.Request.ID, flight, t, err)
	}()

	t, err = s.replayOrAttempt(ctx, r)
	s.kinds[r.Kind.Name].caution.observe(t, err)

	return t, err
}

// attempt is one try at a request whose id has no known answer. If the process
// dies after any step, a check-back or the dispatcher reads the row and finishes
// the work: see the diagram in doc.go.
func (s *Service) attempt(ctx context.Context, r *submission) (*txn.Transaction, error) {
	// Key lock: one request of an ordered shard key works at a time. An external
	// kind that does not hold its key takes the lock when it is decided.
	if r.Kind.Ordered && (!r.Kind.IsExternal() || r.Kind.External.HoldsKey) {
		key := orderedKey{r.Kind.Topic, r.Request.ShardKey}
		if err := s.keyLocks.take(ctx, key, min(r.Kind.Timeout, time.Until(r.deadlines.keyLock())), r.pass); err != nil {
			return nil, err
		}
		r.unlockKey = sync.OnceFunc(func() { s.keyLocks.release(key) })
		defer r.unlockKey()
	}

	// Route: the queue is chosen before anything is sent.
	start := time.Now()
	a := &r.Attempt
	a.CreatedAt = s.store.Begin()
	a.RunBy = r.deadlines.run()

	ran := false
	defer func() {
		if !ran {
			s.store.EndAttempt(a.CreatedAt, false)
		}
	}()

	route, writable, err := s.route(ctx, r)
	s.metrics.Tracer.Step(ctx, &a.Message, "route", start, err)
	if err != nil {
		return nil, err
	}
	routedAt := metrics.Observe(r.metrics.Route, start)

	// Half: from here on, a client that hangs up does not stop the request,
	// because a sent half message cannot be taken back.
	ctx = context.WithoutCancel(ctx)
	r.sent.Store(true)
	a.Route = route
	if err := s.prepareMessage(ctx, r, a, writable); err != nil {
		return nil, err
	}
	if err := r.check.beforeRun(a); err != nil {
		s.abort(ctx, r, a)
		return nil, err
	}
	storedAt := metrics.Observe(r.metrics.Half, routedAt)
	s.reached("half-sent")

	// Local: the row is written with the business change, or neither is.
	ran = true
	outcome := s.run(ctx, a)
	r.check.afterRun(outcome)
	s.metrics.Tracer.Step(ctx, &a.Message, "local transaction", storedAt, outcome.Err)
	ranAt := metrics.Observe(r.metrics.Local, storedAt)

	// Finish: the row decides how the half message ends and what the client is told.
	t, err := s.finish(ctx, r, a, outcome)
	metrics.Observe(r.metrics.End, ranAt)
	return t, err
}

// run runs the local transaction. For an external kind it stores a prepared row
// instead, which waits for the participant.
func (s *Service) run(ctx context.Context, a *txn.Attempt) txn.Outcome {
	if a.Kind.IsExternal() {
		return s.store.Prepare(ctx, a)
	}
	return s.store.Run(ctx, a)
}

// finish acts on the outcome of the local transaction. Only this function
// decides how the half message of a request ends: commit if the row is
// committed, rollback if the row can never be committed or has moved to the
// outbox, and no END_TRANSACTION while the outcome is not certain.
func (s *Service) finish(
	ctx context.Context, r *submission, a *txn.Attempt, o txn.Outcome,
) (t *txn.Transaction, err error) {
	switch o.Kind {
	case txn.OutcomeCommitted:
		s.reached("committed")
		t = o.Transaction
		switch s.deliver(ctx, r, a, o) {
		case leftPending:
			s.store.EndAttempt(a.CreatedAt, true)
		case buffered:
		case confirmed:
			t.Delivery = txn.DeliveryDelivered
			t.DeliveredAt = time.Now().UTC().Truncate(time.Microsecond) // PostgreSQL stores microseconds
			s.store.MarkDelivered(t.ID, t.DeliveredAt, a.Kind.Ordered)
			s.store.EndAttempt(a.CreatedAt, true)
			s.metrics.Delivered("half", t.Topic, t.Route.Queue)
		}
	case txn.OutcomePrepared:
		s.reached("prepared")
		t = o.Transaction
		s.store.EndAttempt(a.CreatedAt, false)
	case txn.OutcomeRejected:
		s.abort(ctx, r, a)
		err = rejectionError(o.Transaction)
	case txn.OutcomeTaken:
		s.abort(ctx, r, a)
		t, err = s.replay(ctx, r, r.asSent(), o.Transaction, nil)
	case txn.OutcomeUnknown:
		s.log.WarnContext(ctx, "the outcome of COMMIT is unknown; finding it out in the background",
			"id", a.Request.ID, "kind", a.Kind.Name, "error", o.Err)
		t = unknownTransaction(a)
		a.MarkUndecided()
		s.deliveries.Add(a)
	default:
		s.abort(ctx, r, a)
		err = o.Err
	}

	if t != nil {
		updatePendingReasons(t, s.deliveries)
	}
	return t, err
}

// deliveryProgress says how far a request got with the message of its committed
// transaction.
type deliveryProgress int

const (
	// The message is left to the dispatcher, which begins when the lease ends or
	// is released.
	leftPending deliveryProgress = iota
	// The outbox of this process sends the message from memory.
	buffered
	// The broker says that the message is visible.
	confirmed
)

// deliver makes the message of a committed transaction visible: it ends the
// half message, or leaves the message to the outbox.
func (s *Service) deliver(ctx context.Context, r *submission, a *txn.Attempt, o txn.Outcome) deliveryProgress {
	deadline := r.deadlines.end
	t := o.Transaction
	lease := o.Lease
	committedAt := time.Now()

	switch {
	case t.Delivery == txn.DeliveryDelivered:
		return leftPending // another process delivered the message and marked the row
	case a.Via == txn.ViaOutbox:
		return s.deliverByOutbox(ctx, a, o, deadline)
	case a.Kind.Ordered && !o.Head && !s.awaitHead(ctx, r, t):
		s.moveToOutbox(ctx, r, a, lease)
		return leftPending
	}

	if time.Now().After(lease.WriteBefore) {
		var held bool
		lease, held = s.renew(ctx, lease, deadline)
		if !held {
			return leftPending
		}
	}

	if s.deliveries.IsHeld(a.Waiting(), o.Lease) {
		s.moveToOutbox(ctx, r, a, lease)
		return leftPending
	}

	stored := StoredHalf{Half: a.Half, Topic: a.Kind.Topic, Queue: a.Route.Queue, Since: a.CreatedAt}
	endCall := s.watchCall(a, r.unlockKey)
	err := s.halves.Commit(ctx, stored, lease.WriteBefore, deadline)
	endCall(err == nil)
	s.reached("end-answered")
	if err == nil {
		s.metrics.Tally.Visible(committedAt)
		return confirmed
	}

	// If the reply is lost, the broker may still execute the END_TRANSACTION.
	// So the dispatcher sends another one only after the lease has ended and
	// evidence shows that this one had no effect; see delivery/courier/doubt.go.
	s.metrics.Deliveries.WithLabelValues("half", "unconfirmed").Inc()
	s.log.WarnContext(ctx, "END_TRANSACTION failed; commit not confirmed, left to the dispatcher",
		"id", t.ID, "kind", t.Kind, "error", err)
	if txn.IsUnsent(err) { // the broker will not execute it, so the dispatcher need not wait
		s.moveToOutbox(ctx, r, a, lease)
	} else if a.Kind.Ordered { // the key has a backlog from now on
		s.deliveries.Wake(a.Waiting())
	}

	return leftPending
}

// deliverByOutbox leaves the message of a committed transaction without a half
// message to the outbox. The outbox of this process sends it from memory if it
// can; otherwise the next process that claims the row sends it.
func (s *Service) deliverByOutbox(
	ctx context.Context, a *txn.Attempt, o txn.Outcome, deadline time.Time,
) deliveryProgress {
	t := o.Transaction
	switch {
	case !o.Leased:
		s.deliveries.Wake(t.Waiting())
	case s.deliveries.Buffer(claimOf(a, o)):
		return buffered
	default:
		s.release(ctx, a, o.Lease, deadline)
	}
	return leftPending
}

// claimOf returns the claim of an attempt on the row that it has just committed.
func claimOf(a *txn.Attempt, o txn.Outcome) txn.Claim {
	m := a.Message
	if a.Kind.Body == txn.BodyResult {
		m.Body = o.Transaction.Result
	}

	return txn.Claim{
		Lease:       o.Lease,
		Half:        a.Half,
		Message:     m,
		Outbox:      true,
		First:       txn.NoHalf,
		CreatedAt:   o.Transaction.CreatedAt,
		Attempts:    1,
		CommittedAt: time.Now(),
	}
}
