package remoting

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// maxMissedHeartbeats is the number of heartbeats in a row without an answer after
// which a connection is closed.
const maxMissedHeartbeats = 3

// redialPauses are the pauses between attempts to connect.
var redialPauses = pause.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}

// link keeps one master connected. It sends a heartbeat right after connecting
// and then at intervals. When the connection breaks, it connects again, with
// growing pauses between the attempts.
type link struct {
	name, addr       string
	opts             *connOptions
	heartbeat        *request
	interval         time.Duration // between heartbeats
	heartbeatTimeout time.Duration // how long a heartbeat waits for its answer
	log              *slog.Logger
	cancel           context.CancelFunc
	done             chan struct{} // closed when run has returned
	tried            chan struct{} // closed after the first attempt to connect and its heartbeat

	current atomic.Pointer[conn]

	mu              sync.Mutex
	connectedAt     time.Time // when the current connection was made
	lastErr         error
	lastHeartbeatAt time.Time // when the last heartbeat was answered
	version         int       // the broker's version, from that answer
	listedAt        time.Time // when a name server last listed the broker
}

// conn returns the current connection, or the reason why there is none.
func (l *link) conn() (*conn, error) {
	if c := l.current.Load(); c != nil {
		return c, nil
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.lastErr != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotConnected, l.lastErr)
	}
	return nil, ErrNotConnected
}

// run keeps the link connected until ctx ends.
func (l *link) run(ctx context.Context) {
	defer close(l.done)

	markTried := sync.OnceFunc(func() { close(l.tried) })
	defer markTried()

	for failures := 0; ; failures++ {
		began := time.Now()
		c, err := dial(ctx, l.name, l.addr, l.opts)
		if err == nil {
			err = l.serve(ctx, c, markTried)
		}
		if ctx.Err() != nil {
			return
		}

		// A connection alone proves nothing, because a forwarded port accepts
		// connections while its broker is down.
		if l.hasAnsweredSince(began) {
			failures = 0
		}

		l.recordResult(ctx, err)
		markTried()
		pause.For(ctx, pause.Jitter(redialPauses.After(failures)))
	}
}

// serve uses one connection until it breaks or ctx ends. It queues the first
// heartbeat before other callers can use the connection.
func (l *link) serve(ctx context.Context, c *conn, markTried func()) error {
	defer c.close()

	beat, err := c.enqueue(l.heartbeat, time.Time{})
	if err != nil {
		return err
	}

	l.mu.Lock()
	l.connectedAt = time.Now()
	l.mu.Unlock()
	l.current.Store(c)
	defer l.current.Store(nil)

	for missed := 0; missed < maxMissedHeartbeats; {
		err := l.awaitHeartbeat(ctx, c, beat)
		markTried()

		missed++
		if !errors.Is(err, ErrReplyMissing) {
			missed = 0
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-c.broken:
			return c.cause()
		case <-time.After(l.interval):
		}

		beat, err = c.enqueue(l.heartbeat, time.Time{})
		if err != nil {
			return err
		}
	}

	return fmt.Errorf("%d heartbeats without an answer", maxMissedHeartbeats)
}

// awaitHeartbeat waits for the answer to a heartbeat, and records the result.
func (l *link) awaitHeartbeat(ctx context.Context, c *conn, beat *call) error {
	ctx, cancel := context.WithTimeout(ctx, l.heartbeatTimeout)
	defer cancel()

	reply, err := c.wait(ctx, l.heartbeat.op, beat)
	if err == nil {
		err = replyError(l.heartbeat.op, c.addr, &reply)
		l.mu.Lock()
		l.version = reply.Version
		l.mu.Unlock()
	}

	l.recordResult(ctx, err)
	return err
}

// recordResult stores the outcome of a connection attempt or heartbeat. It logs the
// beginning and the end of an outage, and each new answer of the broker.
func (l *link) recordResult(ctx context.Context, err error) {
	l.mu.Lock()
	before := l.lastErr
	isFirstSuccess := err == nil && (before != nil || l.lastHeartbeatAt.IsZero())
	l.lastErr = err
	if err == nil {
		l.lastHeartbeatAt = time.Now()
	}
	l.mu.Unlock()

	answer, answered := errors.AsType[*BrokerError](err)
	switch {
	case isFirstSuccess:
		l.log.InfoContext(ctx, "broker connected", "broker", l.name, "addr", l.addr)
	case err == nil, errors.Is(err, context.Canceled):
	case before == nil, answered && !IsCode(before, answer.Code):
		l.log.WarnContext(ctx, "broker connection or heartbeat failed; retrying",
			"broker", l.name, "addr", l.addr, "error", err)
	}
}

func (l *link) hasAnsweredSince(t time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastHeartbeatAt.After(t)
}

// stop ends run, and waits until it has returned.
func (l *link) stop() {
	l.cancel()
	<-l.done
}

// replyError returns a BrokerError unless the reply means success.
func replyError(op, addr string, reply *Frame) error {
	if reply.Code == CodeSuccess {
		return nil
	}
	return NewBrokerError(op, addr, reply.Code, reply.Remark)
}

func (l *link) markListed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listedAt = time.Now()
}

func (l *link) unlistedFor() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.listedAt)
}
