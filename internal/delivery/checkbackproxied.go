package delivery

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// answerOtherProducer counts check-backs for another producer of a TRANSACTION
// topic. They are no mistake, because behind a proxy the producer group is the topic.
const answerOtherProducer = "other_producer"

// answerProxied answers a check-back that came through a proxy.
//
// Every txsvc sends such a half message only after its transaction has committed,
// so the answer is always "commit", even for another installation. A row that says
// delivered is no reason for a rollback: the proxy confirms a commit that the broker
// may never get. Nobody can look the message up, so each answer may make a copy.
func (cb *checkbacks) answerProxied(ctx context.Context, m txn.Message, h txn.Half) {
	if m.IsProbe() {
		cb.courier.RollBack(ctx, h)
		return
	}
	if !h.FromOutbox {
		cb.leaveToOtherProducer(ctx, m)
		return
	}

	// Announce the copy first, because a commit without an answer can make one too.
	cb.metrics.DuplicatesSuspected.Inc()
	cb.log.InfoContext(ctx, "committing a half message after a check-back; it may be visible twice",
		"id", m.TxID, "message_id", h.UniqKey, "topic", m.Topic)

	answer := "commit"
	began := time.Now()
	if err := cb.broker.End(ctx, h, txn.DecisionCommit, began.Add(cb.timing.WriteTimeout)); err != nil {
		answer = "unknown"
		cb.log.WarnContext(ctx, "failed to decide a check-back; the broker will retry", "id", m.TxID, "error", err)
	}

	// Another installation has its own kinds, and may use the same ids.
	if own, err := cb.store.OwnHalf(ctx, m.TxID, h.UniqKey); err != nil || !own {
		cb.metrics.Checkbacks.WithLabelValues("", answer).Inc()
		return
	}

	cb.metrics.Tracer.Later(&m, "check-back: "+answer, began, nil)
	cb.metrics.Checkbacks.WithLabelValues(m.Kind, answer).Inc()
	if m.TxID != "" { // a message without a transaction has no history
		cb.store.AddEvent(m.TxID, txn.Event{Kind: txn.EventCheckback, Detail: answer})
	}
}

// leaveToOtherProducer sends no answer, so the broker asks again, and may then
// reach the producer of the half message.
func (cb *checkbacks) leaveToOtherProducer(ctx context.Context, m txn.Message) {
	cb.metrics.Checkbacks.WithLabelValues("", answerOtherProducer).Inc()

	cb.foreignWarnings.Do(func() {
		cb.log.WarnContext(ctx, "leaving check-backs to another producer of the topic; "+
			"its checker must not roll back the messages of txsvc (docs/managed.md)",
			"message_id", m.UniqKey, "topic", m.Topic, "told_again_after", foreignReportTime.String())
	})
}
