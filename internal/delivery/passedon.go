package delivery

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file handles half messages that a consumer or an operator has made by
// sending one of our visible messages again; see txn.PassedOnAdvice. They belong
// to no attempt, so their check-backs change no row.
//
// Only the row proves that the transaction has committed. No property of the
// message does, because programs can also read undecided and rolled-back half
// messages from the broker's own topics, and send those again.

const answerPassedOn = "passed_on"

// isPassedOn reports whether there is proof that the half message is not the one
// of the committed transaction t, although it has the same UNIQ_KEY. The
// service sends only one half message with each UNIQ_KEY, so another topic or
// another time of sending is proof.
func (cb *checkbacks) isPassedOn(ctx context.Context, m txn.Message, h txn.Half, t *txn.Transaction) bool {
	if m.Topic != t.Topic {
		return true
	}

	// For a pending row, the usual check-back is about its own half message,
	// and is never rolled back. So a backlog pays for no further lookup.
	isUsual := t.Delivery != txn.DeliveryDelivered && m.Queue == t.Route.Queue
	if isUsual {
		return false
	}

	m.Queue = t.Route.Queue
	sentAt, err := cb.index.CommittedHalves(ctx, m)
	if err != nil || !cb.evidence.Indexed(m.Queue.Broker) {
		// The service never sends a message that a consumer's client has marked.
		return h.Consumed && t.Delivery == txn.DeliveryDelivered
	}

	return len(sentAt) > 0 && !slices.ContainsFunc(sentAt, h.StoredAt.Equal)
}

// decideWithNewID returns the answer for a passed-on message whose UNIQ_KEY no
// row names. Without proof of a commit, it leaves the check-back unanswered,
// because the transaction may still commit, or belong to another database.
func (cb *checkbacks) decideWithNewID(ctx context.Context, m txn.Message, h txn.Half) (answer string, err error) {
	_, t, err := cb.store.Decide(ctx, m, h) // a passed-on message gets no fence
	if err != nil {
		return "unknown", err
	}

	// An operator can give the message of a committed transaction up.
	if t != nil && t.State == txn.StateCommitted && t.Delivery != txn.DeliveryNone {
		switch isCommitted, err := cb.comesFromCommit(ctx, m, t); {
		case err != nil:
			return "unknown", err
		case isCommitted:
			return answerPassedOn, nil
		}
	}

	cb.log.WarnContext(ctx, "ignoring a half message that somebody has passed on, because no row proves its commit",
		"id", m.TxID, "message_id", h.UniqKey, "topic", m.Topic, "advice", txn.PassedOnAdvice)
	return "unknown", nil
}

// comesFromCommit reports whether m was made from the message of the committed
// transaction t. A refused attempt has the same TX_ID, so the content decides.
// If the sender has changed the content, no attempt may have had other content
// than the committed one.
func (cb *checkbacks) comesFromCommit(ctx context.Context, m txn.Message, t *txn.Transaction) (bool, error) {
	body, err := cb.store.Payload(ctx, t.ID)
	if err != nil {
		return false, err
	}

	committed := t.Message()
	committed.Body = body
	if m.HasContentOf(committed) {
		return true, nil
	}

	attempts, err := cb.index.Attempts(ctx, t.ID)
	if err != nil {
		return false, err
	}

	isIndexed := slices.ContainsFunc(attempts, func(half txn.Message) bool { return half.UniqKey == t.MessageID })
	hasRival := slices.ContainsFunc(attempts, func(half txn.Message) bool { return !half.HasContentOf(committed) })
	return isIndexed && !hasRival, nil
}

// letThrough commits a half message that was passed on, unless the answer to an
// earlier check-back has done so. If the index does not answer, a copy is better
// than a loss.
func (cb *checkbacks) letThrough(ctx context.Context, m txn.Message, h txn.Half) {
	if cb.courier.Holds().HoldsBroker(h.Broker) { // the broker asks again
		return
	}

	sentAt, _ := cb.index.CommittedHalves(ctx, m)
	if slices.ContainsFunc(sentAt, h.StoredAt.Equal) {
		cb.courier.RollBack(ctx, h)
		return
	}

	called, err := cb.passedOnClaims.Commit(m, h, cb.timing.Lease(), func() error {
		return cb.broker.End(ctx, h, txn.DecisionCommit, time.Now().Add(cb.timing.WriteTimeout))
	})
	if !called {
		return
	}
	if err != nil {
		cb.log.WarnContext(ctx, "failed to commit a message that was passed on; the broker will retry",
			"id", m.TxID, "topic", m.Topic, "advice", txn.PassedOnAdvice, "error", err)
		return
	}

	cb.metrics.Checkbacks.WithLabelValues("", answerPassedOn).Inc()
	cb.passedOnWarnings.Do(func() {
		cb.log.WarnContext(ctx, "messages that were passed on are delayed until their check-backs",
			"id", m.TxID, "topic", m.Topic, "advice", txn.PassedOnAdvice)
	})
}

// warnIfPassedOn is called before a rollback, for which a passed-on message
// cannot be ruled out: its row may be deleted, or the index may be off.
func (cb *checkbacks) warnIfPassedOn(ctx context.Context, m txn.Message, h txn.Half) {
	if h.MayBePassedOn() {
		cb.log.WarnContext(ctx, "rolling back a half message that somebody may have passed on",
			"id", m.TxID, "message_id", h.UniqKey, "topic", m.Topic, "advice", txn.PassedOnAdvice)
	}
}
