package proxy

import (
	"context"
	"errors"
)

// Conn carries requests to a proxy; package transport implements it. Call returns an error that wraps ErrNotSent if nothing was
// sent.
type Conn interface {
	Call(ctx context.Context, method string, request []byte) (answer []byte, err error)
	Close() error
}

// Client queries routes and sends messages through a proxy. It is safe for concurrent use.
type Client struct {
	conn      Conn
	endpoints record
}

// New returns a client that uses conn. address is the proxy's host:port, which route queries have to contain.
func New(address string, conn Conn) *Client { return &Client{conn, endpointsOf(address)} }

// Close ends the connection.
func (c *Client) Close() error { return c.conn.Close() }

// Ping returns when the proxy has answered. It says nothing of the brokers behind it.
func (c *Client) Ping(ctx context.Context) error {
	answer, err := c.conn.Call(ctx, methodHeartbeat, record{}.number(2, clientProducer))
	if err == nil && len(answer) == 0 {
		err = errors.New("the proxy's answer has no status")
	}
	return err
}
