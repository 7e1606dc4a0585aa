package remoting

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// connOptions are the settings that all connections of a client share.
type connOptions struct {
	credentials  *credentials                // nil: requests are not signed
	tls          func() (*tls.Config, error) // nil: no TLS
	dialTimeout  time.Duration
	replyTimeout time.Duration // for calls whose context has no deadline
	writeTimeout time.Duration // the connection is closed if the socket accepts no bytes for this time
	ackTimeout   time.Duration // the connection is closed if sent bytes get no TCP acknowledgement for this time
	maxQueued    int           // most bytes that may wait to be written
	gather       bool          // see Config.GatherReplies
	// onRequest handles requests that the peer sends. The goroutine that reads
	// the connection calls it, so it must not block.
	onRequest func(c *conn, f Frame)
	counters  *counters
}

// counters are shared by all connections of a client.
type counters struct {
	framesWritten, writes, framesRead atomic.Int64
}

// conn is one connection to a broker or name server, which any number of
// concurrent calls share. One goroutine writes all waiting frames at once.
// Another one reads, and matches each reply to its call by the request id,
// which RocketMQ calls "opaque". A broken conn stays broken, and callers dial a
// new one.
type conn struct {
	id     uint64 // unique in this process, and not 0
	broker string // the broker's name; empty for name servers
	addr   string
	socket net.Conn
	opts   *connOptions
	broken chan struct{} // closed after err is set and all calls have their errors
	loops  sync.WaitGroup

	mu      sync.Mutex
	wake    sync.Cond // wakes the writer when queue or err changes
	queue   frameBatch
	encoder fieldWriter
	pending map[int32]*call
	opaque  int32
	err     error
}

// call is a request that waits for its reply. Only the goroutine that removes a
// call from pending may complete it.
type call struct {
	done          chan struct{} // capacity 1
	opaque        int32
	code          int  // of the request
	takenByWriter bool // the writer has taken the frame; guarded by conn.mu
	reply         Frame
	kind          error // ErrNotSent or ErrReplyMissing if there is no reply; cause says why
	cause         error
}

// NewDialer returns a dialer of connections that end when the peer leaves bytes
// unacknowledged for longer than ack.
func NewDialer(timeout, ack time.Duration) *net.Dialer {
	return &net.Dialer{Timeout: timeout, Control: ackTimeoutControl(ack)}
}

// dial connects to addr, which may have a host name. ctx limits only the time
// to connect.
func dial(ctx context.Context, broker, addr string, opts *connOptions) (*conn, error) {
	d := NewDialer(opts.dialTimeout, opts.ackTimeout)
	socket, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("connecting: %w", withHostsHint(err))
	}

	if opts.tls != nil {
		socket, err = encrypt(ctx, socket, addr, opts)
		if err != nil {
			return nil, fmt.Errorf("connecting over TLS: %w", err)
		}
	}

	return newConn(broker, addr, socket, opts), nil
}

// withHostsHint adds the cure to a failed lookup of a name below localhost, such
// as the broker's name in docker-compose.yml. Only some systems resolve such
// names to loopback by themselves.
func withHostsHint(err error) error {
	lookup, ok := errors.AsType[*net.DNSError](err)
	if !ok || !strings.HasSuffix(lookup.Name, ".localhost") {
		return err
	}

	return fmt.Errorf(`%w; add the line "127.0.0.1 %s" to /etc/hosts`, err, lookup.Name)
}

// encrypt starts TLS. The peer's certificate has to be valid for the host in
// addr. If that fails, encrypt closes the socket.
func encrypt(ctx context.Context, socket net.Conn, addr string, opts *connOptions) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, opts.dialTimeout)
	defer cancel()

	config, err := opts.tls()
	if err == nil {
		config.ServerName, _, err = net.SplitHostPort(addr)
	}
	if err == nil {
		encrypted := tls.Client(socket, config)
		err = encrypted.HandshakeContext(ctx)
		if err == nil {
			return encrypted, nil
		}
	}

	_ = socket.Close()
	return nil, err
}

// connections counts the connections of this process.
var connections atomic.Uint64

// newConn starts the two goroutines of a connection.
func newConn(broker, addr string, socket net.Conn, opts *connOptions) *conn {
	c := &conn{
		id:      connections.Add(1),
		broker:  broker,
		addr:    addr,
		socket:  socket,
		opts:    opts,
		broken:  make(chan struct{}),
		pending: make(map[int32]*call),
	}
	c.wake.L = &c.mu

	c.loops.Go(c.writeLoop)
	c.loops.Go(c.readLoop)
	return c
}

// call sends a request and returns the reply, whatever its code. When ctx ends,
// only the wait ends. A request that cannot be written before writeBefore is
// never written; a zero writeBefore sets no limit.
func (c *conn) call(ctx context.Context, req *request, writeBefore time.Time) (Frame, error) {
	if err := ctx.Err(); err != nil {
		return Frame{}, notSent(req.op, c.addr, err)
	}

	cl, err := c.enqueue(req, writeBefore)
	if err != nil {
		return Frame{}, notSent(req.op, c.addr, err)
	}

	return c.wait(ctx, req.op, cl)
}

// wait waits for the reply to an enqueued request until ctx ends. If ctx has no
// deadline, it waits for replyTimeout at most.
func (c *conn) wait(ctx context.Context, op string, cl *call) (Frame, error) {
	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.opts.replyTimeout)
		defer cancel()
	}

	select {
	case <-cl.done:
	case <-ctx.Done():
		if kind := c.abandon(cl); kind != nil {
			return Frame{}, &CallError{Op: op, Addr: c.addr, Kind: kind, Cause: context.Cause(ctx)}
		}
		<-cl.done
	}

	if cl.kind != nil {
		return Frame{}, &CallError{Op: op, Addr: c.addr, Kind: cl.kind, Cause: cl.cause}
	}
	return cl.reply, nil
}

// oneWay queues a request that gets no answer, or a reply to a request of the
// peer. It does not wait until the frame is written.
func (c *conn) oneWay(req *request, writeBefore time.Time) error {
	if req.flag&flagReply == 0 {
		req.flag |= flagOneWay
	}

	if _, err := c.enqueue(req, writeBefore); err != nil {
		return notSent(req.op, c.addr, err)
	}
	return nil
}

// enqueue encodes the request and puts it behind the waiting ones. If the
// request gets an answer, enqueue also registers a call for it.
func (c *conn) enqueue(req *request, writeBefore time.Time) (*call, error) {
	if c.opts.credentials != nil && req.flag&flagReply == 0 {
		signed := *req
		signed.header = c.opts.credentials.sign(req)
		req = &signed
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.err != nil {
		return nil, c.err
	}
	if len(c.queue.buf)+len(req.body) > c.opts.maxQueued {
		return nil, ErrQueueFull
	}

	opaque := req.opaque
	if req.flag&flagReply == 0 {
		opaque = c.nextOpaque()
	}

	wantsReply := req.flag&(flagReply|flagOneWay) == 0
	f := queuedFrame{opaque: opaque, wantsReply: wantsReply, writeBefore: writeBefore}
	if err := c.queue.add(&c.encoder, req, f); err != nil {
		return nil, err
	}
	c.wake.Signal()

	if !wantsReply {
		return nil, nil
	}

	cl := &call{done: make(chan struct{}, 1), opaque: opaque, code: req.code}
	c.pending[opaque] = cl
	return cl, nil
}

// nextOpaque returns a request id that no pending call uses.
func (c *conn) nextOpaque() int32 {
	for {
		c.opaque = (c.opaque + 1) & 0x7fffffff
		if _, taken := c.pending[c.opaque]; !taken {
			return c.opaque
		}
	}
}

// abandon ends a call without a reply. It returns ErrNotSent or
// ErrReplyMissing, or nil if the reply has just arrived.
func (c *conn) abandon(cl *call) (kind error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.pending[cl.opaque] != cl {
		return nil
	}

	delete(c.pending, cl.opaque)
	if cl.takenByWriter {
		return ErrReplyMissing
	}
	return ErrNotSent // the writer skips frames whose call is gone
}

// take removes a call from the pending ones. It returns nil if the call is gone
// already.
func (c *conn) take(opaque int32) *call {
	c.mu.Lock()
	defer c.mu.Unlock()

	cl := c.pending[opaque]
	delete(c.pending, opaque)
	return cl
}

func (cl *call) fail(kind, cause error) {
	cl.kind = kind
	cl.cause = cause
	cl.done <- struct{}{}
}

func (c *conn) readLoop() {
	var sizes replySizes
	var replies io.Reader = c.socket
	if c.opts.gather {
		replies = newGatherer(c.socket, func() int { return c.expectedBytes(&sizes) })
	}

	in := newFrameReader(replies)
	for {
		frame, err := in.next()
		if err != nil {
			c.fail(readError(err))
			return
		}
		c.opts.counters.framesRead.Add(1)

		if !frame.isReply() {
			c.opts.onRequest(c, frame)
			continue
		}

		if cl := c.take(frame.Opaque); cl != nil {
			if size := sizes.of(cl.code); size != nil {
				*size = in.size
			}
			cl.reply = frame
			cl.done <- struct{}{}
		}
	}
}

func readError(err error) error {
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("connection closed by the other side: %w", err)
	}
	return fmt.Errorf("reading: %w", err)
}

// fail breaks the connection. Frames that were not written never will be, and
// all calls get their errors. Later causes are ignored.
func (c *conn) fail(cause error) {
	c.mu.Lock()
	if c.err != nil {
		c.mu.Unlock()
		return
	}

	c.err = cause
	pending := c.pending
	c.pending = nil
	c.queue = frameBatch{}
	c.mu.Unlock()

	c.wake.Broadcast()

	socket := c.socket
	if encrypted, ok := socket.(*tls.Conn); ok {
		socket = encrypted.NetConn() // because Close of a TLS connection waits until it has sent a last record
	}
	if len(pending) > 0 || !errors.Is(cause, ErrClosed) {
		discardUnsent(socket)
	}
	_ = socket.Close()

	for _, cl := range pending {
		kind := ErrNotSent
		if cl.takenByWriter {
			kind = ErrReplyMissing
		}
		cl.fail(kind, cause)
	}
	close(c.broken)
}

// cause returns why the connection broke, or nil.
func (c *conn) cause() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// close ends the connection and waits for its goroutines.
func (c *conn) close() {
	c.fail(ErrClosed)
	c.loops.Wait()
}

// discardUnsent makes Close discard the bytes that the kernel has not sent yet.
// Otherwise they could still reach the peer after their calls have failed.
func discardUnsent(socket net.Conn) {
	if tcp, ok := socket.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
}
