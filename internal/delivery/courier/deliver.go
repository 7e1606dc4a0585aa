package courier

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// These names of deliveries appear in metrics, traces and the history.
const (
	ByResolver  = "resolver"
	ByCheckback = "checkback"
	byRelay     = "relay" // a message without a half message
)

// EndHalf makes the half message of a claimed row visible, and reports whether
// that is confirmed. If not, it releases the lease, unless the broker may still
// execute the request.
func (d *Courier) EndHalf(ctx context.Context, c txn.Claim, by string) bool {
	var err error
	defer func(began time.Time) { d.metrics.Tracer.Later(&c.Message, by, began, err) }(time.Now())

	searching, cancel := context.WithTimeout(ctx, d.timing.CallTimeout)
	defer cancel()

	o := Outcome{Claim: &c}
	if expired, indexed := d.hasExpired(&o); expired {
		if d.reroute(searching, c, by) {
			return false
		}
		d.find(searching, &o, by, indexed)
	}
	if o.Result == Found {
		return true
	}
	if o.Result == Unsent {
		c.Lease = d.renewIfShort(ctx, &c)
	}

	// A long search is no failure of the broker, and needs no backoff.
	if o.Result == Postponed || d.holds.HoldsClaim(&c) || time.Now().After(c.Lease.WriteBefore) {
		d.giveBackUnsent(ctx, []Outcome{o})
		return false
	}

	err = d.commit(ctx, c)
	if txn.ReasonOf(err) == txn.ReasonHalfGone {
		// Each message keeps its record, because package repeats ignores a text.
		d.log.WarnContext(ctx, "the broker no longer has the half message, sending the stored body",
			"id", c.Message.TxID, "error", err.Error())
		c.Lease = d.renewIfShort(ctx, &c)
		if d.holds.HoldsClaim(&c) { // the broker may have restarted since the last check
			d.giveBackUnsent(ctx, []Outcome{o})
			return false
		}
		err = d.sendBody(ctx, c)
	}

	if missedWriteDeadline(c, err) {
		o.Err = err
		d.giveBackUnsent(ctx, []Outcome{o})
		return false
	}
	if err != nil {
		d.handleFailure(ctx, c, by, err)
		return false
	}

	d.store.MarkDelivered(c.Message.TxID, time.Now(), c.Ordered)
	// An ordered row's first claim gets no event, because waiting behind earlier rows is normal.
	if !c.Ordered || c.Attempts > 1 {
		d.store.AddEvent(c.Message.TxID, txn.Event{Kind: txn.EventDelivered, By: by})
	}

	d.recount(c)
	d.metrics.Delivered(by, c.Message.Topic, c.Message.Queue)
	d.metrics.Tally.Visible(c.CommittedAt)

	return true
}

func (d *Courier) commit(ctx context.Context, c txn.Claim) error {
	ctx, cancel := context.WithTimeout(ctx, d.timing.CallTimeout)
	defer cancel()

	end := d.health.BeginCall(c.Message.Queue.Broker)
	err := d.broker.End(ctx, c.Half, txn.DecisionCommit, c.Lease.WriteBefore)
	end(err == nil)

	return err
}

// sendBody sends the message of a row whose half message is gone.
func (d *Courier) sendBody(ctx context.Context, c txn.Claim) error {
	ctx, cancel := context.WithTimeout(ctx, d.timing.SendTimeout)
	defer cancel()

	return d.broker.Send(ctx, c.Message, c.Lease.WriteBefore)
}

// missedWriteDeadline reports whether a request was dropped because the lease's
// time to write had passed. A backoff would punish the row for a busy process.
func missedWriteDeadline(c txn.Claim, err error) bool {
	neverWritten := txn.IsUnsent(err) && txn.ReasonOf(err) == txn.ReasonUnreachable

	return neverWritten && time.Now().After(c.Lease.WriteBefore)
}

// SendRows sends the bodies of claimed rows, and stores each outcome in its row.
func (d *Courier) SendRows(ctx context.Context, claims []txn.Claim) []Outcome {
	outcomes := d.Send(ctx, d.RerouteGone(ctx, claims, byRelay))

	now := time.Now()
	var misrouted []txn.Claim
	var unsent []Outcome
	for _, o := range outcomes {
		switch id := o.Message.TxID; o.Result {
		case Sent:
			d.store.MarkDelivered(id, now, o.Ordered)
			if o.IsInDoubt() {
				d.store.AddEvent(id, txn.Event{Kind: txn.EventDelivered, By: byRelay})
				d.recount(*o.Claim)
			}
		case Unsent, Postponed:
			unsent = append(unsent, o)
		case Misrouted:
			misrouted = append(misrouted, *o.Claim)
		case Refused:
			d.park(ctx, o)
		case Found, Unconfirmed: // the row has its result, or keeps its lease
		}
	}

	if len(misrouted) > 0 {
		moving, cancel := context.WithTimeout(ctx, d.timing.CallTimeout)
		defer cancel()
		for _, c := range misrouted {
			if !d.reroute(moving, c, byRelay) { // meanwhile, the queue has come back
				unsent = append(unsent, Outcome{Claim: &c})
			}
		}
	}

	d.giveBackUnsent(ctx, unsent)

	return outcomes
}

// giveBackUnsent releases the rows of messages that were not sent, with one
// statement for each reason. Their next claims can use the same evidence.
func (d *Courier) giveBackUnsent(ctx context.Context, unsent []Outcome) {
	leases := make(map[string][]txn.Lease)
	waits := make(map[string]time.Duration)
	for _, o := range unsent {
		if released := o.Result == Postponed && o.wait == 0; released {
			continue
		}
		if o.IsInDoubt() {
			d.goals.remember(*o.Claim, d.goalOf(&o))
		}

		reason := txn.FailureReason(o.Err)
		leases[reason] = append(leases[reason], o.Lease)
		waits[reason] = max(waits[reason], o.wait)
	}

	for _, reason := range slices.Sorted(maps.Keys(leases)) {
		d.release(ctx, leases[reason], waits[reason], reason)
	}
}

// FlushMarks reports whether the database has all delivered marks.
func (d *Courier) FlushMarks(ctx context.Context) bool {
	err := d.store.FlushMarks(context.WithoutCancel(ctx))
	if err != nil {
		d.log.DebugContext(ctx, "failed to mark messages delivered; retrying", "error", err)
	}

	return err == nil
}

func (d *Courier) park(ctx context.Context, o Outcome) {
	ctx, cancel := context.WithTimeout(ctx, d.timing.CallTimeout)
	defer cancel()

	if err := d.store.Park(ctx, o.Lease, txn.FailureReason(o.Err)); err != nil {
		d.log.WarnContext(ctx, "failed to park a message; retrying", "id", o.Message.TxID, "error", err)
	}
}

// handleFailure records a failed delivery, and releases the lease. If the broker may
// still execute the request, the lease is left to expire instead.
func (d *Courier) handleFailure(ctx context.Context, c txn.Claim, by string, err error) {
	d.log.WarnContext(ctx, "failed to deliver a message; retrying",
		"id", c.Message.TxID, "attempts", c.Attempts, "error", err)
	d.recordFailure(c.Message.TxID, by, err)

	if !txn.IsMaybeSent(err) {
		delays := pause.Backoff{First: d.timing.FirstBackoff, Max: d.timing.MaxBackoff}
		d.deferRow(ctx, c, delays.After(c.Attempts-1), txn.FailureReason(err))
	}
}

// recordFailure counts a failed delivery, and adds it to the transaction's history.
func (d *Courier) recordFailure(id, by string, err error) {
	result := "failed"
	kind := txn.EventFailed
	if txn.IsMaybeSent(err) {
		result = "unconfirmed"
		kind = txn.EventUnconfirmed
	}

	d.metrics.Deliveries.WithLabelValues(by, result).Inc()
	d.store.AddEvent(id, txn.Event{Kind: kind, By: by, Detail: txn.FailureReason(err)})
}

// deferRow releases the lease, and keeps the row from being claimed during
// wait. The claim counts in the row's attempts, even if nothing was sent.
func (d *Courier) deferRow(ctx context.Context, c txn.Claim, wait time.Duration, reason string) {
	if err := d.store.Defer(context.WithoutCancel(ctx), c.Lease, wait, reason); err != nil {
		d.log.WarnContext(ctx, "failed to release a lease; it will expire", "id", c.Message.TxID, "error", err)
	}
}

// GiveBack releases rows under whose leases nothing was sent. These claims do
// not count in the rows' attempts. why is the error that kept this process from
// sending, or nil.
func (d *Courier) GiveBack(ctx context.Context, claims []txn.Claim, wait time.Duration, why error) {
	unsent := make([]Outcome, len(claims))
	for i := range claims {
		unsent[i] = Outcome{Claim: &claims[i], Err: why, wait: wait}
	}

	d.giveBackUnsent(ctx, unsent)
}

func (d *Courier) release(ctx context.Context, leases []txn.Lease, wait time.Duration, reason string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), d.timing.CallTimeout)
	defer cancel()

	if err := d.store.GiveBack(ctx, leases, wait, reason); err != nil {
		d.log.WarnContext(ctx, "failed to release leases; they will expire",
			"claims", len(leases), "error", err)
	}
}

// RollBack asks the broker to drop a half message. If the request gets lost, a
// check-back repeats it.
func (d *Courier) RollBack(ctx context.Context, h txn.Half) {
	if err := d.broker.End(ctx, h, txn.DecisionRollback, time.Time{}); err != nil {
		d.log.InfoContext(ctx, "END_TRANSACTION failed; rollback not confirmed, left to a check-back",
			"message_id", h.UniqKey, "error", err)
	}
}
