package remoting

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// Checkback is a broker's question about the outcome of a half message's local
// transaction. Each check-back is about a new copy of the half message. The
// END_TRANSACTION must therefore name the offsets given here, and say that it
// answers a check-back. If the outcome is not known yet, do not answer: the
// broker asks again.
type Checkback struct {
	Broker          string // the name of the broker that gets the END_TRANSACTION
	Addr            string
	Topic           string // the message's own topic, and not that of half messages
	Group           string
	UniqKey         string // the same for all copies of the half message
	TransactionID   string
	OffsetMsgID     string // of the copy
	CommitLogOffset int64  // of the copy
	HalfQueueOffset int64  // of the copy; the protocol calls it tranStateTableOffset
	Connection      uint64 // over which the offsets came; see EndRequest
	Times           int    // the number of earlier check-backs; 0 if the broker does not say
	Message         Message
}

// OnCheckback sets the handler of check-backs. Call it before Start. Up to
// Config.CheckbackLimit goroutines call the handler at the same time. Its
// context ends with the client. If the handler panics, the client logs the
// panic, and the broker asks again.
func (c *Client) OnCheckback(handle func(ctx context.Context, cb Checkback)) {
	c.checkbacks.handle = handle
}

// onRequest handles a request that a broker sends. The goroutine that reads the
// connection calls it.
func (c *Client) onRequest(conn *conn, f Frame) {
	if f.Code == codeCheckTransaction {
		cb, err := decodeCheckback(conn, &f)
		if err != nil {
			c.log.WarnContext(c.ctx, "failed to decode a check-back", "broker", conn.broker, "error", err)
			return
		}

		c.checkbacks.offer(c.ctx, cb)
		return
	}

	if !f.isOneWay() {
		_ = conn.oneWay(&request{op: "refusal", code: CodeNotSupported, flag: flagReply, opaque: f.Opaque}, time.Time{})
	}
}

func decodeCheckback(conn *conn, f *Frame) (Checkback, error) {
	m, _, err := decodeMessage(f.Body)
	if err != nil {
		return Checkback{}, err
	}

	cb := Checkback{
		Broker:        conn.broker,
		Addr:          conn.addr,
		Connection:    conn.id,
		Topic:         m.Topic,
		Group:         m.Properties.Get(PropGroup),
		UniqKey:       m.UniqKey(),
		TransactionID: f.Get("transactionId"),
		OffsetMsgID:   f.Get("offsetMsgId"),
		Message:       m,
	}

	cb.CommitLogOffset, err = strconv.ParseInt(f.Get("commitLogOffset"), 10, 64)
	if err != nil {
		return Checkback{}, fmt.Errorf("commit-log offset of %s: %w", cb.UniqKey, err)
	}
	cb.HalfQueueOffset, err = strconv.ParseInt(f.Get("tranStateTableOffset"), 10, 64)
	if err != nil {
		return Checkback{}, fmt.Errorf("half queue offset of %s: %w", cb.UniqKey, err)
	}

	if cb.UniqKey == "" {
		cb.UniqKey = f.Get("msgId")
	}
	if bname := f.Get("bname"); bname != "" {
		cb.Broker = bname
	}
	cb.Times, _ = strconv.Atoi(m.Properties.Get(PropCheckTimes)) // the first check-back does not have it

	return cb, nil
}

// checkbackPool passes check-backs from the connections to a limited number of
// handlers.
type checkbackPool struct {
	handle  func(ctx context.Context, cb Checkback)
	log     *slog.Logger
	limit   int
	queue   chan Checkback
	stop    chan struct{}
	workers sync.WaitGroup

	received, dropped atomic.Int64
}

func newCheckbacks(limit, queued int, log *slog.Logger) *checkbackPool {
	return &checkbackPool{limit: limit, log: log, queue: make(chan Checkback, queued), stop: make(chan struct{})}
}

func (cs *checkbackPool) start(ctx context.Context) {
	if cs.handle == nil {
		return
	}

	for range cs.limit {
		cs.workers.Go(func() { cs.work(ctx) })
	}
}

// offer passes a check-back on without blocking. If too many wait already, it
// drops the check-back, because the broker will ask again.
func (cs *checkbackPool) offer(ctx context.Context, cb Checkback) {
	cs.received.Add(1)

	select {
	case cs.queue <- cb:
	default:
		if cs.dropped.Add(1) == 1 {
			cs.log.WarnContext(ctx, "check-backs dropped: the queue is full; the broker will retry",
				"broker", cb.Broker)
		}
	}
}

func (cs *checkbackPool) work(ctx context.Context) {
	for {
		select {
		case <-cs.stop:
			return
		case cb := <-cs.queue:
			select {
			case <-cs.stop: // select picks at random if both are ready
				return
			default:
				cs.call(ctx, cb)
			}
		}
	}
}

func (cs *checkbackPool) call(ctx context.Context, cb Checkback) {
	defer func() {
		if p := recover(); p != nil {
			cs.log.ErrorContext(ctx, "check-back handler panicked",
				"uniq_key", cb.UniqKey, "panic", p, "stack", string(debug.Stack()))
		}
	}()
	cs.handle(ctx, cb)
}

// drain stops the handlers after their current check-backs, and waits for them
// until ctx ends. The broker will ask other members of the group about the
// check-backs that were still waiting.
func (cs *checkbackPool) drain(ctx context.Context) error {
	close(cs.stop)

	done := make(chan struct{})
	go func() {
		cs.workers.Wait()
		close(done)
	}()

	if !waitFor(ctx, done) {
		return fmt.Errorf("check-back handlers are still running: %w", ctx.Err())
	}
	return nil
}
