package courier

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file handles every message that may or may not be visible: after a lost
// reply, the death of a process, or a broker's loss of its log. The message
// becomes a pending row whose lease outlasts all earlier requests (adoption,
// Reopen). Its next holder
//
//  1. waits for evidence that the broker can no longer execute any earlier
//     request, and has indexed what it executed (expired);
//  2. asks the broker whether the message is visible (find);
//  3. sends the message only if it is not.

// Reopen makes a delivered row pending again if the broker lacks its message.
// It waits for no evidence, so the message may still appear: the row's next
// holder finds that out. The row stays delivered while a repair compares it with
// its queue, or while the search is unfinished.
func (d *Courier) Reopen(ctx context.Context, m txn.Message, h txn.Half) (shown bool, err error) {
	if d.holds.HoldsBroker(h.Broker) {
		return false, nil
	}

	claim := txn.Claim{Message: m, First: txn.NoHalf, CreatedAt: h.StoredAt}
	copies, err := d.countCopies(ctx, claim, d.evidence.Indexed(h.Broker))
	if txn.ReasonOf(err) == txn.ReasonSearching { // a later check-back gets the result
		return false, nil
	}
	if copies.Whole > 0 || err != nil {
		return copies.Whole > 0, err
	}

	d.log.WarnContext(ctx, "the broker sent a check-back for a delivered message that is missing from its queue; "+
		"the message is pending again",
		"id", m.TxID, "message_id", h.UniqKey, "error", errNotShown)

	return false, d.store.Reopen(ctx, m, errNotShown.Error())
}

var errNotShown = errors.New("the broker confirmed the message, but the queue does not have it")

// errNotExpired is the reason of a row that waits for evidence.
var errNotExpired = &txn.SendError{
	Outcome: txn.Unsent,
	Reason:  txn.ReasonSearching,
	Detail:  "waiting until the broker has executed and indexed the earlier attempt, or has dropped it",
}

// lookUp does steps 1 and 2. It leaves the result Unsent if the message has to be sent.
func (d *Courier) lookUp(ctx context.Context, o *Outcome) {
	ctx, cancel := context.WithTimeout(ctx, d.timing.CallTimeout)
	defer cancel()

	if expired, indexed := d.hasExpired(o); expired {
		d.find(ctx, o, byRelay, indexed)
	}
}

// hasExpired reports whether the requests of earlier holders have expired, and
// postpones the message if not. indexed says whether the broker's index shows
// visible messages; otherwise the queue has to be read.
func (d *Courier) hasExpired(o *Outcome) (expired, indexed bool) {
	if d.index == nil || !o.IsInDoubt() { // no lookup will follow, so there is no evidence to wait for
		return true, false
	}

	wait, indexed := d.evidence.Expired(o.Half.Broker, o.Message.Topic, d.goalOf(o))
	if wait > 0 {
		o.postpone(wait, errNotExpired)
	}

	return wait == 0, indexed
}

// goalOf returns the time before which all requests of earlier holders have
// reached the broker, if they ever do.
func (d *Courier) goalOf(o *Outcome) time.Time {
	if o.goal.IsZero() {
		o.goal = d.goals.take(*o.Claim, o.FreeSince.Add(-d.timing.QuietPeriod()))
	}

	return o.goal
}

func (o *Outcome) postpone(wait time.Duration, why error) {
	o.Result = Postponed
	o.Err = why
	o.wait = wait
}

// find looks for a message that an earlier holder may have made visible. The result
// is Found after it has marked the row, Postponed if the search has failed or is
// unfinished, and stays Unsent if the message has to be sent.
func (d *Courier) find(ctx context.Context, o *Outcome, by string, indexed bool) {
	c := *o.Claim
	if !c.IsInDoubt() {
		return
	}
	if d.index == nil {
		d.metrics.DuplicatesSuspected.Inc()
		d.log.DebugContext(ctx, "an unconfirmed message is sent again, with the same id; it may be visible twice",
			"id", c.Message.TxID, "message_id", c.Message.UniqKey)
		return
	}

	copies, err := d.countCopies(ctx, c, indexed)
	switch {
	case txn.ReasonOf(err) == txn.ReasonSearching:
		o.postpone(d.timing.SearchPause(), err)
	case err != nil:
		d.handleFailure(ctx, c, by, err)
		o.postpone(0, err)
	case copies.Whole > 0:
		d.markFound(ctx, c, by, copies.Whole)
		o.Result = Found
	case copies.Torn > 0:
		d.metrics.DuplicatesSuspected.Inc()
		d.log.WarnContext(ctx, "the broker has only a torn copy of a message; sending it again, with the same id",
			"id", c.Message.TxID, "message_id", c.Message.UniqKey)
	}
}

// renewIfShort renews a lease that has used half of its time to write. A search takes
// several calls. With a slow broker, each holder would otherwise search again, and none
// would send. It returns the old lease if the renewal fails.
func (d *Courier) renewIfShort(ctx context.Context, c *txn.Claim) txn.Lease {
	if time.Until(c.Lease.WriteBefore) > d.timing.WriteTimeout/2 {
		return c.Lease
	}

	ctx, cancel := context.WithTimeout(ctx, d.timing.LeaseUpdateTimeout)
	defer cancel()

	renewed, isHeld, err := d.store.Renew(ctx, c.Lease)
	if err != nil || !isHeld {
		return c.Lease
	}

	// Only the old lease shows whether a repair has ended since the claim.
	if d.holds.HoldsClaim(c) {
		return c.Lease
	}
	return renewed
}

// markFound records that an earlier holder has made n copies of the message visible.
func (d *Courier) markFound(ctx context.Context, c txn.Claim, by string, n int) {
	d.reportCopies(ctx, c, n)
	d.store.MarkDelivered(c.Message.TxID, time.Now(), c.Ordered)
	d.store.AddEvent(c.Message.TxID, txn.Event{
		Kind:   txn.EventDelivered,
		By:     by,
		Detail: "an earlier attempt had made it visible",
	})

	d.metrics.Deliveries.WithLabelValues(by, "found").Inc()
	d.metrics.QueueMessage(c.Message.Topic, c.Message.Queue)
	d.metrics.Tally.Visible(c.CommittedAt)
}

// countCopies counts the visible copies of a claim's message.
func (d *Courier) countCopies(ctx context.Context, c txn.Claim, indexed bool) (txn.Copies, error) {
	return d.index.Visible(ctx, c.Message, c.First, c.CreatedAt.Add(-txn.ClockSkew), indexed)
}

// maxGoals bounds the memory for goals. When it is full, all are forgotten,
// and their rows wait a little longer.
const maxGoals = 10_000

// goals remembers, for rows that wait for evidence, the time up to which
// requests must have expired. Each new claim of a row would otherwise set a
// later time, although nothing was sent since the last one. If the evidence
// always lags a little, it would never reach that time. The zero value is
// ready.
type goals struct {
	mu   sync.Mutex
	byID map[string]goal // by the transaction's id
}

type goal struct {
	epoch  int64 // of the claim that waited without sending anything
	before time.Time
}

// take returns the goal of a claim: that of the previous claim if this process
// made it, and the given time otherwise.
func (g *goals) take(c txn.Claim, before time.Time) time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()

	last, ok := g.byID[c.Lease.ID]
	delete(g.byID, c.Lease.ID)

	if ok && last.epoch == c.Lease.Epoch-1 && last.before.Before(before) {
		return last.before
	}

	return before
}

// remember stores the goal of a claim that sends nothing because it has to wait.
func (g *goals) remember(c txn.Claim, before time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.byID == nil || len(g.byID) >= maxGoals {
		g.byID = make(map[string]goal) // goals of rows that others have delivered are never used again
	}

	g.byID[c.Lease.ID] = goal{c.Lease.Epoch, before}
}
