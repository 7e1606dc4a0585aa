package rig

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/test/harness/proxy"
)

// Mode says what a link does with the bytes in one direction.
type Mode int

// The modes.
const (
	Pass   Mode = iota
	Slow        // bytes arrive two seconds later, in their order
	Vanish      // bytes are acknowledged but never arrive, and neither do later ones of the same connection
)

const (
	slowDelay = 2 * time.Second
	// writeTimeout is the longest time for a write. Bytes that take longer are
	// dropped, because the link must not deliver acknowledged bytes late.
	writeTimeout = time.Second
)

// Link is a proxy before one server, whose network can be long, slow or broken.
type Link struct {
	proxy   *proxy.Proxy[*pair]
	server  string // the first target
	options LinkOptions
	commits commitLoss

	mu       sync.Mutex
	requests direction
	replies  direction
	refused  bool
}

// direction is the state of the network in one direction.
type direction struct {
	mode    Mode
	latency time.Duration // in each mode
}

// delay returns how much later bytes arrive.
func (d direction) delay() time.Duration {
	if d.mode == Slow {
		return d.latency + slowDelay
	}
	return d.latency
}

// LinkOptions are for links that carry RocketMQ's protocol. Each may be nil.
type LinkOptions struct {
	Rewrite func(body []byte) []byte // changes the body of each reply
	Calls   *atomic.Int64            // counts the requests
}

// NewLink returns a link to the server at target. It listens until Close.
func NewLink(ctx context.Context, target string, o LinkOptions) (*Link, error) {
	l := &Link{server: target, options: o}
	var err error
	l.proxy, err = proxy.New(ctx, target, proxy.Hooks[*pair]{
		Open:   func(client, server net.Conn) *pair { return &pair{link: l, client: client, server: server} },
		Admit:  l.admits,
		Drop:   reset,
		Dialer: net.Dialer{Timeout: 3 * time.Second},
	})
	return l, err
}

// Redirect returns a Rewrite for the link to a name server. The clients of that
// link then reach the brokers through these links.
func Redirect(brokers []*Link) func(body []byte) []byte {
	var pairs []string
	for _, l := range brokers {
		pairs = append(pairs, `"`+l.server+`"`, `"`+l.Addr()+`"`)
	}
	addresses := strings.NewReplacer(pairs...)

	return func(body []byte) []byte { return []byte(addresses.Replace(string(body))) }
}

// Addr returns the address that clients use instead of the server's.
func (l *Link) Addr() string { return l.proxy.Addr() }

// Close ends the link and its connections.
func (l *Link) Close() {
	l.Heal()
	l.proxy.Close()
}

// Set changes the modes, also for open connections.
func (l *Link) Set(requests, replies Mode) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requests.mode = requests
	l.replies.mode = replies
}

// SetLatency sets the time that bytes take in each direction, also for open
// connections. It does not limit the throughput, and Heal keeps it.
func (l *Link) SetLatency(requests, replies time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requests.latency = requests
	l.replies.latency = replies
}

// Retarget closes all connections. New ones lead to another server.
func (l *Link) Retarget(target string) {
	l.proxy.Retarget(target)
	l.proxy.Cut()
}

// Refuse closes all connections, and every new one at once.
func (l *Link) Refuse() {
	l.mu.Lock()
	l.refused = true
	l.mu.Unlock()
	l.proxy.Cut()
}

// Heal repairs the network. It closes connections that have lost bytes.
func (l *Link) Heal() {
	l.mu.Lock()
	l.requests.mode = Pass
	l.replies.mode = Pass
	l.refused = false
	l.mu.Unlock()

	l.proxy.Each(func(c *pair) {
		if c.hasLostBytes() {
			c.Cut()
		}
	})
}

func (l *Link) admits() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.refused
}

func (l *Link) direction(replies bool) direction {
	l.mu.Lock()
	defer l.mu.Unlock()
	if replies {
		return l.replies
	}
	return l.requests
}

// pair is a connection through a link.
type pair struct {
	link           *Link
	client, server net.Conn

	mu     sync.Mutex
	lost   bool // bytes of this connection were dropped
	closed bool
}

// Carry copies bytes in both directions.
func (c *pair) Carry() {
	var wg sync.WaitGroup
	wg.Go(func() { c.forward(c.client, c.server, false) })
	wg.Go(func() { c.forward(c.server, c.client, true) })
	wg.Wait()
}

func (c *pair) hasLostBytes() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lost
}

// Cut closes both sides and drops bytes that were not sent.
func (c *pair) Cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	reset(c.client)
	reset(c.server)
}

func reset(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = conn.Close()
}

func (c *pair) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// forward copies bytes in one direction. In the mode Vanish, the end of a
// connection is hidden, too: the other side sees it only when the network is
// repaired.
func (c *pair) forward(from, to net.Conn, replies bool) {
	out := &writer{pair: c, to: to}
	defer out.close()

	buffer := make([]byte, 32<<10)
	lost := false
	for {
		piece, err := c.read(from, buffer, replies)
		network := c.link.direction(replies)
		readSomething := len(piece) > 0 || err != nil
		if network.mode == Vanish && !lost && readSomething {
			lost = true
			c.mu.Lock()
			c.lost = true
			c.mu.Unlock()
		}

		if !lost && len(piece) > 0 && !out.write(piece, network.delay()) {
			c.Cut()
			return
		}

		switch {
		case err == nil:
		case lost && !c.isClosed(): // Heal will close the connection
			return
		default:
			out.close()
			c.Cut()
			return
		}
	}
}

func (c *pair) read(from net.Conn, buffer []byte, replies bool) ([]byte, error) {
	switch o := c.link.options; {
	case replies && o.Rewrite != nil:
		return readFrame(from, o.Rewrite)
	case !replies && o.Calls != nil:
		return readFrame(from, func(body []byte) []byte {
			o.Calls.Add(1)
			return body
		})
	}

	n, err := from.Read(buffer)
	if !replies {
		c.link.commits.erase(buffer[:n])
	}
	return buffer[:n], err
}

// maxFrame is the size limit of a RocketMQ frame in readFrame, in bytes. Real
// frames are smaller.
const maxFrame = 64 << 20

// readFrame reads a frame (length, length of the header, header, body), and
// replaces its body.
func readFrame(r io.Reader, rewrite func([]byte) []byte) ([]byte, error) {
	var lengths [8]byte
	if _, err := io.ReadFull(r, lengths[:]); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(lengths[:4])
	header := binary.BigEndian.Uint32(lengths[4:]) & 0xffffff
	if size > maxFrame || size < 4 || header > size-4 {
		return nil, errors.New("not a frame")
	}

	rest := make([]byte, size-4)
	if _, err := io.ReadFull(r, rest); err != nil {
		return nil, err
	}

	body := rewrite(rest[header:])
	frame := binary.BigEndian.AppendUint32(nil, 4+header+uint32(len(body)))
	frame = append(frame, lengths[4:]...)
	frame = append(frame, rest[:header]...)
	return append(frame, body...), nil
}

// writer writes directly until the network delays bytes for the first time.
// After that, another goroutine does all the writing, so that the bytes stay in
// their order.
type writer struct {
	pair  *pair
	to    net.Conn
	queue chan delayed // nil: the network has not delayed bytes yet
	last  time.Time    // when the last queued piece has to be written
	done  chan struct{}
}

type delayed struct {
	due   time.Time
	bytes []byte
}

// maxQueuedPieces is the number of pieces that a slow connection holds. When it
// is full, the link stops reading.
const maxQueuedPieces = 4096

func (w *writer) write(piece []byte, delay time.Duration) bool {
	if w.queue == nil && delay == 0 {
		return writeNow(w.to, piece)
	}

	if w.queue == nil {
		w.queue = make(chan delayed, maxQueuedPieces)
		w.done = make(chan struct{})
		go w.writeDue()
	}

	d := delayed{due: time.Now().Add(delay), bytes: append([]byte(nil), piece...)}
	if d.due.Before(w.last) { // do not overtake earlier pieces that are still delayed
		d.due = w.last
	}
	w.last = d.due

	select {
	case w.queue <- d:
		return true
	case <-w.done:
		return false
	}
}

func (w *writer) writeDue() {
	defer close(w.done)
	for d := range w.queue {
		time.Sleep(time.Until(d.due))
		if w.pair.isClosed() || time.Since(d.due) > writeTimeout || !writeNow(w.to, d.bytes) {
			w.pair.Cut()
			return
		}
	}
}

// close returns when all queued pieces are written or dropped.
func (w *writer) close() {
	if w.queue != nil {
		close(w.queue)
		<-w.done
		w.queue = nil
	}
}

func writeNow(to net.Conn, piece []byte) bool {
	_ = to.SetWriteDeadline(time.Now().Add(writeTimeout))
	_, err := to.Write(piece)
	return err == nil
}
