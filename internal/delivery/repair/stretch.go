package repair

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file is the repair behind a proxy. Queues cannot be read there, so all
// deliveries of a stretch of time count as missing.

// These texts go into the history of a row.
const (
	whySetback = "the broker has lost messages of this time, and a proxy cannot tell which"
	whyAbsence = "no replica has answered check-backs for long, so the broker may have given the half message up"
	whySkipped = "consumer groups may have skipped the copy, because the broker gives offsets out again"
)

// resendStretch resends the deliveries that may be lost and ends the hold, unless another
// replica is doing that.
func (w *Watch) resendStretch(ctx context.Context, known txn.KnownBroker, b *watchedBroker) error {
	// The other replicas learn of the hold first, so that they take none of the rows.
	if !b.stretchAt.Equal(known.NoticedAt) {
		b.stretchAt = known.NoticedAt
		b.compareAt = time.Now().Add(w.timing.AsleepInterval() + w.timing.PollInterval)
	}
	if time.Now().Before(b.compareAt) {
		return nil
	}
	b.compareAt = time.Now().Add(w.timing.MaxBackoff)

	release, err := w.claimStretch(ctx, known)
	if release == nil {
		return err
	}
	defer release()

	holding, cancel := context.WithTimeout(ctx, maxRepairTime)
	defer cancel()

	loss, err := w.reopenStretch(ctx, known)
	if err != nil {
		return err
	}
	w.reportStretch(ctx, known, &loss)
	if err := w.sendStretch(holding, known, b); err != nil {
		return err
	}

	// A proxy cannot move consumer groups, so they skip the copies that have taken the
	// lost offsets. The second copies come behind those offsets.
	if known.IncarnationChanged {
		if err := w.repeatStretch(ctx, known); err != nil {
			return err
		}
		if err := w.sendStretch(holding, known, b); err != nil {
			return err
		}
	}

	return w.store.EndComparison(ctx, loss)
}

// claimStretch leases the loss until release is called, because a second replica would
// send everything again. release is nil if another replica has the lease.
func (w *Watch) claimStretch(ctx context.Context, known txn.KnownBroker) (release func(), err error) {
	loss := newLoss(known)
	loss.State = txn.LossRepairing
	if err := w.store.RecordLoss(ctx, &loss); err != nil {
		return nil, err
	}

	lease := w.timing.Lease()
	claimed, err := w.store.ClaimLoss(ctx, known.Name, known.NoticedAt, 2*lease)
	if claimed == nil {
		return nil, err
	}

	renewing, stop := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() {
		pause.Later(renewing, lease/2, func(ctx context.Context) {
			_ = w.store.ReleaseLoss(ctx, claimed, 2*lease) // a lost lease only costs copies
		})
	})

	return func() {
		stop()
		renewer.Wait()
	}, nil
}

// walkStretch calls visit with the delivered rows that may be lost, oldest first. A loss
// may show only after hours, and the deliveries between it and its proof are safe.
func (w *Watch) walkStretch(ctx context.Context, known txn.KnownBroker, visit func([]txn.Sent) error) error {
	if err := w.store.FlushMarks(ctx); err != nil {
		return err
	}
	c, err := w.reconciler.begin(ctx)
	if err != nil {
		return err
	}

	recent := span{known.NoticedAt.Add(-w.reconciler.margin()), c.now().Add(clockError)}
	lost := span{
		since: later(known.KnownSince, known.SeenAt.Add(-txn.RepairedSpan)),
		until: earlier(known.SeenAt.Add(txn.RepairedSpan), recent.since),
	}

	// In a NORMAL topic, SeenAt can be the time of a receipt from long after the loss.
	first := span{known.KnownSince, earlier(known.KnownSince.Add(txn.RepairedSpan), lost.since)}

	isSafe := func(row txn.Sent) bool {
		t := w.proxy.TopicType(row.Topic)
		return !known.IncarnationChanged && t != "" && t != txn.TopicTransaction
	}
	page := func(rows []txn.Sent, _ time.Time) error {
		for part := range slices.Chunk(slices.DeleteFunc(rows, isSafe), resendBatchSize) {
			if err := visit(part); err != nil {
				return err
			}
		}
		return nil
	}

	for _, s := range []span{first, lost, recent} {
		q := txn.SentQuery{Reconciliation: txn.Reconciliation{Since: s.since, Until: s.until}, Broker: known.Name}
		if err := c.walk(ctx, q, page); err != nil {
			return err
		}
	}

	return nil
}

// reopenStretch makes the rows of the stretch pending, and records them as a loss.
func (w *Watch) reopenStretch(ctx context.Context, known txn.KnownBroker) (txn.Loss, error) {
	why := whyAbsence
	if known.IncarnationChanged {
		why = whySetback
	}

	total := newLoss(known)
	total.State = txn.LossRepairing
	err := w.walkStretch(ctx, known, func(rows []txn.Sent) error {
		resent, err := w.store.Resend(ctx, rows, byRepair, why)
		withoutBody := int64(len(rows) - len(withBodies(rows)))
		w.copies.Add(float64(resent))
		w.lost.WithLabelValues(known.Name, string(txn.VerdictResent)).Add(float64(resent))
		if err != nil {
			return err
		}
		w.lost.WithLabelValues(known.Name, string(txn.VerdictWithoutBody)).Add(float64(withoutBody))

		if total.Missing == 0 {
			total.From = rows[0].At
		}
		total.Until = rows[len(rows)-1].At
		total.Missing += resent + withoutBody
		total.WithoutBody += withoutBody
		return nil
	})

	// The next try would not count the rows that are pending already.
	return total, errors.Join(err, w.store.RecordLoss(ctx, &total))
}

// repeatStretch makes the rows of the stretch pending once more.
func (w *Watch) repeatStretch(ctx context.Context, known txn.KnownBroker) error {
	return w.walkStretch(ctx, known, func(rows []txn.Sent) error {
		resent, err := w.store.Resend(ctx, withBodies(rows), byRepair, whySkipped)
		w.copies.Add(float64(resent))
		return err
	})
}

func withBodies(rows []txn.Sent) []txn.Sent {
	return slices.DeleteFunc(slices.Clone(rows), func(row txn.Sent) bool { return !row.HasBody })
}

// sendStretch sends the pending rows. When the time for the hold is over, it leaves them
// to the usual workers.
func (w *Watch) sendStretch(holding context.Context, known txn.KnownBroker, b *watchedBroker) error {
	err := w.resendFirst(holding, known)

	switch {
	case w.proxy.Connection(known.Name) != b.connection:
		return ErrReconnected
	case errors.Is(holding.Err(), context.DeadlineExceeded):
		return nil
	default:
		return err
	}
}

func (w *Watch) reportStretch(ctx context.Context, known txn.KnownBroker, l *txn.Loss) {
	switch {
	case known.IncarnationChanged:
		w.report(ctx, &txn.Loss{}, l)
	case l.Missing > 0:
		w.log.ErrorContext(ctx, "the broker may have given half messages up while no replica answered; they are sent again",
			"broker", l.Broker, "from", l.From, "until", l.Until, "messages", l.Missing, "without_body", l.WithoutBody)
	}
}
