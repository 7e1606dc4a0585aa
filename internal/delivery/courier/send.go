package courier

import (
	"context"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/txn"
)

const (
	// maxBatchBytes is far below the broker's limit of 4 MiB, because larger
	// batches save little per message and delay later ones.
	maxBatchBytes = 1 << 20
	// MaxBatchCount is the largest number of messages in one request.
	MaxBatchCount = 256
	// proxiedStreams is the number of streams per queue behind a proxy, which
	// accepts no batches.
	proxiedStreams = 8
	// maxRenewals is low, because each renewal in each stream takes a connection.
	maxRenewals = 4
)

// Result says what became of a message.
type Result int

// These are the results of a message.
const (
	Unsent      Result = iota // the broker certainly does not have it
	Sent                      // the broker has confirmed it
	Found                     // an earlier holder has made it visible; its row is marked
	Postponed                 // it is unknown whether an earlier holder has made it visible
	Unconfirmed               // the broker may have it, or may still get it
	Refused                   // the broker will never accept it
	Misrouted                 // it is not sent, because its queue was removed or is not read
)

// Outcome is the result of Send for one claim.
type Outcome struct {
	*txn.Claim
	Result Result
	// Why the message is not visible; nil if it only had to wait for an earlier
	// one, or its lease was too old.
	Err error

	confirmedAt time.Time // with the result Sent

	goal time.Time     // the requests of earlier holders before this time must have expired; zero: not asked yet
	wait time.Duration // the pause of a row that is given back; 0 with Postponed: it is released already
}

// IsVisible reports whether consumers can see the message.
func (o *Outcome) IsVisible() bool { return o.Result == Sent || o.Result == Found }

// Send sends messages as normal ones, and returns an outcome for each, in the
// same order. Messages of one queue keep their order, and no ordered message
// overtakes an undelivered one of its key.
func (d *Courier) Send(ctx context.Context, claims []txn.Claim) []Outcome {
	type streamKey struct {
		topic string
		queue txn.Queue
		part  uint32
	}

	outcomes := make([]Outcome, len(claims))
	byKey := make(map[streamKey]*stream)
	var streams []*stream
	for i := range claims {
		outcomes[i].Claim = &claims[i]

		n := streamKey{topic: claims[i].Message.Topic, queue: claims[i].Message.Queue}
		keepsPlace := claims[i].Resent && n.queue != txn.AnyQueue // a repair keeps the order of the whole queue
		if d.index == nil && !keepsPlace {
			h := fnv.New32a()
			_, _ = h.Write([]byte(claims[i].Message.ShardKey))
			n.part = h.Sum32() % proxiedStreams
		}

		s := byKey[n]
		if s == nil {
			s = &stream{courier: d, group: GroupOf(&claims[i].Message), blockedKeys: make(map[string]bool)}
			byKey[n] = s
			streams = append(streams, s)
		}
		s.outcomes = append(s.outcomes, &outcomes[i])
	}

	var g errgroup.Group
	g.SetLimit(MaxParallel)
	for _, s := range streams {
		g.Go(func() error {
			s.run(ctx)
			return nil
		})
	}
	_ = g.Wait()

	return outcomes
}

// stream sends messages of one queue, one batch after the other.
type stream struct {
	courier  *Courier
	group    txn.Group
	outcomes []*Outcome
	// Shard keys of ordered messages that are not visible; later messages of
	// these keys have to wait.
	blockedKeys map[string]bool
	haltErr     error // the error that stopped all sending to the queue; nil: none
}

// run looks for earlier copies of a few messages, sends the missing ones, and
// goes on with the next few. Looking for all messages first could use up the
// time to write in every claim, so that no message would ever be sent.
func (s *stream) run(ctx context.Context) {
	for rest := s.outcomes; len(rest) > 0; {
		n := lookupGroupSize(rest)
		todo := s.findMissing(ctx, rest[:n])
		rest = rest[n:]

		if s.isOutOfTimeAfterSearch(todo) {
			todo = s.renewFirst(ctx, todo)
			rest = nil
		}

		for len(todo) > 0 {
			size := s.batchSize(todo)
			s.sendBatch(ctx, todo[:size])
			todo = todo[size:]
		}

		if len(rest) > 0 && (s.haltErr != nil || isLate(rest)) {
			s.setResult(rest, Unsent, s.haltErr)
			break
		}
	}

	if s.haltErr == nil && slices.ContainsFunc(s.outcomes, (*Outcome).IsVisible) {
		s.courier.health.ResumeTopic(s.group)
	}
}

// lookupGroupSize returns how many of the first messages need no more
// searches than may run in parallel.
func lookupGroupSize(list []*Outcome) int {
	searches := 0
	for i, o := range list {
		if o.IsInDoubt() {
			searches++
		}
		if searches > MaxParallel {
			return i
		}
	}

	return len(list)
}

// findMissing looks for the messages that are in doubt, and returns those that have
// to be sent.
func (s *stream) findMissing(ctx context.Context, list []*Outcome) (todo []*Outcome) {
	if !slices.ContainsFunc(list, (*Outcome).IsInDoubt) {
		return list
	}

	var looks sync.WaitGroup
	for _, o := range list {
		if o.IsInDoubt() {
			looks.Go(func() { s.courier.lookUp(ctx, o) })
		}
	}
	looks.Wait()

	for _, o := range list {
		switch {
		case o.Result == Postponed:
			s.setResult([]*Outcome{o}, Postponed, o.Err)
		case o.Result == Unsent && !s.isBlocked(o):
			todo = append(todo, o)
		}
	}

	return todo
}

// isOutOfTimeAfterSearch reports whether the time to write has passed before the stream has
// delivered anything, and the next claim would repeat a search.
func (s *stream) isOutOfTimeAfterSearch(todo []*Outcome) bool {
	return slices.ContainsFunc(todo, (*Outcome).IsInDoubt) && isLate(todo) &&
		!slices.ContainsFunc(s.outcomes, (*Outcome).IsVisible)
}

// renewFirst renews the leases of the first few messages, and returns those messages.
// The others wait for the next claim.
func (s *stream) renewFirst(ctx context.Context, list []*Outcome) []*Outcome {
	first := list[:min(len(list), maxRenewals)]

	var renewals sync.WaitGroup
	for _, o := range first {
		renewals.Go(func() {
			// The caller sizes its next claim by the old deadline.
			claim := *o.Claim
			claim.Lease = s.courier.renewIfShort(ctx, o.Claim)
			o.Claim = &claim
		})
	}
	renewals.Wait()

	return first
}

// batchSize returns how many of the first messages fit into one request.
func (s *stream) batchSize(list []*Outcome) int {
	if s.courier.index == nil {
		return 1
	}

	size := 0
	for i, o := range list {
		size += s.courier.broker.Size(&o.Message)
		tooLarge := i > 0 && size > maxBatchBytes
		if tooLarge || i == MaxBatchCount {
			return i
		}
	}

	return len(list)
}

// sendBatch sends messages in one request. If the broker refuses one of them,
// and so the whole batch, sendBatch splits the batch in halves until it has
// found that message.
func (s *stream) sendBatch(ctx context.Context, batch []*Outcome) {
	if s.haltErr != nil || isLate(batch) {
		s.setResult(batch, Unsent, s.haltErr)
		return
	}

	batch = s.withoutHeld(batch)
	if len(batch) == 0 {
		return
	}

	m := &batch[0].Message
	if s.courier.router.Unread(m.Topic, m.Queue) && !s.hasQueue(ctx, m) {
		s.setResult(batch, Misrouted, nil)
		return
	}

	switch err := s.transmit(ctx, batch); {
	case err == nil:
		now := time.Now()
		for _, o := range batch {
			o.Result = Sent
			o.confirmedAt = now
			s.courier.metrics.Delivered(byRelay, m.Topic, m.Queue)
			s.courier.metrics.Tally.Visible(o.CommittedAt)
		}
	case txn.IsRefusedForGood(err) && len(batch) > 1:
		s.sendBatch(ctx, batch[:len(batch)/2])
		s.sendBatch(ctx, batch[len(batch)/2:])
	case txn.IsRefusedForGood(err):
		s.setResult(batch, Refused, txn.WithSize(err, m))
		s.courier.metrics.Deliveries.WithLabelValues(byRelay, "failed").Inc()
		s.courier.log.ErrorContext(ctx, "failed to deliver a message; parking it",
			"id", m.TxID, "topic", m.Topic, "error", err)
	case txn.ReasonOf(err) == txn.ReasonNoQueue && !s.hasQueue(ctx, m):
		s.setResult(batch, Misrouted, err)
	case txn.IsUnsent(err) && isLate(batch):
		s.setResult(batch, Unsent, nil)
	default:
		s.halt(ctx, batch, err)
	}
}

// withoutHeld returns the messages that wait neither for a repair nor for an
// earlier message of their key.
func (s *stream) withoutHeld(batch []*Outcome) []*Outcome {
	free := make([]*Outcome, 0, len(batch))
	for i, o := range batch {
		switch {
		case s.courier.holds.HoldsClaim(o.Claim):
			s.setResult(batch[i:i+1], Unsent, nil)
		case !s.isBlocked(o):
			free = append(free, o)
		}
	}

	return free
}

// hasQueue reports whether the message's queue is known to exist.
func (s *stream) hasQueue(ctx context.Context, m *txn.Message) bool {
	ctx, cancel := context.WithTimeout(ctx, s.courier.timing.CallTimeout)
	defer cancel()

	removed, err := s.courier.router.Removed(ctx, m.Topic, m.Queue)
	return err == nil && !removed
}

func (s *stream) transmit(ctx context.Context, batch []*Outcome) (err error) {
	ctx, cancel := context.WithTimeout(ctx, s.courier.timing.SendTimeout)
	defer cancel()

	end := s.courier.health.BeginCall(s.group.Broker)
	defer func() { end(err == nil) }()

	began := time.Now()
	if len(batch) == 1 {
		err = s.courier.broker.Send(ctx, batch[0].Message, writeBefore(batch))
	} else {
		messages := make([]*txn.Message, len(batch))
		for i, o := range batch {
			messages[i] = &o.Message
		}
		err = s.courier.broker.SendBatch(ctx, messages, writeBefore(batch))
	}

	for _, o := range batch {
		s.courier.metrics.Tracer.Later(&o.Message, byRelay, began, err)
	}

	return err
}

// halt ends the work on the queue, and pauses the topic on this broker.
func (s *stream) halt(ctx context.Context, batch []*Outcome, err error) {
	s.haltErr = err
	wait := s.courier.health.PauseTopic(s.group, err)

	if txn.IsMaybeSent(err) {
		s.setResult(batch, Unconfirmed, err)
	} else {
		s.setResult(batch, Unsent, err)
	}

	for _, o := range batch {
		s.courier.recordFailure(o.Message.TxID, byRelay, err)
	}

	s.courier.log.WarnContext(ctx, "failed to deliver messages; retrying",
		"topic", s.group.Topic, "broker", s.group.Broker,
		"messages", len(batch), "again_in", wait, "error", err)
}

// setResult gives messages a result other than being visible, and holds back the later
// messages of their ordered keys.
func (s *stream) setResult(list []*Outcome, f Result, err error) {
	for _, o := range list {
		o.Result = f
		o.Err = err
		if o.Ordered {
			s.blockedKeys[o.Message.ShardKey] = true
		}
	}
}

func (s *stream) isBlocked(o *Outcome) bool { return o.Ordered && s.blockedKeys[o.Message.ShardKey] }

// isLate reports whether the WriteBefore of any lease has passed. That is the
// fault of this process, not of the broker.
func isLate(list []*Outcome) bool { return time.Now().After(writeBefore(list)) }

// writeBefore is the earliest WriteBefore of the leases, because a batch is
// written as a whole.
func writeBefore(list []*Outcome) time.Time {
	return slices.MinFunc(list, func(a, b *Outcome) int {
		return a.Lease.WriteBefore.Compare(b.Lease.WriteBefore)
	}).Lease.WriteBefore
}
