// Package claimed delivers the message of one claimed row exactly once. The resolver, check-backs, lines and the outbox
// share this work: find out whether an earlier holder has made the message visible, end the half message, choose another
// queue if the old one was removed, and release the lease.
package claimed

import (
	"context"
	"log/slog"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Rows stores the result of a delivery in its row.
type Rows interface {
	// MarkDelivered writes the delivered mark soon; see txn.Store.
	MarkDelivered(id string, at time.Time, ordered bool)
	// Defer releases a lease, and keeps the row from being claimed during wait. The holder must have sent nothing that the broker
	// could still execute.
	Defer(ctx context.Context, lease txn.Lease, wait time.Duration, reason string) error
	// GiveBack is like Defer, for leases under which nothing was sent. These claims do not count in the rows' attempts.
	GiveBack(ctx context.Context, leases []txn.Lease, wait time.Duration, reason string) error
	// Reroute gives a row another queue and UNIQ_KEY, and releases its lease. From then on, the row has no half message. It
	// returns false if the lease was lost.
	Reroute(ctx context.Context, lease txn.Lease, route txn.Route, uniqKey, reason string) (bool, error)
}

// Broker makes messages visible. Errors are as for txn.Broker.
type Broker interface {
	// End ends a half message; see txn.Broker.
	End(ctx context.Context, h txn.Half, d txn.Decision, writeBefore time.Time) error
	// Send sends the message as a normal one, with its UNIQ_KEY, to its queue. The request is not written to the connection after
	// writeBefore.
	Send(ctx context.Context, m txn.Message, writeBefore time.Time) error
}

// Index finds visible messages.
type Index interface {
	// Visible counts the messages with m's UNIQ_KEY in m's queue that were stored since the given time. first is the
	// commit-log offset at which m's half message was first stored; -1: there is none. If indexed is true, the broker's
	// index is complete, and is used; otherwise the queue is read. Reading can take several calls. Until it is finished,
	// the error has txn.ReasonSearching.
	Visible(ctx context.Context, m txn.Message, first int64, since time.Time, indexed bool) (int, error)
}

// Evidence knows whether the requests that earlier holders of a lease sent to a broker are settled: executed or dropped.
type Evidence interface {
	// Settled returns how long to wait until every request that reached the broker before the given time is settled: either
	// its message can be found, or the broker has dropped it. 0: all are settled. indexed says whether the broker's index
	// shows visible messages; otherwise queues have to be read.
	Settled(broker, topic string, before time.Time) (wait time.Duration, indexed bool)
	// Indexed returns the result "indexed" of Settled. Unlike Settled, it causes no index probes.
	Indexed(broker string) bool
}

// History stores the unusual events of transactions.
type History interface {
	// Note adds an event with the present time. It returns at once.
	Note(id string, e txn.Event)
}

// Ports are the interfaces that a Deliverer uses.
type Ports struct {
	Rows     Rows
	History  History
	Broker   Broker
	Index    Index // nil: messages cannot be looked up, so an unconfirmed message is sent again
	Queues   Queues
	Evidence Evidence
	Retired  Retired // nil: no broker is retired
	// Wake starts the delivery of a row that no longer has a half message.
	Wake func(txn.Waiting)
}

// Deliverer delivers claimed rows. It is safe for concurrent use.
type Deliverer struct {
	ports    Ports
	timing   txn.Timing
	copies   copies
	goals    goals
	recounts *Recounts
	metrics  *txn.Metrics
	log      *slog.Logger
}

// New returns a Deliverer, and the Recounts of its deliveries.
func New(ports Ports, timing txn.Timing, metrics *txn.Metrics, log *slog.Logger) (*Deliverer, *Recounts) {
	if ports.Retired == nil {
		ports.Retired = none{}
	}
	c := copies{index: ports.Index, timing: timing, metrics: metrics, log: log}
	recounts := &Recounts{copies: c, evidence: ports.Evidence}
	return &Deliverer{ports: ports, timing: timing, copies: c, recounts: recounts, metrics: metrics, log: log}, recounts
}

// Deliver makes the half message of a claimed row visible, and reports whether that is confirmed. If not, Deliver releases the
// lease, unless the broker may still execute the request. path names the caller in metrics and history, such as "resolver".
func (d *Deliverer) Deliver(ctx context.Context, c txn.Claim, path string) bool {
	began := time.Now()
	visible, err := d.deliver(ctx, c, path)
	d.metrics.Tracer.Later(&c.Message, path, began, err)
	return visible
}

func (d *Deliverer) deliver(ctx context.Context, c txn.Claim, path string) (visible bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, d.timing.CallWithin)
	defer cancel()
	p, settled := d.settled(ctx, c)
	if !settled || d.Reroute(ctx, c, path) {
		return false, nil
	}
	if visible, known := d.seen(ctx, c, path, p); visible || !known {
		return visible, nil
	}
	err = d.ports.Broker.End(ctx, c.Half, txn.DecisionCommit, c.Lease.WriteBefore)
	if txn.ReasonOf(err) == txn.ReasonHalfGone {
		d.log.WarnContext(ctx, "the broker no longer has the half message, sending the stored body", "id", c.Message.TxID, "error", err)
		err = d.ports.Broker.Send(ctx, c.Message, c.Lease.WriteBefore)
	}
	if err != nil {
		d.failed(ctx, c, path, err)
		return false, err
	}
	d.ports.Rows.MarkDelivered(c.Message.TxID, time.Now(), c.Ordered)
	if !c.Ordered || c.Attempts > 1 { // no event for an ordered row's first claim, because waiting in a line is normal
		d.ports.History.Note(c.Message.TxID, txn.Event{Kind: txn.EventDelivered, By: path})
	}
	d.Recount(c)
	d.metrics.Delivered(path, c.Message.Topic, c.Message.Queue)
	return true, nil
}

// Look finds out whether an earlier holder of a row without a half message has made the message visible. If that is not
// known yet, it releases the lease and returns known = false.
func (d *Deliverer) Look(ctx context.Context, c txn.Claim, path string) (visible, known bool) {
	ctx, cancel := context.WithTimeout(ctx, d.timing.CallWithin)
	defer cancel()
	p, settled := d.settled(ctx, c)
	if !settled {
		return false, false
	}
	return d.seen(ctx, c, path, p)
}

// Finds reports whether the broker shows the message now. It waits for no evidence, so false does not prove that the message is
// missing.
func (d *Deliverer) Finds(ctx context.Context, c txn.Claim) (bool, error) {
	n, err := d.copies.count(ctx, c, d.ports.Evidence.Indexed(c.Half.Broker))
	return n > 0, err
}

// proof is the evidence that the requests of earlier holders are settled.
type proof struct {
	goal    time.Time // requests before this time are settled
	indexed bool      // the index shows visible messages; otherwise the queue has to be read
}

// settled reports whether the requests of earlier holders are settled. If not, it releases the lease.
func (d *Deliverer) settled(ctx context.Context, c txn.Claim) (p proof, settled bool) {
	if d.ports.Index == nil { // no lookup will follow, so there is no evidence to wait for
		return proof{}, true
	}
	goal := d.goals.of(c, c.FreeSince.Add(-d.timing.Quiet()))
	wait, indexed := d.ports.Evidence.Settled(c.Half.Broker, c.Message.Topic, goal)
	if wait > 0 {
		d.goals.remember(c, goal)
		d.postpone(ctx, c, wait, "waiting until what was sent before is executed by the broker and in its index, or dropped")
	}
	return proof{goal, indexed}, wait == 0
}

// seen looks for a message that an earlier holder may have made visible, and marks the row delivered if it finds one. If the
// search fails or is unfinished, known is false, and the caller must not use the claim any more.
func (d *Deliverer) seen(ctx context.Context, c txn.Claim, path string, p proof) (visible, known bool) {
	if d.ports.Index == nil {
		if !c.Unsent {
			d.metrics.DuplicatesSuspected.Inc()
			d.log.DebugContext(ctx, "a message that had no answer is sent again, with the same id: it may be visible twice", "id", c.Message.TxID, "message_id", c.Message.UniqKey)
		}
		return false, true
	}
	n, err := d.copies.count(ctx, c, p.indexed)
	if txn.ReasonOf(err) == txn.ReasonSearching { // nothing was sent, so the next claim can use the same evidence
		d.goals.remember(c, p.goal)
		d.giveBack(ctx, []txn.Claim{c}, d.timing.SearchPause, err)
		return false, false
	}
	if err != nil {
		d.failed(ctx, c, path, err)
		return false, false
	}
	if n == 0 {
		return false, true
	}
	d.copies.report(ctx, c, n)
	d.ports.Rows.MarkDelivered(c.Message.TxID, time.Now(), c.Ordered)
	d.ports.History.Note(c.Message.TxID, txn.Event{Kind: txn.EventDelivered, By: path, Detail: "an earlier attempt had made it visible"})
	d.metrics.Deliveries.WithLabelValues(path, "found").Inc()
	d.metrics.QueueMessage(c.Message.Topic, c.Message.Queue)
	return true, true
}

// failed records a failed delivery, and releases the lease. If the broker may still execute the request, the lease is left to
// expire instead.
func (d *Deliverer) failed(ctx context.Context, c txn.Claim, path string, err error) {
	d.log.WarnContext(ctx, "delivery not confirmed; it is tried again", "id", c.Message.TxID, "attempts", c.Attempts, "error", err)
	if txn.IsMaybeSent(err) {
		d.metrics.Deliveries.WithLabelValues(path, "unconfirmed").Inc()
		d.ports.History.Note(c.Message.TxID, txn.Event{Kind: txn.EventUnconfirmed, By: path, Detail: txn.Why(err)})
		return
	}
	d.metrics.Deliveries.WithLabelValues(path, "failed").Inc()
	d.ports.History.Note(c.Message.TxID, txn.Event{Kind: txn.EventFailed, By: path, Detail: txn.Why(err)})
	d.postpone(ctx, c, d.backOff(c.Attempts), txn.Why(err))
}

// postpone releases the lease, and keeps the row from being claimed during wait. The claim counts in the row's attempts, even if
// nothing was sent.
func (d *Deliverer) postpone(ctx context.Context, c txn.Claim, wait time.Duration, reason string) {
	if err := d.ports.Rows.Defer(context.WithoutCancel(ctx), c.Lease, wait, reason); err != nil {
		d.log.WarnContext(ctx, "giving a claim back; its lease ends by itself", "id", c.Message.TxID, "error", err)
	}
}

// backOff is the pause of a row after this number of claims.
func (d *Deliverer) backOff(attempts int) time.Duration {
	return min(d.timing.FirstBackoff<<min(max(attempts-1, 0), 10), d.timing.LongestBackoff)
}

// GiveBack releases rows under whose leases nothing was sent, so that others can deliver them. These claims do not count in the
// rows' attempts. why is the error that kept this process from sending, or nil.
func (d *Deliverer) GiveBack(ctx context.Context, claims []txn.Claim, why error) {
	if len(claims) > 0 {
		d.giveBack(ctx, claims, 0, why)
	}
}

func (d *Deliverer) giveBack(ctx context.Context, claims []txn.Claim, wait time.Duration, why error) {
	leases := make([]txn.Lease, len(claims))
	for i, c := range claims {
		leases[i] = c.Lease
	}
	ctx, cancel := context.WithTimeout(ctx, d.timing.CallWithin)
	defer cancel()
	if err := d.ports.Rows.GiveBack(ctx, leases, wait, txn.Why(why)); err != nil {
		d.log.WarnContext(ctx, "giving claims back; their leases end by themselves", "claims", len(claims), "error", err)
	}
}

// Recount schedules a count of the message's copies after Timing.RecountAfter, to detect duplicates.
func (d *Deliverer) Recount(c txn.Claim) {
	if d.ports.Index != nil {
		d.recounts.add(c)
	}
}

// Rollback asks the broker to drop a half message. If the request gets lost, a check-back repeats it.
func (d *Deliverer) Rollback(ctx context.Context, h txn.Half) {
	if err := d.ports.Broker.End(ctx, h, txn.DecisionRollback, time.Time{}); err != nil {
		d.log.InfoContext(ctx, "rollback not confirmed; the broker asks again", "message_id", h.UniqKey, "error", err)
	}
}
