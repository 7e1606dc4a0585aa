package wire

import (
	"context"
	"sync"
	"time"
)

// Conn carries requests to a proxy; package transport implements it. Call
// returns an error that wraps ErrNotSent if nothing was sent.
type Conn interface {
	Call(ctx context.Context, method string, request []byte) (answer []byte, err error)
	// Open starts a call with streams in both directions, which ends with ctx.
	Open(ctx context.Context, method string) (Stream, error)
	// Redial returns a new connection to the same address, whose name it looks
	// up again.
	Redial() (Conn, error)
	Close() error
}

// minRenewInterval is the shortest time between two attempts to replace a working
// connection. It limits the connections that a missing topic causes.
const minRenewInterval = 5 * time.Second

// renewTimeout limits the time in which a new connection has to answer.
const renewTimeout = 2 * time.Second

// Client queries routes and sends messages through a proxy. It is safe for
// concurrent use.
type Client struct {
	endpoints record
	namespace string
	closing   sync.WaitGroup // closes replaced connections after their last calls

	mu        sync.Mutex
	conn      *trackedConn
	renewedAt time.Time // when renew last opened a connection
	closed    bool
}

// trackedConn is a connection with its running calls.
type trackedConn struct {
	Conn
	calls sync.WaitGroup
}

// New returns a client that uses conn. address is the proxy's host:port, which
// route queries have to contain. The namespace of the topics may be empty.
func New(address, namespace string, conn Conn) *Client {
	return &Client{conn: &trackedConn{Conn: conn}, endpoints: endpointsOf(address), namespace: namespace}
}

// Close ends the connection.
func (c *Client) Close() error {
	c.mu.Lock()
	c.closed = true
	conn := c.conn
	c.mu.Unlock()

	c.closing.Wait()
	return conn.Close()
}

// call sends a request on the present connection.
func (c *Client) call(ctx context.Context, method string, request []byte) ([]byte, error) {
	c.mu.Lock()
	conn := c.conn
	conn.calls.Add(1)
	c.mu.Unlock()
	defer conn.calls.Done()

	return conn.Call(ctx, method, request)
}

// renew opens another connection, at most once in minRenewInterval, and uses it from
// then on if it passes the test. The proxy's address may lead to a new proxy by
// now, while the old one runs on without its brokers.
func (c *Client) renew(test func(Conn) bool) bool {
	c.mu.Lock()
	old := c.conn
	due := !c.closed && time.Since(c.renewedAt) >= minRenewInterval
	if due {
		c.renewedAt = time.Now()
	}
	c.mu.Unlock()

	if !due {
		return false
	}

	next, err := old.Redial()
	if err != nil {
		return false
	}
	passed := test(next)

	c.mu.Lock()
	defer c.mu.Unlock()

	if !passed || c.closed || c.conn != old {
		_ = next.Close()
		return false
	}

	c.conn = &trackedConn{Conn: next}
	c.closing.Go(func() {
		old.calls.Wait()
		_ = old.Close()
	})

	return true
}

// Ping returns when the proxy has answered. It says nothing of the brokers behind it.
func (c *Client) Ping(ctx context.Context) error {
	answer, err := c.call(ctx, methodHeartbeat, record{}.number(2, clientProducer))
	if err == nil && len(answer) == 0 {
		err = errNoStatus
	}
	return err
}
