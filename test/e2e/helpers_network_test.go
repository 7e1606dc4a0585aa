//go:build full || long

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

// network is a proxy in front of one server. It can hold back bytes or drop
// them. Like a real proxy, it acknowledges bytes before it has delivered them,
// and delivers them even if the sender is gone.
type network struct {
	*proxy.Proxy[*wire]
	reply func(frame []byte) []byte // replaces each reply frame; nil: bytes are copied

	mu          sync.Mutex
	changed     sync.Cond
	held        bool          // hold back all bytes, in both directions
	dropReplies bool          // drop replies
	latency     time.Duration // of each reply
	refusals    int           // the number of new connections that are still to be closed at once
}

func newNetwork(t testing.TB, target string, reply func([]byte) []byte) *network {
	t.Helper()
	n := &network{reply: reply}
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
		n.set(false, false)
		n.Close()
	})
	return n
}

func (n *network) set(held, dropReplies bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.held = held
	n.dropReplies = dropReplies
	n.changed.Broadcast()
}

// changeReplies sets n.reply. Call it before the first connection.
func (n *network) changeReplies(reply func([]byte) []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.reply = reply
}

// delayReplies makes each reply late by the same time. Call it before the first connection.
func (n *network) delayReplies(latency time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latency = latency
}

// refuseNext closes that many new connections at once.
func (n *network) refuseNext(connections int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refusals = connections
}

func (n *network) admits() bool {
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
	network        *network
	client, server net.Conn
}

// Carry copies the bytes of both sides.
func (w *wire) Carry() {
	var wg sync.WaitGroup
	wg.Go(func() { w.network.forward(w.client, w.server, readBytes, false) })
	wg.Go(func() { w.network.forward(w.server, w.network.withLatency(w.client), w.network.readReply, true) })
	wg.Wait()
}

func (n *network) withLatency(conn net.Conn) net.Conn {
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
func (n *network) forward(from, to net.Conn, read func(io.Reader) ([]byte, error), replies bool) {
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
func (n *network) passes(reply bool) bool {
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
func (n *network) readReply(r io.Reader) ([]byte, error) {
	if n.reply == nil {
		return readBytes(r)
	}

	frame, err := readFrame(r)
	if frame == nil {
		return nil, err
	}

	return n.reply(frame), err
}

// readFrame reads a RocketMQ frame, with its length.
func readFrame(r io.Reader) ([]byte, error) {
	frame := make([]byte, 4)
	if _, err := io.ReadFull(r, frame); err != nil {
		return nil, err
	}

	rest := make([]byte, bigendian.BigEndian.Uint32(frame))
	_, err := io.ReadFull(r, rest)
	return append(frame, rest...), err
}

// behindNetwork puts a proxy in front of the broker, and returns it with an
// environment variable that makes a service use it. The variable points to a
// proxy of the name server, which replaces the broker's address in its replies.
func behindNetwork(e *servicetest.Env) (broker *network, variable string) {
	e.T.Helper()
	route, err := e.MQ.RefreshRoute(e.T.Context(), e.Topic)
	if err != nil {
		e.T.Fatal(err)
	}

	addr := route.Queues[0].Addr
	broker = newNetwork(e.T, addr, nil)
	other := broker.Addr()
	if len(other) != len(addr) {
		e.T.Fatalf("addresses %s and %s have different lengths, frames would have too", addr, other)
	}

	names := newNetwork(e.T, e.Nameservers[0], func(frame []byte) []byte {
		return bytes.ReplaceAll(frame, []byte(addr), []byte(other))
	})
	return broker, "TXSVC_NAMESERVERS=" + names.Addr()
}
