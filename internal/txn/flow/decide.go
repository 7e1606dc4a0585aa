package flow

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/fingerprint"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file decides prepared transactions. The participant, an operator or the
// expiry decides once, in the database; then the half message is ended.

// Decide decides up to MaxDecisions transactions and returns one answer for
// each, in their order. If a transaction was decided before, the answer is that
// transaction when the decisions agree, and CodeConflict with its State when
// they differ. With wait, Decide returns when the messages are visible, or some
// seconds later. It is safe to repeat. Like Submit, it goes on when ctx is
// cancelled.
func (s *Service) Decide(
	ctx context.Context, author txn.Author, wait bool, requests ...txn.DecisionRequest,
) []txn.DecisionAnswer {
	answers := make([]txn.DecisionAnswer, len(requests))

	select {
	case s.decisionSlots <- struct{}{}:
		defer func() { <-s.decisionSlots }()
	default:
		return failAll(answers, &txn.Error{
			Code:       txn.CodeOverloaded,
			Detail:     "the service has reached its limit of concurrent decisions",
			RetryAfter: txn.RetrySoon,
		})
	}

	ctx = context.WithoutCancel(ctx)
	deadline := time.Now().Add(s.config.Timing.DecisionStages().Total())

	firstIndex := make(map[string]int, len(requests)) // index in requests of the first decision about an id
	ids := make([]string, 0, len(requests))
	for i, d := range requests {
		if _, seen := firstIndex[d.ID]; !seen {
			firstIndex[d.ID] = i
			ids = append(ids, d.ID)
		}
	}

	prepared, err := s.store.FindPrepared(ctx, ids)
	if err != nil {
		return failAll(answers, databaseError(err))
	}

	var choices []txn.Choice
	for _, id := range ids {
		p, isPrepared := prepared[id]
		if !isPrepared {
			continue
		}

		i := firstIndex[id]
		if !author.CanSee(&txn.Transaction{ID: p.ID, Tenant: p.Tenant, Kind: p.Kind, Topic: p.Topic}) {
			answers[i].Err = errNoTransaction
			continue
		}
		if err := s.checkDecision(&requests[i], &p); err != nil {
			answers[i].Err = err
			continue
		}

		choices = append(choices, newChoice(&requests[i], p, author.By))
	}

	if len(choices) > 0 {
		s.reached("deciding")
	}
	decided, err := s.store.TakeDecisions(ctx, choices)
	if err != nil {
		for _, c := range choices {
			answers[firstIndex[c.Prepared.ID]].Err = s.maybeDecidedError(err)
		}
	}
	if len(decided) > 0 {
		s.reached("decided")
	}

	var g errgroup.Group
	g.SetLimit(maxConcurrentDecisions)
	for _, d := range decided {
		s.countDecision(d.Transaction, author.By)
		g.Go(func() error {
			s.deliverDecided(ctx, d, deadline)
			return nil
		})
		answers[firstIndex[d.Transaction.ID]].Transaction = d.Transaction
	}
	_ = g.Wait()

	// The remaining transactions were decided before, or do not exist.
	for i := range requests {
		if answers[i] == (txn.DecisionAnswer{}) {
			g.Go(func() error {
				answers[i] = s.answerRepeatedDecision(ctx, author, &requests[i])
				return nil
			})
		}
	}
	_ = g.Wait()

	if wait {
		s.awaitDelivered(ctx, answers, deadline)
	}
	return answers
}

var errNoTransaction = txn.Errorf(txn.CodeNotFound, "no transaction has this id")

// maxConcurrentDecisions is how many transactions one request works on at the
// same time.
const maxConcurrentDecisions = 32

func failAll(answers []txn.DecisionAnswer, err error) []txn.DecisionAnswer {
	for i := range answers {
		answers[i].Err = err
	}
	return answers
}

// checkDecision checks the result and payload of a decision against the limits
// and schema of the kind.
func (s *Service) checkDecision(d *txn.DecisionRequest, p *txn.Prepared) error {
	kind := txn.Kind{Name: p.Kind} // for a kind that is no longer configured
	if known, ok := s.kinds[p.Kind]; ok {
		kind = *known.kind
	}

	// The row says where the body comes from, whatever the kind has become.
	kind.Body = txn.BodyPayload
	if p.TakesResult {
		kind.Body = txn.BodyResult
	}

	return d.Check(&kind)
}

func newChoice(d *txn.DecisionRequest, p txn.Prepared, decider txn.Decider) txn.Choice {
	return txn.Choice{Prepared: p, Decision: d.Decision, Result: d.Result, Body: d.Payload, By: decider}
}

// maybeDecidedError is the error when the database did not answer, so that the
// decision may have been taken.
func (s *Service) maybeDecidedError(err error) error {
	return txn.DatabaseUnavailable(err,
		"the database did not answer, and the decision may have been taken; repeat the request")
}

func (s *Service) countDecision(t *txn.Transaction, decider txn.Decider) {
	decision := txn.DecisionRollback
	if t.State == txn.StateCommitted {
		decision = txn.DecisionCommit
	}

	s.metrics.Decisions.WithLabelValues(t.Kind, string(decision), string(decider)).Inc()
	s.metrics.Transactions.WithLabelValues(t.Kind, string(t.State)).Inc()
	s.metrics.Tally.Outcome(t.State)
}

// deliverDecided ends the half message of a transaction that this request has
// decided, or leaves the message to the outbox, and updates the transaction's
// delivery.
func (s *Service) deliverDecided(ctx context.Context, d txn.Decided, deadline time.Time) {
	t := d.Transaction
	a := &txn.Attempt{
		Kind: &txn.Kind{
			Name:        t.Kind,
			Destination: txn.Destination{Topic: t.Topic},
			Options:     txn.Options{Ordered: t.Ordered},
		},
		Request:   txn.Request{ID: t.ID, ShardKey: t.ShardKey},
		Route:     t.Route,
		Via:       txn.ViaHalf,
		Half:      d.Half,
		CreatedAt: t.CreatedAt,
	}
	if d.Outbox {
		a.Via = txn.ViaOutbox
	}

	if t.State != txn.StateCommitted {
		s.rollBack(ctx, a, deadline)
		return
	}

	outcome := txn.Outcome{Kind: txn.OutcomeCommitted, Transaction: t, Lease: d.Lease}
	r := &submission{Attempt: txn.Attempt{Kind: a.Kind}, deadlines: stageDeadlines{end: deadline}}
	if s.deliver(ctx, r, a, outcome) == confirmed {
		t.Delivery = txn.DeliveryDelivered
		t.DeliveredAt = time.Now().UTC().Truncate(time.Microsecond) // PostgreSQL stores microseconds
		s.store.MarkDelivered(t.ID, t.DeliveredAt, t.Ordered)
		s.metrics.Delivered("half", t.Topic, t.Route.Queue)
	}
	updatePendingReasons(t, s.deliveries)
}

// answerRepeatedDecision answers a decision about a transaction that is no longer
// prepared, or never was.
func (s *Service) answerRepeatedDecision(
	ctx context.Context, author txn.Author, d *txn.DecisionRequest,
) txn.DecisionAnswer {
	t, err := s.Get(ctx, d.ID)
	if err != nil {
		return txn.DecisionAnswer{Err: err}
	}
	if !author.CanSee(t) {
		return txn.DecisionAnswer{Err: errNoTransaction}
	}

	want := txn.StateRolledBack
	if d.Decision == txn.DecisionCommit {
		want = txn.StateCommitted
	}

	isOwn, err := s.decidesItself(ctx, t)
	if err != nil {
		return txn.DecisionAnswer{Err: err}
	}

	// The repeat of a decision gets the same answer, with the result that it has sent.
	t.ResultIsBody = t.ResultIsBody && !fingerprint.SameValue(d.Result, t.Result)

	switch {
	case t.State == txn.StateUnknown:
		return txn.DecisionAnswer{
			Err: txn.DatabaseUnavailable(nil, "it is not known yet whether the transaction exists; try again"),
		}
	case t.State == txn.StatePrepared: // the decision was refused, for example an expiry that came too early
		return txn.DecisionAnswer{Err: txn.DatabaseUnavailable(nil, "the transaction was not decided; try again")}
	case isOwn:
		return txn.DecisionAnswer{
			Err: txn.Errorf(txn.CodeConflict, "the service itself decides transactions of the kind %s", t.Kind),
		}
	case t.State == want:
		return txn.DecisionAnswer{Transaction: t}
	default:
		return txn.DecisionAnswer{Err: &txn.Error{
			Code:          txn.CodeConflict,
			Detail:        fmt.Sprintf("the transaction was decided the other way: %s", t.State),
			State:         t.State,
			TransactionID: t.ClientID(),
		}}
	}
}

// decidesItself reports whether t belongs to a kind that is not external, and was
// not external when t was decided.
func (s *Service) decidesItself(ctx context.Context, t *txn.Transaction) (bool, error) {
	if known, ok := s.kinds[t.Kind]; !ok || known.kind.IsExternal() {
		return false, nil
	}

	origin, err := s.originOf(ctx, t.ID)
	return !origin.WasPrepared, err
}

// deliveredBackoff gives the pauses between the polls of awaitDelivered.
var deliveredBackoff = pause.Backoff{First: 20 * time.Millisecond, Max: 250 * time.Millisecond}

// awaitDelivered waits until all committed messages of the answers are visible,
// or until the deadline.
func (s *Service) awaitDelivered(ctx context.Context, answers []txn.DecisionAnswer, deadline time.Time) {
	for polls := 0; ; polls++ {
		var g errgroup.Group
		g.SetLimit(maxConcurrentDecisions)

		anyPending := false
		for i := range answers {
			t := answers[i].Transaction
			if t == nil || t.Delivery != txn.DeliveryPending {
				continue
			}

			anyPending = true
			g.Go(func() error {
				if current, err := s.Get(ctx, t.ID); err == nil && current.State == txn.StateCommitted {
					current.ResultIsBody = t.ResultIsBody
					answers[i].Transaction = current
				}
				return nil
			})
		}
		_ = g.Wait()

		next := deliveredBackoff.After(polls)
		if !anyPending || time.Now().Add(next).After(deadline) {
			return
		}
		time.Sleep(next)
	}
}

// DecideOne is Decide for one transaction, after its expiry or a participant's
// answer to a question. It returns nil, too, if the transaction is already
// decided or does not exist.
func (s *Service) DecideOne(ctx context.Context, decider txn.Decider, d txn.DecisionRequest) error {
	err := s.Decide(ctx, txn.Author{By: decider}, false, d)[0].Err
	if e, ok := errors.AsType[*txn.Error](err); ok && (e.Code == txn.CodeConflict || e.Code == txn.CodeNotFound) {
		return nil // somebody else has decided it
	}
	return err
}
