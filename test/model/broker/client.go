package broker

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/world"
)

// Client is the connection of one process to the brokers. It implements
// txn.Broker and the interfaces of package delivery. It is safe for concurrent
// use.
type Client struct {
	// Checkback is called in a new goroutine when a broker asks about a half message.
	Checkback func(m txn.Message, h txn.Half)
	// TrustsOffsets is a bug for tests: End trusts offsets on any connection. It
	// reads the half message only before a commit with offsets from a row or a
	// check-back.
	TrustsOffsets bool

	cluster     *Cluster
	w           *world.World
	life        *world.Life
	prefix      string
	keyCount    atomic.Int64
	disconnects map[string]uint64 // by broker: how often the connection has broken; the cluster's mutex guards it
}

// maxNetworkDelay is the longest network delay of a request or a reply if there
// is no fault.
const maxNetworkDelay = 2 * time.Millisecond

// NewUniqKey returns a fresh UNIQ_KEY.
func (c *Client) NewUniqKey() string {
	return c.prefix + padZeros(strconv.FormatInt(c.keyCount.Add(1), 10), 12)
}

// query calls c.exchange for a read-only request. Such a request changes
// nothing, so a missing reply is not reported as "maybe sent".
func (c *Client) query(
	ctx context.Context, to, op, subject string, execute func(b *broker) (answer, error),
) (answer, error) {
	a, err := c.exchange(ctx, to, op, subject, writeLimits{}, execute)
	if txn.IsMaybeSent(err) {
		err = unanswered(to)
	}
	return a, err
}

// writeLimits say when a request must not be written any more.
type writeLimits struct {
	writeBefore time.Time // zero: no limit
	connection  uint64    // the only connection that may be used; 0: any
}

// isTooLate reports whether the caller has given up, or the time to write the
// request has passed.
func (b writeLimits) isTooLate(ctx context.Context) bool {
	return ctx.Err() != nil || !b.writeBefore.IsZero() && time.Now().After(b.writeBefore)
}

// exchange sends a request and returns the broker's answer. The broker executes
// the request while it holds the cluster's mutex. By then, the caller may have
// given up or be dead.
func (c *Client) exchange(
	ctx context.Context, to, op, subject string, limits writeLimits, execute func(b *broker) (answer, error),
) (answer, error) {
	cl := c.cluster
	roll := c.w.Roll(c.life.Name, op, subject+to)
	faulty := cl.drawFault(roll)

	wait := roll.Within(maxNetworkDelay)
	if faulty && roll.Chance(.2) { // the client has to connect first
		wait = roll.Within(2 * time.Second)
	}
	waited := world.Sleep(ctx, wait)

	if faulty && roll.Chance(.05) {
		duration := roll.Within(2 * cl.config.Timing.Lease())
		c.w.Trace(c.life.Name, "is stopped for %v before %s %s", duration, op, subject)
		c.life.Stop(duration)
	}
	if !c.life.Pass(op) || !waited || limits.isTooLate(ctx) {
		return answer{}, notSent(to)
	}

	cl.mu.Lock()
	b := cl.brokers[to]
	isUp := b != nil && !b.down
	if !isUp || limits.connection != 0 && limits.connection != c.connection(b) {
		cl.mu.Unlock()
		return answer{}, notSent(to)
	}
	crashed := b.crashed
	pauseLeft := time.Until(b.pausedUntil)
	cl.mu.Unlock()

	requestDelay := roll.Within(maxNetworkDelay)
	replyDelay := roll.Within(maxNetworkDelay)
	if !faulty && pauseLeft <= 0 {
		if a, ok, err := c.executeInline(b, crashed, op, requestDelay, replyDelay, execute); ok {
			return a, err
		}
		requestDelay = 0
	}

	replies := make(chan reply, 1)
	frame := frame{cluster: cl, b: b, crashed: crashed, execute: execute, replies: replies, replyDelay: replyDelay}
	fault := roll.Below(5)
	switch {
	case !faulty:
	case fault == 0: // the request gets lost together with its connection
		c.w.Trace(c.life.Name, "%s %s: the frame is lost", op, subject)
		cl.mu.Lock()
		c.disconnects[to]++
		cl.mu.Unlock()
		return answer{}, c.awaitLostReply(ctx, to, op, crashed,
			roll.Between(maxNetworkDelay, cl.config.Timing.ArrivalTimeout))
	case fault == 1: // the broker executes the request, and its answer gets lost
		c.w.Trace(c.life.Name, "%s %s: the reply will be lost", op, subject)
		frame.replies = nil
	default: // the request is slow
		requestDelay = roll.Within(cl.config.Timing.ArrivalTimeout)
		frame.queueDelay = roll.Within(cl.config.Timing.BrokerQueueTimeout * 5 / 4)
		c.w.Trace(c.life.Name, "%s %s: the frame is executed in %v", op, subject, requestDelay+frame.queueDelay)
	}

	frame.wakeDelay = roll.Within(maxNetworkDelay)
	if roll.Chance(.5) {
		frame.wakeDelay = roll.Within(cl.config.Timing.BrokerQueueTimeout)
	}
	c.w.After(requestDelay, frame.arrive)

	var timeout <-chan time.Time
	if frame.replies == nil {
		timer := time.NewTimer(requestDelay + frame.queueDelay + roll.Within(cl.config.Timing.ArrivalTimeout))
		defer timer.Stop()
		timeout = timer.C
	}

	select {
	case r := <-replies:
		if !c.life.Pass(op) {
			return answer{}, replyMissing(to)
		}
		return r.answer, r.err
	case <-timeout:
	case <-crashed:
	case <-ctx.Done():
	case <-c.life.Dead():
	}

	c.life.Pass(op)
	return answer{}, replyMissing(to)
}

// executeInline executes a request in the caller's goroutine, which is the fast path
// for most requests. If the broker was paused in the meantime, nothing is
// executed and ok is false.
func (c *Client) executeInline(
	b *broker, crashed chan struct{}, op string, requestDelay, replyDelay time.Duration,
	execute func(b *broker) (answer, error),
) (a answer, ok bool, err error) {
	time.Sleep(requestDelay)

	c.cluster.mu.Lock()
	switch {
	case b.down || b.crashed != crashed:
		c.cluster.mu.Unlock()
		c.life.Pass(op)
		return answer{}, true, replyMissing(b.name)
	case time.Until(b.pausedUntil) > 0:
		c.cluster.mu.Unlock()
		return answer{}, false, nil
	}
	a, err = execute(b)
	c.cluster.mu.Unlock()

	time.Sleep(replyDelay)
	if !c.life.Pass(op) {
		return answer{}, true, replyMissing(b.name)
	}
	return a, true, err
}

// awaitLostReply waits for a reply that never comes, and returns the error for it.
func (c *Client) awaitLostReply(
	ctx context.Context, to, op string, crashed <-chan struct{}, after time.Duration,
) error {
	timer := time.NewTimer(after)
	defer timer.Stop()

	select {
	case <-timer.C:
	case <-crashed:
	case <-ctx.Done():
	case <-c.life.Dead():
	}

	c.life.Pass(op)
	return replyMissing(to)
}

type answer struct {
	half    txn.Half
	message txn.Message
	count   int
	reach   txn.Reach
	value   any // see ask
}

type reply struct {
	answer
	err error
}

// frame is a request on its way to the broker.
type frame struct {
	cluster                *Cluster
	b                      *broker
	crashed                chan struct{} // closed when the broker goes down
	queueDelay, replyDelay time.Duration
	wakeDelay              time.Duration // delay between the end of a broker's pause and the execution of the request
	execute                func(b *broker) (answer, error)
	replies                chan<- reply
}

// arrive puts the frame into the broker's queue of requests. The broker drops
// requests that wait too long.
func (f *frame) arrive() {
	if f.queueDelay > f.cluster.config.Timing.BrokerQueueTimeout {
		f.reply(reply{err: busy(f.b.name)})
		return
	}

	if f.queueDelay > 0 {
		time.Sleep(f.queueDelay)
	}

	f.cluster.mu.Lock()
	for wait := time.Until(f.b.pausedUntil); wait > 0; wait = time.Until(f.b.pausedUntil) {
		f.cluster.mu.Unlock()
		time.Sleep(wait + f.wakeDelay)
		f.cluster.mu.Lock()
	}

	if f.b.down || f.b.crashed != f.crashed {
		f.cluster.mu.Unlock()
		return
	}

	a, err := f.execute(f.b)
	f.cluster.mu.Unlock()
	f.reply(reply{a, err})
}

func (f *frame) reply(r reply) {
	if f.replies != nil {
		time.Sleep(f.replyDelay)
		f.replies <- r
	}
}

// SendHalf stores a half message; see txn.Broker.
func (c *Client) SendHalf(ctx context.Context, m txn.Message) (txn.Half, error) {
	sent := time.Now().Truncate(time.Millisecond)
	a, err := c.exchange(ctx, m.Queue.Broker, "half", m.TxID, writeLimits{}, func(b *broker) (answer, error) {
		if m.TxID != "" && c.cluster.closed[m.Queue] {
			return answer{}, noQueue(m.Queue)
		}
		h := c.cluster.storeHalf(b, m, sent)
		h.Connection = c.connection(b)
		return answer{half: h}, nil
	})

	if c.w.Tracing() && m.TxID != "" {
		c.w.Trace(c.life.Name, "SendHalf %s %s to %s: %v", m.TxID, m.UniqKey, m.Queue, err)
	}
	return a.half, err
}

// Send sends a message that becomes visible without END_TRANSACTION.
func (c *Client) Send(ctx context.Context, m txn.Message, writeBefore time.Time) error {
	return c.SendBatch(ctx, []*txn.Message{&m}, writeBefore)
}

// SendBatch is like Send for several messages of one queue.
func (c *Client) SendBatch(ctx context.Context, batch []*txn.Message, writeBefore time.Time) error {
	messages := make([]txn.Message, len(batch)) // the request may arrive after the call has returned
	for i, m := range batch {
		messages[i] = *m
	}
	q := messages[0].Queue

	_, err := c.exchange(ctx, q.Broker, "send", messages[0].TxID, writeLimits{writeBefore: writeBefore},
		func(b *broker) (answer, error) {
			if c.cluster.closed[q] {
				return answer{}, noQueue(q)
			}
			for _, m := range messages {
				c.cluster.makeVisible(b, m, time.Time{})
			}
			c.cluster.sync(b)
			return answer{}, nil
		})

	for _, m := range messages {
		if err == nil {
			c.cluster.observer.Confirmed(m)
		}
		if c.w.Tracing() {
			c.w.Trace(c.life.Name, "Send %s %s to %s: %v", m.TxID, m.UniqKey, q, err)
		}
	}

	return err
}

// Size returns how much of a batch's size limit a message uses.
func (*Client) Size(m *txn.Message) int { return len(m.Body) + 100 }

// Visible counts the copies of a message; see delivery. Messages in the index
// are certainly there. If the index may have a hole, because it does not know
// the half message either, or if it may be off, Visible also reads the queue.
func (c *Client) Visible(
	ctx context.Context, m txn.Message, first int64, _ time.Time, indexed bool,
) (txn.Copies, error) {
	a, err := c.query(ctx, m.Queue.Broker, "visible", m.TxID, func(b *broker) (answer, error) {
		now := time.Now()
		inIndex := 0
		inQueue := 0
		for _, shown := range b.copies {
			if shown.UniqKey != m.UniqKey || shown.Queue != m.Queue {
				continue
			}
			if c.cluster.isIndexed(b, shown.position) {
				inIndex++
			}
			if !shown.queuedAt.After(now) {
				inQueue++
			}
		}

		complete := slices.ContainsFunc(b.halves, func(h *half) bool {
			return h.offset == first && h.message.UniqKey == m.UniqKey && c.cluster.isIndexed(b, h.position)
		})
		if inIndex > 0 || indexed && complete {
			return answer{count: inIndex}, nil
		}
		return answer{count: inQueue}, nil
	})

	if a.count > 0 {
		c.cluster.observer.Confirmed(m)
	}
	if c.w.Tracing() {
		c.w.Trace(c.life.Name, "Visible %s %s (by the index: %t): %d, %v", m.TxID, m.UniqKey, indexed, a.count, err)
	}

	return txn.Copies{Whole: a.count}, err
}

// Probe returns when the broker has answered a request that was sent after the
// call began.
func (c *Client) Probe(ctx context.Context, name string) error {
	_, err := c.query(ctx, name, "probe", "", func(*broker) (answer, error) { return answer{}, nil })
	return err
}

// Reach reports how far the broker has come with indexing a half message; see
// txn.Reach. The index is asked by UNIQ_KEY, but the queue only by its length,
// so another half message can stand in for one that a power cut has taken.
func (c *Client) Reach(ctx context.Context, h txn.Half) (txn.Reach, error) {
	a, err := c.query(ctx, h.Broker, "reach", "", func(b *broker) (answer, error) {
		if h.QueueOffset >= int64(len(b.halves)) {
			return answer{}, nil
		}

		switch entry := b.halves[h.QueueOffset]; {
		case entry.gone:
		case entry.message.UniqKey == h.UniqKey && c.cluster.isIndexed(b, entry.position):
			return answer{reach: txn.ReachIndex}, nil
		case !entry.queuedAt.After(time.Now()):
			return answer{reach: txn.ReachQueue}, nil
		}
		return answer{}, nil
	})
	return a.reach, err
}

// TxID returns the id of the transaction to which the half message belongs.
func (c *Client) TxID(h txn.Half) string {
	c.cluster.mu.Lock()
	defer c.cluster.mu.Unlock()

	if b := c.cluster.brokers[h.Broker]; h.QueueOffset >= 0 && h.QueueOffset < int64(len(b.halves)) {
		return b.halves[h.QueueOffset].message.TxID
	}
	return ""
}

// Brokers returns the names of the masters.
func (c *Client) Brokers() []string { return slices.Clone(c.cluster.config.Brokers) }

// CommittedHalves implements delivery.Index.
func (c *Client) CommittedHalves(ctx context.Context, m txn.Message) ([]time.Time, error) {
	a, err := c.query(ctx, m.Queue.Broker, "committed halves", m.TxID, func(b *broker) (answer, error) {
		var sentAt []time.Time
		for _, shown := range b.copies {
			isCopy := shown.UniqKey == m.UniqKey && shown.Queue == m.Queue
			if isCopy && !shown.halfSentAt.IsZero() && c.cluster.isIndexed(b, shown.position) {
				sentAt = append(sentAt, shown.halfSentAt)
			}
		}
		return answer{value: sentAt}, nil
	})

	sentAt, _ := a.value.([]time.Time) // nil after an error
	return sentAt, err
}

// Attempts implements delivery.Index. It finds none, because the model's index has
// no keys, like that of a kind with only its own keys.
func (*Client) Attempts(context.Context, string) ([]txn.Message, error) { return nil, nil }
