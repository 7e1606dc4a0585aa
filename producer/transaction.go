package producer

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/flow"
)

// State is the outcome of a local transaction.
type State int

// The states. Unknown leaves the message to a check-back: the broker asks
// again, some 15 times in 8 minutes with its default settings.
const (
	Unknown State = iota
	Commit
	Rollback
)

// String returns the state in words.
func (s State) String() string {
	switch s {
	case Commit:
		return "commit"
	case Rollback:
		return "rollback"
	default:
		return "unknown"
	}
}

// Listener runs local transactions and answers check-backs. Both methods must
// be safe for concurrent use.
type Listener interface {
	// ExecuteLocalTransaction changes the database, and returns the outcome. It
	// has to store m.ID in the same database transaction. transactionArg comes
	// from SendInTransaction. Return Unknown if COMMIT was sent but not
	// answered.
	ExecuteLocalTransaction(ctx context.Context, m *Message, transactionArg any) State
	// CheckLocalTransaction returns the outcome of a message's transaction,
	// which another program of the group may have run. After Rollback, the
	// transaction must never commit. ctx ends after 30 seconds.
	CheckLocalTransaction(ctx context.Context, m *Message) State
}

// Result says where a message is.
type Result struct {
	Queue     Queue
	MessageID string // RocketMQ's message id

	// State is the listener's answer. It is Unknown for messages without a
	// transaction.
	State State
	// Visible reports whether the broker has confirmed that consumers can see
	// the message. If it is false after Commit, the producer delivers the
	// message in the background, or a check-back does after a crash.
	Visible bool
	// Status is the broker's answer to a message without a transaction, like
	// SEND_OK. FLUSH_DISK_TIMEOUT, FLUSH_SLAVE_TIMEOUT and SLAVE_NOT_AVAILABLE
	// mean that it is stored, less safely than the broker is configured to.
	Status string
}

// SendInTransaction stores a half message in the queue that the selector picks,
// runs the listener's local transaction, and makes the message visible if that
// commits. A nil selector means round robin. After an error, the listener
// was not called and no consumer sees the message. The one exception is a panic
// in the listener: State is then Unknown, and a check-back decides.
func (p *Producer) SendInTransaction(
	ctx context.Context, m *Message, s Selector, shardKey string, transactionArg any,
) (Result, error) {
	if p.listener == nil {
		return Result{}, errors.New("producer: Config.Listener is required for messages of transactions")
	}
	if err := p.validate(ctx, shardKey, m); err != nil {
		return Result{}, err
	}
	if m.isDelayed() {
		return Result{}, refused("RocketMQ cannot delay a message of a transaction")
	}

	if err := p.beginCall(); err != nil {
		return Result{}, err
	}
	defer p.endCall()

	began := time.Now()
	kept := m.clone() // the delivery may outlast this call, and the listener may change its message
	stored, half, err := p.storeHalf(ctx, kept, s, shardKey)
	if txn.IsRefusedForGood(err) {
		return Result{}, sendError(err)
	}
	if err != nil {
		// If a half message was stored after all, a check-back rolls it back.
		return Result{}, fmt.Errorf("%w: %w", ErrNotSent, err)
	}

	p.running.Store(half.UniqKey, nil)
	defer p.running.Delete(half.UniqKey)

	listenerMessage := *m
	listenerMessage.ID = half.UniqKey
	listenerMessage.ShardKey = shardKey
	listenerMessage.Queue = Queue(stored.Queue)

	r := Result{Queue: listenerMessage.Queue, MessageID: half.UniqKey}
	r.State, err = p.callListener(ctx, func() State {
		return p.listener.ExecuteLocalTransaction(ctx, &listenerMessage, transactionArg)
	})

	switch r.State {
	case Commit:
		r.Visible = p.commit(context.WithoutCancel(ctx), stored, half, began)
	case Rollback:
		p.rollBack(context.WithoutCancel(ctx), half)
	case Unknown:
	}

	return r, err
}

func (p *Producer) storeHalf(
	ctx context.Context, m *Message, s Selector, shardKey string,
) (stored txn.Message, half txn.Half, err error) {
	deadline := time.Now().Add(2 * p.timing.SendTimeout)

	route, err := p.route(ctx, m, s, shardKey, "")
	if err != nil {
		return stored, half, err
	}

	stored = m.toInternal("", shardKey, route.Queue)
	stored.Immunity = (m.Immunity + time.Second - 1).Truncate(time.Second)
	half, _, err = p.halves.Store(ctx, &stored, route, flow.StoreOptions{
		Deadline: deadline,
		Reroute: func(ctx context.Context, refused error) (txn.Route, error) {
			return p.reroute(ctx, m, s, shardKey, route, refused)
		},
	})
	return stored, half, err
}

// callListener calls the listener. A panic leaves the state unknown, and is an error.
func (p *Producer) callListener(ctx context.Context, listener func() State) (state State, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			p.log.ErrorContext(ctx, "the listener panicked; the broker asks again",
				"panic", cause, "stack", string(debug.Stack()))
			state = Unknown
			err = fmt.Errorf("the listener panicked: %v", cause)
		}
	}()

	return listener(), nil
}

// commit makes the message of a committed transaction visible. If it returns
// false, the delivery goes on in the background.
func (p *Producer) commit(ctx context.Context, m txn.Message, half txn.Half, began time.Time) (visible bool) {
	var err error
	writeBefore := began.Add(p.timing.WriteTimeout)

	if time.Since(began) > p.timing.RefreshAfter { // the broker may have asked another program meanwhile
		if p.indexShowsVisible(ctx, m, half.CommitLogOffset, began) {
			return true
		}

		err = errWaiting
		if p.deliveries.evidence.Indexed(half.Broker) {
			// The caller waits, so a slow claim is left to the background.
			claimCtx, cancel := context.WithTimeout(ctx, p.timing.WriteTimeout)
			defer cancel()

			writeBefore, err = p.deliveries.newDelivery(m, half, began).claim(claimCtx)
		}
	}

	if err == nil {
		stored := flow.StoredHalf{Half: half, Topic: m.Topic, Queue: m.Queue, Since: began}
		err = p.halves.Commit(ctx, stored, writeBefore, time.Now().Add(p.timing.Lease()))
	}
	if err == nil || txn.IsMaybeSent(err) && p.indexShowsVisible(ctx, m, half.CommitLogOffset, began) {
		return true
	}

	p.log.WarnContext(ctx, "failed to commit half message; retrying in the background",
		"message_id", half.UniqKey, "error", err)

	d := p.deliveries.newDelivery(m, half, began)
	if txn.IsMaybeSent(err) {
		d.leaseEnd = d.leaseEnd.Add(p.timing.Lease())
	}
	p.deliveries.start(d)
	return false
}

func (p *Producer) rollBack(ctx context.Context, half txn.Half) {
	p.halves.RollBack(ctx, half, time.Now().Add(p.timing.RollbackTimeout))
}

// indexShowsVisible asks the broker's index whether the message is visible. A
// negative answer proves nothing, because the commit may be on its way.
func (p *Producer) indexShowsVisible(ctx context.Context, m txn.Message, firstOffset int64, began time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, p.timing.ShortTimeout)
	defer cancel()

	copies, err := p.mq.Visible(ctx, m, firstOffset, began.Add(-txn.ClockSkew), true)
	return err == nil && copies.Whole > 0
}
