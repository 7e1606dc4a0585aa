package producer

import (
	"context"
	"errors"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// delivery makes the message of one committed transaction visible, once. Every
// commit of a half message makes another copy, and several programs of the
// group may work on the same message. So each try has three steps:
//
//  1. Wait until the broker has executed or dropped all earlier requests about
//     the message, and look for the message.
//  2. Claim the message in the broker's log. A claim of another program sends
//     the delivery back to step 1.
//  3. Commit the half message, or send the body, within Timing.WriteTimeout of
//     the claim or of its renewal.
//
// Only the sender of a half message may commit without a claim, within
// Timing.WriteTimeout of sending it.
type delivery struct {
	manager     *deliveries
	message     txn.Message
	half        txn.Half  // its offsets are txn.NoHalf if the broker has given it up
	firstOffset int64     // commit-log offset of the half message's first copy, or txn.NoHalf
	began       time.Time // when the half message was sent
	newerHalf   *txn.Half // the half message of a newer check-back; guarded by deliveries.mu

	leaseEnd time.Time // when the lease of the last known request ends
	rival    int64     // the newest claim of another program that the delivery has seen
}

// warnInterval is the shortest time between two warnings about one message.
const warnInterval = 30 * time.Second

// errWaiting means that a delivery waits for earlier requests, which is no failure.
var errWaiting = errors.New("earlier requests about the message may still be executed")

// run tries until the message is visible, or ctx ends.
func (d *delivery) run(ctx context.Context) {
	timing := &d.manager.timing
	backoff := pause.Backoff{First: timing.FirstBackoff, Max: timing.MaxBackoff}
	var warnedAt time.Time

	for failures := 0; ; {
		err := d.tryInSlot(ctx)

		wait := timing.ProbeInterval
		switch {
		case err == nil:
			return
		case !errors.Is(err, errWaiting) && txn.ReasonOf(err) != txn.ReasonSearching:
			if time.Since(warnedAt) >= warnInterval {
				warnedAt = time.Now()
				d.manager.log.WarnContext(ctx, "failed to deliver message; retrying",
					"message_id", d.message.UniqKey, "error", err)
			}
			wait = backoff.After(failures)
			failures++
		}

		if !pause.For(ctx, wait) {
			return
		}
	}
}

// useNewerHalf switches to the half message of the latest check-back.
func (d *delivery) useNewerHalf() {
	d.manager.mu.Lock()
	defer d.manager.mu.Unlock()

	if d.newerHalf != nil {
		d.half = *d.newerHalf
		d.newerHalf = nil
	}
}

// tryInSlot waits until the broker has room for another try, and runs it.
func (d *delivery) tryInSlot(ctx context.Context) error {
	slots := d.manager.slotsAt(d.half.Broker)
	if err := slots.Acquire(ctx, 1); err != nil {
		return errWaiting // the producer is closing
	}
	defer slots.Release(1)

	d.useNewerHalf()
	return d.try(ctx)
}

func (d *delivery) try(ctx context.Context) error {
	// The search and the claim can each take a lease.
	ctx, cancel := context.WithTimeout(ctx, 2*d.manager.timing.Lease())
	defer cancel()

	visible, err := d.isVisible(ctx, d.message)
	if err != nil {
		return err
	}

	target := d.message
	if !visible {
		target.Queue, err = d.manager.targetQueue(ctx, d.message)
		if err != nil {
			return err
		}
	}

	// An earlier try may have sent the message to the new queue.
	if target.Queue != d.message.Queue {
		visible, err = d.isVisible(ctx, target)
		if err != nil {
			return err
		}
	}

	if !visible {
		if ended, err := d.send(ctx, target); ended || err != nil {
			return err
		}
	}

	if d.half.CommitLogOffset != txn.NoHalf {
		d.manager.rollBack(ctx, d.half)
	}
	return nil
}

// isVisible reports whether the message is visible on the broker of its queue.
func (d *delivery) isVisible(ctx context.Context, m txn.Message) (visible bool, err error) {
	timing := &d.manager.timing
	wait, indexed := d.manager.evidence.Expired(m.Queue.Broker, m.Topic, d.leaseEnd.Add(-timing.QuietPeriod()))
	if wait > 0 {
		return false, errWaiting
	}

	firstOffset := d.firstOffset
	if m.Queue.Broker != d.half.Broker {
		firstOffset = txn.NoHalf
	}

	copies, err := d.manager.mq.Visible(ctx, m, firstOffset, d.began.Add(-txn.ClockSkew), indexed)
	return copies.Whole > 0, err
}

// send makes the message visible in the queue of target, and reports whether
// that has ended the half message. The message keeps its id in any queue,
// because the listener and other programs know it by that.
func (d *delivery) send(ctx context.Context, target txn.Message) (ended bool, err error) {
	writeBefore, err := d.claim(ctx)
	if err != nil {
		return false, err
	}

	ended = target.Queue == d.message.Queue && d.half.CommitLogOffset != txn.NoHalf
	if ended {
		err = d.manager.mq.End(ctx, d.half, txn.DecisionCommit, writeBefore)
		ended = txn.ReasonOf(err) != txn.ReasonHalfGone
	}
	if !ended {
		err = d.manager.mq.Send(ctx, target, writeBefore)
	}

	if txn.IsMaybeSent(err) {
		d.leaseEnd = time.Now().Add(d.manager.timing.Lease())
	}
	return ended, err
}

// claim gets the right to write one request before the returned time. Without
// the broker's index, programs cannot see one another's claims, and claim
// always grants the right.
func (d *delivery) claim(ctx context.Context) (writeBefore time.Time, err error) {
	timing := &d.manager.timing
	if !d.manager.evidence.Indexed(d.half.Broker) {
		return time.Now().Add(timing.WriteTimeout), nil
	}

	// Asked first, because a losing claim would delay the winner.
	rival, err := d.manager.mq.NewestRivalClaim(ctx, d.message, d.manager.owner)
	if err != nil {
		return time.Time{}, err
	}
	if rival != d.rival {
		return time.Time{}, d.yieldTo(rival)
	}

	claim, err := d.manager.mq.Claim(ctx, d.message, d.manager.owner)
	if err != nil {
		return time.Time{}, err
	}
	if claim.Rival != d.rival {
		return time.Time{}, d.yieldTo(claim.Rival)
	}

	// A slow index would use up the time of the next claim too.
	if time.Until(claim.WriteBefore) < timing.WriteTimeout/2 {
		return d.manager.mq.RenewClaim(ctx, d.message, d.manager.owner, claim)
	}
	return claim.WriteBefore, nil
}

// yieldTo makes the delivery wait for the lease of another program's claim, and
// returns errWaiting.
func (d *delivery) yieldTo(rival int64) error {
	d.rival = rival
	d.leaseEnd = time.Now().Add(d.manager.timing.Lease())
	return errWaiting
}

// newDelivery returns the delivery of a message about which no request is under
// way, except those of programs with a claim.
func (ds *deliveries) newDelivery(m txn.Message, half txn.Half, began time.Time) *delivery {
	d := &delivery{
		manager:     ds,
		message:     m,
		half:        half,
		firstOffset: half.CommitLogOffset,
		began:       began,
		leaseEnd:    time.Now(),
		rival:       rocketmq.NoRival,
	}

	if half.FromCheck {
		d.firstOffset = txn.NoHalf
	}
	return d
}
