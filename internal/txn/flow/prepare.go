package flow

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// prepareMessage stores the half message of an attempt. The outbox sends the message
// instead if the kind uses no half messages, if a half message could only wait, or
// if none can be stored and the kind has a fallback.
func (s *Service) prepareMessage(ctx context.Context, r *submission, a *txn.Attempt, writable bool) (err error) {
	start := time.Now()
	defer func() {
		if a.Via == txn.ViaHalf {
			s.metrics.Tracer.Step(ctx, &a.Message, "half message", start, err)
		}
	}()

	if a.Kind.Via == txn.ViaOutbox {
		s.chooseOutbox(a)
		return s.checkProxyLimits(ctx, a)
	}

	outlook := s.deliveries.Outlook(a.Waiting())
	hasFallback := a.Kind.Fallback == txn.FallbackOutbox
	if hasFallback && (!writable || outlook == txn.OutlookDown) {
		s.fallBack(ctx, a, errBrokerSilent)
		return nil
	}

	isLate := outlook == txn.OutlookLate || hasFallback && s.isLate(r, a.Route.Queue.Broker)
	if isLate && r.sizes.covers(len(r.Request.Payload)) {
		s.chooseOutbox(a)
		return nil
	}

	endCall := s.watchCall(a, r.unlockKey)
	err = s.storeHalf(ctx, a, r.deadlines.half())
	endCall(err == nil)

	switch {
	case err == nil:
		r.sizes.add(len(r.Request.Payload))
	case hasFallback && txn.CodeOf(err) == txn.CodeBrokerUnavailable:
		s.fallBack(ctx, a, err)
	default:
		return err
	}

	return nil
}

// chooseOutbox switches the attempt to the outbox, and lets this process send
// the message from memory if it can.
func (s *Service) chooseOutbox(a *txn.Attempt) {
	s.leaveToOutbox(a)
	a.WantsLease = !a.Kind.Ordered && s.deliveries.Takes(a.Waiting())
}

// fallBack switches the attempt to the outbox because its broker stores no half
// message, and reports that.
func (s *Service) fallBack(ctx context.Context, a *txn.Attempt, cause error) {
	s.metrics.Fallbacks.WithLabelValues(a.Kind.Name).Inc()
	s.log.WarnContext(ctx, "cannot store half messages; falling back to the outbox",
		"id", a.Request.ID, "kind", a.Kind.Name, "error", cause)

	s.leaveToOutbox(a)
}

// checkProxyLimits returns the error of an attempt with a message that the
// proxy would never take, or nil. It is no part of the validation, because a
// request that was accepted without a proxy must get the same answer behind one.
func (s *Service) checkProxyLimits(ctx context.Context, a *txn.Attempt) error {
	if s.config.Refusals == nil {
		return nil
	}

	var fieldErrs []txn.FieldError
	for _, refusal := range s.config.Refusals(ctx, &a.Message) {
		fieldErrs = append(fieldErrs, refusal.Invalid(""))
	}

	a.Request.Proxied = true
	if len(fieldErrs) == 0 {
		fieldErrs = a.Request.MakeFurther(a.Kind)
	}
	if len(fieldErrs) == 0 {
		return nil
	}

	return txn.Invalid(fieldErrs...)
}

// errBrokerSilent is the logged cause of a fallback for which no half message was
// tried, because the broker is known not to answer or the queue is not
// writable.
var errBrokerSilent = txn.Errorf(txn.CodeBrokerUnavailable, "the broker does not answer")

// leaveToOutbox switches the attempt to the outbox, with a new UNIQ_KEY. If a
// half message was stored after all, its check-back is answered "rollback",
// because the row names another UNIQ_KEY.
func (s *Service) leaveToOutbox(a *txn.Attempt) {
	a.Via = txn.ViaOutbox
	a.Message = newMessage(a, s.halves.Broker.NewUniqKey())
	a.Half = txn.Half{
		UniqKey:         a.Message.UniqKey,
		Broker:          a.Route.Queue.Broker,
		CommitLogOffset: txn.NoHalf,
		QueueOffset:     txn.NoHalf,
	}
}

func (s *Service) storeHalf(ctx context.Context, a *txn.Attempt, deadline time.Time) (err error) {
	a.Message = newMessage(a, "")
	a.Half, a.Route, err = s.halves.Store(ctx, &a.Message, a.Route, StoreOptions{
		Deadline: deadline,
		Hurried:  a.Kind.Fallback == txn.FallbackOutbox,
		Reroute: func(ctx context.Context, _ error) (txn.Route, error) {
			return s.routing.Route(ctx, a.Kind.Destination, selectorInput(&a.Request))
		},
	})
	if err == nil {
		return nil
	}

	err = txn.ToClientError(err, "no half message could be stored in queue "+a.Route.Queue.String())
	return txn.WithNote(err, nothingChanged)
}

func newMessage(a *txn.Attempt, uniqKey string) txn.Message {
	return txn.Message{
		UniqKey:     uniqKey,
		Topic:       a.Kind.Topic,
		Tag:         a.Request.Tag,
		Keys:        a.Request.Keys,
		OnlyOwnKeys: a.Kind.OnlyOwnKeys,
		ShardKey:    a.Request.ShardKey,
		TxID:        a.Request.ID,
		Kind:        a.Kind.Name,
		Properties:  a.Request.Properties,
		Traceparent: a.Request.Traceparent,
		Body:        a.Request.Payload,
		Queue:       a.Route.Queue,
		Immunity:    a.Kind.Immunity,
	}
}
