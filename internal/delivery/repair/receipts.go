package repair

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file lets the Watch notice losses behind a proxy, which shows neither
// incarnations nor queues. Two things ask for a resend there (stretch.go): a receipt
// whose offset goes back, and a long absence of all replicas.

const (
	// maxUnflushed is how long a broker with default settings keeps a message only in
	// memory.
	maxUnflushed = 10 * time.Second
	// maxAbsence is how long all replicas may miss check-backs. By default, a broker
	// gives a half message up after seven times as long.
	maxAbsence = 2 * maxUnseen
	// checkbackTime is the time in which a listening replica is asked about a lost
	// commit. It is four scans of a broker with default settings.
	checkbackTime = 2 * time.Minute
)

// Proxy is the connection to the brokers through a RocketMQ proxy.
type Proxy interface {
	// The connection changes with each setback, and with each incarnation.
	Connections

	// TakeReceipts returns the offsets that have risen since the last call. It repeats
	// a setback until LearnReceipts has named another incarnation.
	TakeReceipts(broker string) txn.Receipts
	// LearnReceipts adds the offsets of other replicas and processes. It returns the
	// present connection, or 0 while a setback is not recorded.
	LearnReceipts(broker, incarnation string, highs []txn.HighOffset) (connection uint64)
	// ProbeLog gets a receipt without a message, if that is possible and of use.
	ProbeLog(ctx context.Context, broker string) error
	// MissedCheckbacks returns the last time at which check-backs could not reach this
	// process, and whether they can now. The time is zero if no topic has check-backs.
	MissedCheckbacks() (until time.Time, isListening bool)
	// TopicType returns the topic's type, if it is known.
	TopicType(topic string) txn.TopicType
}

// ReceiptStore shares receipts between replicas. Its times are by this process's clock.
// A resend is asked for like a comparison, and Store.EndComparison ends it.
type ReceiptStore interface {
	// ExchangeReceipts stores the offsets, and returns those of the present incarnation
	// that are new since readAt. The broker is zero if it is unknown.
	ExchangeReceipts(
		ctx context.Context, broker string, news txn.Receipts, readAt time.Time,
	) (txn.KnownBroker, []txn.HighOffset, error)
	// RecordSetback begins a new incarnation of the setback's brokers, unless another
	// replica was faster. The resend begins a margin before the first lost receipt.
	RecordSetback(ctx context.Context, broker string, news txn.Receipts, margin time.Duration) error
	// RecordAbsence asks for a resend if no replica has listened within unseen before
	// a time. The resend begins a margin before the absence.
	RecordAbsence(ctx context.Context, broker string, until time.Time, unseen, margin time.Duration) error
	// RecordPresence adds the broker if it is unknown, and stores whether this replica
	// listens for check-backs.
	RecordPresence(ctx context.Context, broker string, isListening bool) error
}

// resendingReason is comparingReason behind a proxy.
const resendingReason = "the broker may have lost messages; new messages wait until the recent ones are sent again"

// followReceipts is follow behind a proxy.
func (w *Watch) followReceipts(ctx context.Context, name string, b *watchedBroker) error {
	if b.receipts.IsEmpty() { // otherwise the last step has failed to store them
		b.receipts = w.proxy.TakeReceipts(name)
	}

	isQuiet := b.released && b.receipts.IsEmpty() && b.connection == w.proxy.Connection(name)
	if isQuiet && time.Since(b.readAt) < w.timing.AsleepInterval() {
		return nil
	}

	if err := w.recordPresence(ctx, name, b); err != nil {
		return err
	}

	began := time.Now()
	known, highs, err := w.receipts.ExchangeReceipts(ctx, name, b.receipts, b.readAt)
	if err != nil {
		return err
	}
	if known.Name == "" { // somebody has deleted the row, and the next step adds it
		b.storedAt = time.Time{}
		return nil
	}
	if b.receipts.Setback != nil && b.receipts.Incarnation == known.Incarnation {
		return w.recordSetback(ctx, name, b)
	}

	b.receipts = txn.Receipts{}
	b.readAt = began
	connection := w.proxy.LearnReceipts(name, known.Incarnation, highs)
	if connection == 0 {
		return nil
	}
	if connection != b.connection {
		w.withLock(func() { b.incarnation = known.Incarnation })
		w.hold(b, connection, "")
	}

	if !known.Comparing {
		return w.endHold(ctx, b)
	}
	if b.reason == "" {
		w.hold(b, connection, resendingReason)
	}

	return w.resendStretch(ctx, known, b)
}

// recordPresence stores that this replica listens for check-backs, after it has asked
// for a resend if nobody has listened for long.
func (w *Watch) recordPresence(ctx context.Context, name string, b *watchedBroker) error {
	if time.Since(b.storedAt) < heartbeatInterval {
		return nil
	}

	// A replica that does not listen asks only at its start, or it would resend again and
	// again.
	until, isListening := w.proxy.MissedCheckbacks()
	if !until.IsZero() && (isListening || b.storedAt.IsZero()) {
		if err := w.receipts.RecordAbsence(ctx, name, until, maxAbsence, checkbackTime); err != nil {
			return err
		}
	}

	if err := w.receipts.RecordPresence(ctx, name, isListening); err != nil {
		return err
	}
	b.storedAt = time.Now()

	return nil
}

// recordSetback asks for a resend. The setback already holds this replica's messages.
func (w *Watch) recordSetback(ctx context.Context, name string, b *watchedBroker) error {
	// As in recordIncarnation, a failed flush only costs a copy.
	_ = w.store.FlushMarks(ctx)

	if err := w.receipts.RecordSetback(ctx, name, b.receipts, maxUnflushed+w.reconciler.margin()); err != nil {
		return err
	}

	w.log.WarnContext(ctx, "a receipt names an offset that the broker has given out before",
		"broker", name, "log", b.receipts.Setback.Log, "offset", b.receipts.Setback.Offset)
	b.receipts = txn.Receipts{}

	return nil
}

// storeLastReceipts stores the offsets that have risen since the last step.
func (w *Watch) storeLastReceipts(ctx context.Context, name string) error {
	news := w.proxy.TakeReceipts(name)
	if news.IsEmpty() {
		return nil
	}

	_, _, err := w.receipts.ExchangeReceipts(ctx, name, news, time.Now())
	if err != nil || news.Setback == nil {
		return err
	}

	return w.recordSetback(ctx, name, &watchedBroker{receipts: news})
}

// probeLogs notices losses while no messages are sent.
func (w *Watch) probeLogs(ctx context.Context) {
	w.forEachBroker(ctx, func(ctx context.Context, name string, _ *watchedBroker) error {
		if w.holds.HoldsBroker(name) {
			return nil
		}

		err := w.proxy.ProbeLog(ctx, name)
		if err != nil {
			w.log.DebugContext(ctx, "failed to probe the broker's log", "broker", name, "error", err)
		}
		return err
	})
}
