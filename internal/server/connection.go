package server

import (
	"context"
	"sync"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy"
	"github.com/txsvc/txsvc/internal/txn"
)

// connection is the RocketMQ client that all generations of a process share. So
// a reload keeps the routes, the brokers and their state, and works while name
// servers are unreachable.
type connection struct {
	Messaging

	mu     sync.RWMutex
	newest *generation // gets the check-backs; nil: the client has not started
}

// join makes g the newest generation, and loads the routes of its topics. The
// first call starts the client.
func (c *connection) join(ctx context.Context, g *generation) error {
	c.mu.Lock()
	isFirst := c.newest == nil
	c.newest = g
	c.mu.Unlock()

	if proxied, ok := c.Messaging.(*proxy.Client); ok {
		proxied.SetAcceptedQueues(g.router.Accepted)
	}

	if isFirst {
		return c.Start(ctx, g.router.Topics(), c.checkback)
	}
	c.Follow(ctx, g.router.Topics())

	return nil
}

// checkback passes a check-back to the newest generation.
func (c *connection) checkback(ctx context.Context, m txn.Message, h txn.Half) {
	c.mu.RLock()
	g := c.newest
	g.checkbacks.Add(1)
	c.mu.RUnlock()
	defer g.checkbacks.Done()

	g.deliveries.Checkback(ctx, m, h)
}

// leave waits for the check-backs that g is answering. It closes the client,
// unless another generation still uses it.
func (c *connection) leave(ctx context.Context, g *generation) error {
	c.mu.RLock()
	isLast := c.newest == nil || c.newest == g
	c.mu.RUnlock()

	if isLast {
		return c.Close(ctx)
	}

	g.checkbacks.Wait()
	return nil
}
