package e2e

import (
	"bytes"
	bigendian "encoding/binary"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/proxy"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// Network is a proxy in front of one server. It can hold back bytes or drop
// them. Like a real proxy, it acknowledges bytes before it has delivered them,
// and delivers them even if the sender is gone.
type Network struct {
	*proxy.Proxy[*wire]
	reply func(frame []byte) []byte // replaces each reply frame; nil: bytes are copied

	mu          sync.Mutex
	changed     sync.Cond
	held        bool          // hold back all bytes, in both directions
	dropReplies bool          // drop replies
	latency     time.Duration // of each reply
	refusals    int           // the number of new connections that are still to be closed at once
}

// NewNetwork starts a proxy in front of target, which ends with the test. reply,
// if not nil, replaces each RocketMQ frame that the target sends.
func NewNetwork(t testing.TB, target string, reply func([]byte) []byte) *Network {
	t.Helper()
	n := &Network{reply: reply}
	n.changed.L = &n.mu

	var err error
	n.Proxy, err = proxy.New(t.Context(), target, proxy.Hooks[*wire]{
		Open:  func(client, server net.Conn) *wire { return &wire{network: n, client: client, server: server} },
		Admit: n.admits,
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		n.Set(false, false)
		n.Close()
	})
	return n
}

// Set says whether all bytes are held back, and whether replies are dropped.
func (n *Network) Set(held, dropReplies bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.held = held
	n.dropReplies = dropReplies
	n.changed.Broadcast()
}

// ChangeReplies sets the function that replaces each reply frame. Call it before
// the first connection.
func (n *Network) ChangeReplies(reply func([]byte) []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.reply = reply
}

// DelayReplies makes each reply late by the same time. Call it before the first connection.
func (n *Network) DelayReplies(latency time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latency = latency
}

// RefuseNext closes that many new connections at once.
func (n *Network) RefuseNext(connections int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refusals = connections
}

func (n *Network) admits() bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.refusals == 0 {
		return true
	}

	n.refusals--
	return false
}

// wire is a connection through a network.
type wire struct {
	network        *Network
	client, server net.Conn
}

// Carry copies the bytes of both sides.
func (w *wire) Carry() {
	var wg sync.WaitGroup
	wg.Go(func() { w.network.forward(w.client, w.server, readBytes, false) })
	wg.Go(func() { w.network.forward(w.server, w.network.withLatency(w.client), w.network.readReply, true) })
	wg.Wait()
}

func (n *Network) withLatency(conn net.Conn) net.Conn {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.latency == 0 {
		return conn
	}

	written := make(chan struct{})
	close(written)

	return &lateConn{Conn: conn, latency: n.latency, written: written}
}

// lateConn passes each write on after a latency, without holding up the next write.
type lateConn struct {
	net.Conn
	latency time.Duration
	written chan struct{} // closed when the last write is passed on
}

// Write keeps piece, and never fails.
func (c *lateConn) Write(piece []byte) (int, error) {
	previous := c.written
	written := make(chan struct{})
	c.written = written

	time.AfterFunc(c.latency, func() {
		defer close(written)

		<-previous
		_, _ = c.Conn.Write(piece)
	})

	return len(piece), nil
}

// Cut breaks the connection and drops the bytes that it holds.
func (w *wire) Cut() {
	_ = w.client.Close()
	_ = w.server.Close()
}

// forward copies bytes until the sender closes the connection, and then closes
// the other side. While the network holds bytes back, forward has only the next
// piece, and the kernel's buffers have the rest.
func (n *Network) forward(from, to net.Conn, read func(io.Reader) ([]byte, error), replies bool) {
	defer to.Close()
	for {
		piece, err := read(from)
		if len(piece) > 0 && n.passes(replies) {
			if _, err := to.Write(piece); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// passes waits while the network holds everything back. It returns false if the
// piece has to be dropped.
func (n *Network) passes(reply bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for n.held {
		n.changed.Wait()
	}
	return !reply || !n.dropReplies
}

func readBytes(r io.Reader) ([]byte, error) {
	piece := make([]byte, 64<<10)
	k, err := r.Read(piece)
	return piece[:k], err
}

// readReply reads the server's next bytes. If n.reply is set, it reads a whole
// RocketMQ frame and passes it through n.reply.
func (n *Network) readReply(r io.Reader) ([]byte, error) {
	if n.reply == nil {
		return readBytes(r)
	}

	frame, err := ReadFrame(r)
	if frame == nil {
		return nil, err
	}

	return n.reply(frame), err
}

// ReadFrame reads a RocketMQ frame, with its length.
func ReadFrame(r io.Reader) ([]byte, error) {
	frame := make([]byte, 4)
	if _, err := io.ReadFull(r, frame); err != nil {
		return nil, err
	}

	rest := make([]byte, bigendian.BigEndian.Uint32(frame))
	_, err := io.ReadFull(r, rest)
	return append(frame, rest...), err
}

// BehindNetwork puts a proxy in front of the broker, and returns it with an
// environment variable that makes a service use it. The variable points to a
// proxy of the name server, which replaces the broker's address in its replies.
func BehindNetwork(e *servicetest.Env) (broker *Network, variable string) {
	e.T.Helper()
	route, err := e.MQ.RefreshRoute(e.T.Context(), e.Topic)
	if err != nil {
		e.T.Fatal(err)
	}

	addr := route.Queues[0].Addr
	broker = NewNetwork(e.T, addr, nil)
	other := broker.Addr()
	if len(other) != len(addr) {
		e.T.Fatalf("addresses %s and %s have different lengths, frames would have too", addr, other)
	}

	names := NewNetwork(e.T, e.Nameservers[0], func(frame []byte) []byte {
		return bytes.ReplaceAll(frame, []byte(addr), []byte(other))
	})
	return broker, "TXSVC_NAMESERVERS=" + names.Addr()
}
