package repair

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file has the work of the replica that repairs a broker's loss.

// A repair that cannot finish must not hold the broker's messages for ever.
// After these times, messages go on, and the repair continues beside them.
const (
	maxRepairFailing = 30 * time.Second
	maxRepairTime    = 3 * time.Minute
)

func (b *watchedBroker) keepsFailing() bool {
	return !b.failingSince.IsZero() && time.Since(b.failingSince) > maxRepairFailing
}

// repair compares, resends the lost messages, and ends the hold.
func (w *Watch) repair(ctx context.Context, known txn.KnownBroker, b *watchedBroker) error {
	holding, cancel := context.WithTimeout(ctx, maxRepairTime)
	defer cancel()

	// Only a new connection hints at the restart of a broker without a known
	// incarnation.
	known.IncarnationChanged = known.IncarnationChanged || known.Incarnation == "" && b.reconnected

	loss, err := w.reconciler.Repair(holding, known)
	if err == nil {
		err = w.resendFirst(holding, known)
	}
	if w.connections.Connection(known.Name) != b.connection {
		return ErrReconnected
	}

	outOfTime := err != nil && (b.keepsFailing() || holding.Err() != nil)
	if outOfTime && ctx.Err() == nil {
		w.log.ErrorContext(ctx, "failed to repair a broker in time; releasing its messages and retrying",
			"broker", known.Name, "error", err)
		loss, err = w.reconciler.GiveUp(ctx, known, "the repair has not finished in time; the log has the error")
	}
	if err != nil {
		return err
	}

	if err := w.store.EndComparison(ctx, loss); err != nil {
		return err
	}
	w.report(ctx, &txn.Loss{}, &loss)

	return nil
}

// resendFirst sends the lost messages in the order of their first delivery, so
// that they take their old offsets. The usual workers get the rows that it cannot
// send within two leases.
func (w *Watch) resendFirst(ctx context.Context, known txn.KnownBroker) error {
	losses, err := w.store.OpenLosses(ctx)
	isRepairing := func(l txn.Loss) bool { return l.Broker == known.Name && l.State == txn.LossRepairing }
	if err != nil || !slices.ContainsFunc(losses, isRepairing) {
		return err
	}

	connection := w.connections.Connection(known.Name)
	left := math.MaxInt
	progress := time.Now()
	for time.Since(progress) < 2*w.timing.Lease() && w.connections.Connection(known.Name) == connection {
		ids, err := w.store.ResentIDs(ctx, known.Name, known.NoticedAt)
		if err != nil || len(ids) == 0 {
			return err
		}

		if len(ids) < left {
			left = len(ids)
		} else {
			pause.For(ctx, w.timing.FirstBackoff)
		}

		// ResentIDs reads the whole backlog, so use its list as long as rows move.
		for len(ids) > 0 {
			part := ids[:min(len(ids), worker.ClaimLimit)]
			visible, err := w.resend(ctx, known.Name, part)
			if err != nil {
				return err
			}
			if len(visible) == 0 {
				break
			}
			progress = time.Now()

			// The later rows must not overtake one that is left over.
			sent := part[:len(visible)]
			if slices.ContainsFunc(sent, func(id string) bool { return !visible[id] }) {
				break
			}
			ids = ids[len(sent):]
		}
	}

	return nil
}

// resend claims and sends rows, and returns the ids of those that are visible now.
func (w *Watch) resend(ctx context.Context, broker string, ids []string) (map[string]bool, error) {
	memory := w.memory.Share()
	defer memory.Free()

	claims, err := worker.Claim(ctx, memory, func(ctx context.Context) ([]txn.Claim, error) {
		return w.store.ClaimResent(ctx, broker, ids)
	})
	if err != nil {
		return nil, err
	}
	for i := range claims {
		claims[i].Resent = true
	}

	visible := make(map[string]bool)
	for _, o := range w.courier.SendRows(context.WithoutCancel(ctx), claims) {
		if o.IsVisible() {
			visible[o.Message.TxID] = true
		}
	}

	return visible, w.store.FlushMarks(context.WithoutCancel(ctx))
}

// reviewLosses continues the work on the losses whose hold has ended.
func (w *Watch) reviewLosses(ctx context.Context) {
	w.mu.RLock()
	losses := w.losses
	w.mu.RUnlock()

	for i := range losses {
		before := &losses[i]
		if before.ReviewDue {
			after, err := w.review(ctx, before)
			w.reportReview(ctx, before, after, err)
		}
	}
}

// review returns nil while the broker's messages are held.
func (w *Watch) review(ctx context.Context, loss *txn.Loss) (*txn.Loss, error) {
	answered := time.Now()
	connection := w.connections.Connection(loss.Broker)
	if w.holds.HoldsBroker(loss.Broker) {
		return nil, nil
	}

	w.mu.RLock()
	incarnation := w.brokers[loss.Broker].incarnation
	w.mu.RUnlock()

	// Another replica may know of a new incarnation already.
	known, err := w.store.TouchIncarnation(ctx, loss.Broker, incarnation, answered)
	if err != nil || known.Comparing || known.Incarnation != incarnation {
		return nil, err
	}

	return w.reconciler.Review(ctx, loss, Session{Known: known, Connection: connection})
}

func (w *Watch) reportReview(ctx context.Context, before, after *txn.Loss, err error) {
	if after != nil {
		w.report(ctx, before, after)
	}
	if err != nil && ctx.Err() == nil {
		w.warnings.Do(func() {
			w.log.WarnContext(ctx, "failed to finish the repair of a broker; retrying",
				"broker", before.Broker, "error", err)
		})
	}
}
