package listener

import (
	"container/list"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Connections limits the number of a server's connections. When the limit is
// reached, a new connection takes the place of the one that has been idle for
// longest. If none is idle, the new one waits until another one ends.
//
// A connection on which no request has come yet counts as idle, and may stay
// open as long as other idle ones. Pools of clients open such connections: if
// another connection becomes free first, the pool keeps the new one for a later
// request. That request would fail if the server closed the connection at that
// moment.
type Connections struct {
	maxOpen     int
	idleTimeout time.Duration
	tls         bool // connections begin with a TLS handshake
	evicted     prometheus.Counter

	mu     sync.Mutex
	open   int
	idle   *list.List    // has *connection values, the one that has been idle for longest first
	wakeup chan struct{} // gets a value when a connection ends or becomes idle
}

// NewConnections returns a connection limit for one server, and registers its
// metrics. idleTimeout is how long a new connection may stay open before its first
// request.
func NewConnections(maxOpen int, idleTimeout time.Duration, reg prometheus.Registerer) *Connections {
	c := &Connections{maxOpen: maxOpen, idleTimeout: idleTimeout, idle: list.New(), wakeup: make(chan struct{}, 1)}

	c.evicted = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "txsvc_connections_evicted_total",
		Help: "Idle connections that were closed to make room for new ones.",
	})

	limit := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "txsvc_connections_limit",
		Help: "Limit of txsvc_connections.",
	})
	limit.Set(float64(maxOpen))

	open := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "txsvc_connections",
		Help: "Open client connections.",
	}, func() float64 {
		c.mu.Lock()
		defer c.mu.Unlock()

		return float64(c.open)
	})

	reg.MustRegister(c.evicted, limit, open)
	return c
}

// Listener returns a listener with this limit. Its server must come from
// NewServer and have the same Connections in its Transport.
func (c *Connections) Listener(listener net.Listener) net.Listener {
	return &limitedListener{Listener: listener, connections: c, closed: make(chan struct{})}
}

type limitedListener struct {
	net.Listener
	connections *Connections
	once        sync.Once
	closed      chan struct{}
}

// connection is a connection that counts towards the limit. It embeds
// *net.TCPConn, because net/http looks for the method CloseWrite.
type connection struct {
	*net.TCPConn
	connections *Connections
	once        sync.Once
	idle        *list.Element // its place in Connections.idle; nil: it is busy

	gotFirstByte  bool          // the first byte has arrived
	headerTimeout time.Duration // how long a header or a TLS handshake may take after its first byte
	inHandshake   bool          // the TLS handshake is not over
}

// SetReadDeadline extends the deadline by idleTimeout while no byte has arrived.
// Read then starts the timeout for the TLS handshake, or for the first
// request's header, at the first byte. Header bytes that TLS has read together
// with the end of the handshake do not count, so the connection is treated as
// idle until more arrive.
func (c *connection) SetReadDeadline(t time.Time) error {
	if t.IsZero() && c.inHandshake { // net/http resets the deadline after the handshake
		c.inHandshake = false
		c.gotFirstByte = false
	}

	if left := time.Until(t); !c.gotFirstByte && left > 0 {
		c.headerTimeout = left
		t = t.Add(c.connections.idleTimeout)
	}

	return c.TCPConn.SetReadDeadline(t) //nolint:wrapcheck // only passed on
}

func (c *connection) Read(p []byte) (int, error) {
	n, err := c.TCPConn.Read(p)
	if n > 0 && !c.gotFirstByte {
		c.gotFirstByte = true
		if c.headerTimeout > 0 {
			_ = c.TCPConn.SetReadDeadline(time.Now().Add(c.headerTimeout))
		}
	}

	return n, err //nolint:wrapcheck // only passed on
}

// Accept waits until there is room for a connection, and returns it.
func (l *limitedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err //nolint:wrapcheck // only passed on
	}

	tcp, ok := conn.(*net.TCPConn)
	if !ok { // the service listens only on TCP; other connections are not counted
		return conn, nil
	}

	for !l.connections.tryAcquire() {
		select {
		case <-l.connections.wakeup:
		case <-l.closed:
			_ = conn.Close()
			return nil, net.ErrClosed
		}
	}

	return &connection{TCPConn: tcp, connections: l.connections, inHandshake: l.connections.tls}, nil
}

// Close also ends an Accept that waits for room.
func (l *limitedListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close() //nolint:wrapcheck // only passed on
}

// tryAcquire counts one more connection. When the limit is reached, it closes the
// connection that has been idle for longest, and returns false if none is idle.
func (c *Connections) tryAcquire() bool {
	c.mu.Lock()
	if c.open < c.maxOpen {
		c.open++
		c.mu.Unlock()
		return true
	}

	oldest := c.idle.Front()
	if oldest != nil {
		c.idle.Remove(oldest)
	}
	c.mu.Unlock()

	if oldest == nil {
		return false
	}

	evicted := oldest.Value.(*connection) //nolint:forcetypeassert // the list holds nothing else
	c.evicted.Inc()
	_ = evicted.Close()

	return c.tryAcquire()
}

// Close also makes room for another connection.
func (c *connection) Close() error {
	c.once.Do(func() {
		c.connections.mu.Lock()
		c.connections.open--
		c.connections.removeFromIdle(c)
		c.connections.mu.Unlock()

		c.connections.wakeAccept()
	})

	return c.TCPConn.Close()
}

// wakeAccept wakes an Accept that waits for room.
func (c *Connections) wakeAccept() {
	select {
	case c.wakeup <- struct{}{}:
	default:
	}
}

// removeFromIdle removes a connection from the idle ones.
func (c *Connections) removeFromIdle(conn *connection) {
	if conn.idle != nil {
		c.idle.Remove(conn.idle)
		conn.idle = nil
	}
}

// trackState records which connections are idle. The server calls it as its ConnState.
func (c *Connections) trackState(conn net.Conn, trackState http.ConnState) {
	if encrypted, ok := conn.(*tls.Conn); ok {
		conn = encrypted.NetConn()
	}
	counted, ok := conn.(*connection)
	if !ok {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.removeFromIdle(counted)
	switch trackState {
	case http.StateNew, http.StateIdle:
		counted.idle = c.idle.PushBack(counted)
		c.wakeAccept()
	case http.StateActive, http.StateHijacked, http.StateClosed:
	}
}
