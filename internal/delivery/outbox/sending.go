package outbox

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/txn"
)

const (
	// batchBytes is far below the broker's limit of 4 MiB, because larger batches save little per message and delay later
	// ones.
	batchBytes = 1 << 20
	batchCount = 256
)

// sending delivers claimed rows of one topic and queue. Each claim ends in one of four ways: delivered, given back, parked,
// or left until its lease ends, because the broker may still store the message.
type sending struct {
	outbox    *Outbox
	claims    []txn.Claim
	delivered []string        // ids of the messages that are known to be visible
	sent      []*txn.Claim    // delivered claims, except those that an earlier lease holder had sent
	stopped   map[string]bool // shard keys of ordered rows with an undelivered message; later rows of these lines have to wait
	halted    error           // the error that stopped all sending to the queue; nil: none
}

// run looks for earlier copies of a few messages, sends these, and goes on with the next few. Looking for all of them first could
// use up the time to write, in each claim again, so that none would ever be sent.
func (s *sending) run(ctx context.Context) {
	for rest := s.claims; len(rest) > 0; {
		n := lookedForTogether(rest)
		for batch := range s.batches(s.unsent(ctx, rest[:n])) {
			s.send(ctx, batch)
		}
		if rest = rest[n:]; len(rest) > 0 && (s.halted != nil || isLate(rest)) {
			s.giveBack(ctx, rest)
			break
		}
	}
	if s.halted == nil && len(s.delivered) > 0 {
		s.outbox.ports.Availability.Reopen(s.name())
	}
}

func (s *sending) name() txn.Group {
	m := &s.claims[0].Message
	return txn.Group{Broker: m.Queue.Broker, Topic: m.Topic}
}

// unsent returns the claims whose messages have to be sent. If a row was claimed before, unsent first finds out whether its
// message is already visible.
func (s *sending) unsent(ctx context.Context, claims []txn.Claim) (unsent []txn.Claim) {
	if !slices.ContainsFunc(claims, func(c txn.Claim) bool { return c.Attempts > 1 }) {
		return claims
	}
	type found struct{ visible, known bool }
	looks := make([]found, len(claims))
	var g errgroup.Group
	for i, c := range claims {
		looks[i].known = true
		if c.Attempts > 1 {
			g.Go(func() error {
				looks[i].visible, looks[i].known = s.outbox.ports.Claimed.Look(ctx, c, path)
				return nil
			})
		}
	}
	_ = g.Wait()
	var behind []txn.Claim
	for i, c := range claims {
		switch {
		case looks[i].visible:
			s.delivered = append(s.delivered, c.Message.TxID)
		case !looks[i].known:
			s.stop(c)
		case s.isStopped(c):
			behind = append(behind, c)
		default:
			unsent = append(unsent, c)
		}
	}
	s.outbox.ports.Claimed.GiveBack(ctx, behind, nil)
	return unsent
}

// lookedForTogether returns how many of the first claims need no more searches than may run in parallel.
func lookedForTogether(claims []txn.Claim) int {
	searches := 0
	for i := range claims {
		if claims[i].Attempts > 1 {
			searches++
		}
		if searches > parallel {
			return i
		}
	}
	return len(claims)
}

// stop holds back all later rows in the line of an ordered claim.
func (s *sending) stop(c txn.Claim) {
	if c.Ordered {
		s.stopped[c.Message.ShardKey] = true
	}
}

func (s *sending) isStopped(c txn.Claim) bool { return c.Ordered && s.stopped[c.Message.ShardKey] }

// batches splits claims into batches within batchBytes and batchCount, or into single messages if Ports.Singly is set.
func (s *sending) batches(claims []txn.Claim) func(yield func([]txn.Claim) bool) {
	return func(yield func([]txn.Claim) bool) {
		start, size := 0, 0
		for i := range claims {
			n := s.outbox.ports.Broker.Size(&claims[i].Message)
			if i > start && (size+n > batchBytes || i-start == batchCount || s.outbox.ports.Singly) {
				if !yield(claims[start:i]) {
					return
				}
				start, size = i, 0
			}
			size += n
		}
		if start < len(claims) {
			yield(claims[start:])
		}
	}
}

// send sends claims as one batch. If the broker refuses one of the messages, and so the whole batch, send splits the batch
// in halves until it has found that message.
func (s *sending) send(ctx context.Context, claims []txn.Claim) {
	claims = s.sendable(ctx, claims)
	if len(claims) == 0 {
		return
	}
	if m := &claims[0].Message; s.outbox.ports.Queues.Unread(m.Topic, m.Queue) && s.reroute(ctx, claims) {
		return
	}
	began := time.Now()
	err := s.transmit(ctx, claims)
	for i := range claims {
		s.outbox.metrics.Tracer.Later(&claims[i].Message, path, began, err)
	}
	switch {
	case err == nil:
		s.done(claims)
	case txn.IsRefusedForGood(err) && len(claims) > 1: // the broker will never accept one of them
		s.send(ctx, claims[:len(claims)/2])
		s.send(ctx, claims[len(claims)/2:])
	case txn.IsRefusedForGood(err):
		s.park(ctx, claims[0], err)
	case txn.ReasonOf(err) == txn.ReasonNoQueue && s.reroute(ctx, claims):
	case txn.IsUnsent(err) && isLate(claims):
		s.giveBack(ctx, claims)
	default:
		s.halt(ctx, claims, err)
	}
}

// sendable returns the claims that may still be sent, and gives back the others.
func (s *sending) sendable(ctx context.Context, claims []txn.Claim) (rest []txn.Claim) {
	if len(claims) > 0 && (s.halted != nil || isLate(claims)) {
		s.giveBack(ctx, claims)
		return nil
	}
	if len(s.stopped) == 0 {
		return claims
	}
	var behind []txn.Claim
	for _, c := range claims {
		if s.isStopped(c) {
			behind = append(behind, c)
		} else {
			rest = append(rest, c)
		}
	}
	s.outbox.ports.Claimed.GiveBack(ctx, behind, nil)
	return rest
}

// isLate reports whether the WriteBefore of any claim has passed. That is the fault of this process, not of the broker.
func isLate(claims []txn.Claim) bool { return time.Now().After(writeBefore(claims)) }

// writeBefore is the earliest WriteBefore of the leases, because a batch is written as a whole.
func writeBefore(claims []txn.Claim) time.Time {
	first := claims[0].Lease.WriteBefore
	for _, c := range claims[1:] {
		if c.Lease.WriteBefore.Before(first) {
			first = c.Lease.WriteBefore
		}
	}
	return first
}

// giveBack releases claims under which nothing was sent.
func (s *sending) giveBack(ctx context.Context, claims []txn.Claim) {
	for _, c := range claims {
		s.stop(c)
	}
	s.outbox.ports.Claimed.GiveBack(ctx, claims, s.halted)
}

// reroute moves claims to another queue if the broker no longer has theirs, or consumers do not read it. It returns false
// if the queue exists.
func (s *sending) reroute(ctx context.Context, claims []txn.Claim) bool {
	ctx, cancel := context.WithTimeout(ctx, s.outbox.timing.CallWithin)
	defer cancel()
	for i, c := range claims {
		if !s.outbox.ports.Claimed.Reroute(ctx, c, path) {
			if i > 0 { // meanwhile, the queue has come back
				s.giveBack(ctx, claims[i:]) // also holds back later rows of the same lines
			}
			return i > 0
		}
		s.stop(c)
	}
	return true
}

func (s *sending) transmit(ctx context.Context, claims []txn.Claim) error {
	ctx, cancel := context.WithTimeout(ctx, s.outbox.timing.AnswerWithin)
	defer cancel()
	broker, before := s.outbox.ports.Broker, writeBefore(claims)
	if len(claims) == 1 {
		return broker.Send(ctx, claims[0].Message, before)
	}
	messages := make([]txn.Message, len(claims))
	for i := range claims {
		messages[i] = claims[i].Message
	}
	return broker.SendBatch(ctx, messages, before)
}

func (s *sending) done(claims []txn.Claim) {
	for i := range claims {
		c := &claims[i]
		s.sent = append(s.sent, c)
		s.delivered = append(s.delivered, c.Message.TxID)
		s.outbox.metrics.Delivered(path, c.Message.Topic, c.Message.Queue)
		if c.Attempts > 1 {
			s.outbox.ports.History.Note(c.Message.TxID, txn.Event{Kind: txn.EventDelivered, By: path})
			s.outbox.ports.Claimed.Recount(*c)
		}
	}
}

// park parks a message that the broker refuses for good.
func (s *sending) park(ctx context.Context, c txn.Claim, refused error) {
	s.stop(c)
	o := s.outbox
	o.metrics.Deliveries.WithLabelValues(path, "failed").Inc()
	o.log.ErrorContext(ctx, "message cannot be delivered, and is put aside", "id", c.Message.TxID, "topic", c.Message.Topic, "error", refused)
	ctx, cancel := context.WithTimeout(ctx, s.outbox.timing.CallWithin)
	defer cancel()
	if err := o.ports.Rows.Park(ctx, c.Lease, txn.Why(refused)); err != nil {
		o.log.WarnContext(ctx, "putting a message aside; it is tried again", "id", c.Message.TxID, "error", err)
	}
}

// halt ends the work on the queue, and pauses the topic on this broker. It releases the leases, unless the broker may still
// store the messages.
func (s *sending) halt(ctx context.Context, claims []txn.Claim, err error) {
	s.halted = err
	wait := s.outbox.ports.Availability.BackOff(s.name(), txn.ReasonOf(err) == txn.ReasonBusy)
	result, event := "failed", txn.Event{Kind: txn.EventFailed, By: path, Detail: txn.Why(err)}
	if txn.IsMaybeSent(err) {
		result, event.Kind = "unconfirmed", txn.EventUnconfirmed
		for _, c := range claims {
			s.stop(c)
		}
	} else {
		s.giveBack(ctx, claims)
	}
	for _, c := range claims {
		s.outbox.ports.History.Note(c.Message.TxID, event)
	}
	s.outbox.metrics.Deliveries.WithLabelValues(path, result).Add(float64(len(claims)))
	s.outbox.log.WarnContext(ctx, "messages not delivered; they are tried again", "topic", s.name().Topic, "broker", s.name().Broker,
		"messages", len(claims), "again_in", wait, "error", err)
}
