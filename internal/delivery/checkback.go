package delivery

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// checkbacks answers check-backs. It is safe for concurrent use.
type checkbacks struct {
	store    Store
	broker   Broker
	index    Index // nil behind a proxy
	evidence Evidence
	courier  *courier.Courier
	timing   txn.Timing
	metrics  *metrics.Metrics
	log      *slog.Logger

	lastForeign      atomic.Int64 // when a broker last asked about another service's half message, in Unix nanoseconds
	foreignWarnings  rate.Sometimes
	passedOnWarnings rate.Sometimes
	passedOnClaims   txn.PassedOnClaims
}

// answer answers one check-back; see Service.Checkback.
func (cb *checkbacks) answer(ctx context.Context, m txn.Message, h txn.Half) {
	ctx, cancel := context.WithTimeout(ctx, cb.timing.CallTimeout)
	defer cancel()

	if cb.index == nil {
		cb.answerProxied(ctx, m, h)
		return
	}
	if m.IsProbe() {
		cb.courier.RollBack(ctx, h)
		return
	}

	answer := "unknown"
	began := time.Now()
	own, err := cb.isOwn(ctx, m, h)
	switch {
	case own && err == nil:
		answer, err = cb.decide(ctx, m, h)
	case err == nil && h.Consumed && m.TxID != "":
		// The sender of a copy may have given it a new UNIQ_KEY, so the copy is no
		// sign of another service in the producer group.
		answer, err = cb.decideWithNewID(ctx, m, h)
	case err == nil:
		cb.ignoreForeign(ctx, m, h)
		return
	}
	if answer == answerPassedOn {
		cb.letThrough(ctx, m, h)
		return
	}
	if err != nil {
		cb.log.WarnContext(ctx, "failed to decide a check-back; the broker will retry", "id", m.TxID, "error", err)
	}

	cb.metrics.Tracer.Later(&m, "check-back: "+answer, began, nil)
	cb.store.AddEvent(m.TxID, txn.Event{Kind: txn.EventCheckback, Detail: answer})
	cb.metrics.Checkbacks.WithLabelValues(m.Kind, answer).Inc()
	cb.log.InfoContext(ctx, "check-back answered", "id", m.TxID, "message_id", h.UniqKey, "answer", answer)
}

// isOwn reports whether the half message belongs to this service and its
// database. Another service may use the same producer group by mistake, or the
// same service with another database. Its half messages look like ours, but we
// must not decide about its transactions.
func (cb *checkbacks) isOwn(ctx context.Context, m txn.Message, h txn.Half) (bool, error) {
	if m.TxID == "" {
		return false, nil
	}

	return cb.store.OwnHalf(ctx, m.TxID, h.UniqKey)
}

// ignoreForeign counts and logs a check-back for another service's half message. It
// sends no answer, so the broker asks again and may reach that service.
func (cb *checkbacks) ignoreForeign(ctx context.Context, m txn.Message, h txn.Half) {
	cb.metrics.Checkbacks.WithLabelValues("", "foreign").Inc()
	cb.lastForeign.Store(time.Now().UnixNano())

	cb.foreignWarnings.Do(func() {
		cb.log.ErrorContext(ctx, "ignoring check-backs for half messages of another service or database that uses "+
			"this producer group",
			"message_id", h.UniqKey, "topic", m.Topic, "told_again_after", foreignReportTime.String())
	})
}

// decide acts on the row of the half message, and returns the answer.
//
// If the row says delivered, the commit has usually crossed the broker's scan.
// But a broker does not wait for its disk when it commits, so a power cut can
// take the message and leave the half message. Therefore the copy is rolled
// back only if the message is found.
func (cb *checkbacks) decide(ctx context.Context, m txn.Message, h txn.Half) (answer string, err error) {
	resolution, t, err := cb.store.Decide(ctx, m, h)
	if err != nil {
		return "unknown", err
	}

	committed := resolution == txn.ResolutionCommit || resolution == txn.ResolutionDelivered
	if committed && cb.isPassedOn(ctx, m, h, t) {
		return answerPassedOn, nil
	}

	// The row has left a removed queue or a retired broker. Or a slave with
	// enableRemoteEscape has moved the half message to any queue of another
	// broker. Either way, the row delivers the message to its own queue.
	if committed && m.Queue != t.Route.Queue {
		resolution = txn.ResolutionRollback
	}

	// The broker has made this copy from a torn half message, so the commit would
	// lack properties too. The row delivers the whole message.
	if resolution == txn.ResolutionCommit && !m.HasLabelsOf(t.Message()) {
		resolution = txn.ResolutionRollback
	}

	switch resolution {
	case txn.ResolutionDelivered:
		if shown, err := cb.courier.Reopen(ctx, m, h); !shown {
			return "unknown", err
		}
		fallthrough
	case txn.ResolutionRollback:
		cb.warnIfPassedOn(ctx, m, h)
		cb.courier.RollBack(ctx, h)
		return "rollback", nil
	case txn.ResolutionCommit:
		return cb.commit(ctx, m, h), nil
	case txn.ResolutionPrepared:
		if err := cb.store.AskSoon(ctx, m.TxID); err != nil {
			cb.log.WarnContext(ctx, "failed to ask a participant early after a check-back; keeping its schedule",
				"id", m.TxID, "error", err)
		}
		return "prepared", nil
	default:
		return "unknown", nil
	}
}

// commit delivers the message through a claim, and ends the copy that the
// broker has asked about. It leaves the copy alone if somebody else holds the
// row, or if the broker's evidence is too old. The next check-back then finds
// the message in its queue.
func (cb *checkbacks) commit(ctx context.Context, m txn.Message, h txn.Half) (answer string) {
	if !cb.evidence.KeepsUp(h.Broker) || cb.courier.Holds().HoldsBroker(h.Broker) {
		return "unknown"
	}

	claim, ok, err := cb.store.ClaimOne(ctx, m.TxID, h.UniqKey)
	if err != nil || !ok {
		return "unknown"
	}

	if claim.Message.Queue != m.Queue { // the row was rerouted after it was read
		cb.courier.GiveBack(ctx, []txn.Claim{claim}, 0, nil)
		return "unknown"
	}

	claim.Half = h
	if !cb.courier.EndHalf(ctx, claim, courier.ByCheckback) {
		return "unknown"
	}

	return "commit"
}

// foreignReportTime is how long /readyz reports the service as degraded after a
// check-back for another service's half message.
const foreignReportTime = 10 * time.Minute

// hasForeign reports whether a broker has lately asked about another service's
// half message.
func (cb *checkbacks) hasForeign() bool {
	return time.Since(time.Unix(0, cb.lastForeign.Load())) < foreignReportTime
}
