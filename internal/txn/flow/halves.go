package flow

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Halves stores and ends the half messages of running transactions. The service
// and package producer both use it, and differ only in how they run the local
// transaction in between. It is safe for concurrent use.
type Halves struct {
	Broker  txn.Broker
	Queues  txn.QueueWatch
	Timing  *txn.Timing
	Metrics *metrics.Metrics // nil: no step is traced
	Log     *slog.Logger
}

// StoreOptions has the options of [Halves.Store].
type StoreOptions struct {
	Deadline time.Time
	// Hurried means that the caller has another way to send the message, so a
	// long try is not repeated.
	Hurried bool
	// Reroute asks the selector again, after the queue has refused the message
	// and the topic's queues were refreshed.
	Reroute func(ctx context.Context, refused error) (txn.Route, error)
}

// Store stores a half message in the queue of the route, and sets the UniqKey
// and Queue of m. If the queue cannot take the message and the selector now
// picks another one, Store tries that one. It returns the route of the last
// try.
func (hs *Halves) Store(
	ctx context.Context, m *txn.Message, route txn.Route, s StoreOptions,
) (half txn.Half, used txn.Route, err error) {
	send := func(route txn.Route) (err error) {
		m.Queue = route.Queue
		half, err = hs.storeInQueue(ctx, m, s)
		return err
	}

	reroute := func(refused error) (txn.Route, error) {
		hs.refresh(ctx, m.Topic, s.Deadline)

		routeCtx, cancel := context.WithDeadline(ctx, s.Deadline)
		defer cancel()

		other, err := s.Reroute(routeCtx, refused)
		if err == nil && other.Queue != m.Queue {
			hs.Log.WarnContext(ctx, "failed to store a half message; retrying in another queue",
				"id", m.TxID, "topic", m.Topic,
				"from", m.Queue.String(), "to", other.Queue.String(), "error", refused)
		}
		return other, err
	}

	used, err = txn.SendRouted(route, send, reroute)
	return half, used, err
}

// storeInQueue stores the half message in m.Queue, and retries while that can
// help and there is time. A try without a reply may leave a half message
// behind. Each try has its own UNIQ_KEY, so no row names that half message, and
// a check-back rolls it back.
func (hs *Halves) storeInQueue(ctx context.Context, m *txn.Message, s StoreOptions) (half txn.Half, err error) {
	send := func() (err error) {
		ctx, cancel := withTimeoutBefore(ctx, hs.Timing.SendTimeout, s.Deadline)
		defer cancel()

		m.UniqKey = hs.Broker.NewUniqKey()
		half, err = hs.Broker.SendHalf(ctx, *m)
		return err
	}

	began := time.Now()
	shouldRetry := func(err error) bool {
		if ctx.Err() != nil || !txn.IsWorthRepeating(err) {
			return false
		}
		return !s.Hurried || time.Since(began) <= hs.Timing.ShortTimeout
	}

	err = hs.Timing.Send(s.Deadline, send, shouldRetry)
	return half, err
}

// StoredHalf is a half message with the queue in which it becomes visible.
type StoredHalf struct {
	Half  txn.Half
	Topic string
	Queue txn.Queue
	Since time.Time // when the queue was chosen
}

// Commit makes the message visible. It refuses when the queue was removed, or
// may have been, since the half message was stored: the broker would still put
// the message into that queue, where no consumer reads it. Errors are
// *SendError.
func (hs *Halves) Commit(ctx context.Context, s StoredHalf, writeBefore, deadline time.Time) error {
	if time.Since(s.Since) > hs.Timing.RefreshAfter {
		hs.refresh(ctx, s.Topic, deadline)
	}
	if !hs.Queues.Readable(s.Topic, s.Queue) {
		return &txn.SendError{
			Outcome: txn.Unsent,
			Reason:  txn.ReasonNoQueue,
			Cause:   fmt.Errorf("consumers do not read queue %s of topic %s", s.Queue, s.Topic),
		}
	}

	ctx, cancel := withTimeoutBefore(ctx, hs.Timing.EndTimeout, deadline)
	defer cancel()
	return hs.end(ctx, s.Half, txn.DecisionCommit, writeBefore)
}

// RollBack asks the broker to drop a half message. If the request is lost, a
// check-back repeats it.
func (hs *Halves) RollBack(ctx context.Context, h txn.Half, deadline time.Time) {
	ctx, cancel := withTimeoutBefore(ctx, hs.Timing.RollbackTimeout, deadline)
	defer cancel()

	if err := hs.end(ctx, h, txn.DecisionRollback, time.Time{}); err != nil {
		hs.Log.InfoContext(ctx, "END_TRANSACTION failed; rollback not confirmed, left to a check-back",
			"message_id", h.UniqKey, "error", err)
	}
}

// noMessage is passed to the tracer for steps that name no message.
var noMessage txn.Message

// endBackoff gives the pauses before END_TRANSACTION is repeated.
var endBackoff = pause.Backoff{First: 10 * time.Millisecond, Max: 160 * time.Millisecond}

// end ends a half message that was stored a moment ago. With
// transientStorePoolEnable, the broker moves a half message from its own memory
// to the file every 200 ms by default. Until then it cannot read the half
// message and refuses to end it, as if it did not have it. The broker looks for
// the half message before it does anything else, so a refused request has no
// effect, and end repeats it until ctx ends.
func (hs *Halves) end(ctx context.Context, h txn.Half, d txn.Decision, writeBefore time.Time) (err error) {
	if hs.Metrics != nil {
		began := time.Now()
		defer func() { hs.Metrics.Tracer.Step(ctx, &noMessage, "end", began, err) }()
	}

	for tries := 0; ; tries++ {
		err = hs.Broker.End(ctx, h, d, writeBefore)
		if err == nil || txn.ReasonOf(err) != txn.ReasonHalfGone || !pause.For(ctx, endBackoff.After(tries)) {
			return err
		}
	}
}

// refresh updates the topic's queues from the name servers.
func (hs *Halves) refresh(ctx context.Context, topic string, deadline time.Time) {
	ctx, cancel := withTimeoutBefore(ctx, hs.Timing.RefreshTimeout, deadline)
	defer cancel()

	hs.Queues.Refresh(ctx, topic)
}
