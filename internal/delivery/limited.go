package delivery

import (
	"context"

	"github.com/txsvc/txsvc/internal/txn"
)

// claimsAtOnce bounds the concurrent statements of outbox and lines, because requests need the connections of the pool.
const claimsAtOnce = 2

// limited lets only claimsAtOnce statements of outbox and lines run at the same time.
type limited struct {
	Store

	slots chan struct{}
}

func limit(store Store) *limited {
	return &limited{Store: store, slots: make(chan struct{}, claimsAtOnce)}
}

func (c *limited) enter() (leave func()) {
	c.slots <- struct{}{}
	return func() { <-c.slots }
}

// ClaimOutbox implements outbox.Claims.
func (c *limited) ClaimOutbox(ctx context.Context, broker, topic string, limit int) ([]txn.Claim, error) {
	defer c.enter()()
	return c.Store.ClaimOutbox(ctx, broker, topic, limit)
}

// DueLines implements lines.Rows.
func (c *limited) DueLines(ctx context.Context, topic, after string, brokers []string, limit int) (due []string, last string, err error) {
	defer c.enter()()
	return c.Store.DueLines(ctx, topic, after, brokers, limit)
}

// ClaimLines implements lines.Rows.
func (c *limited) ClaimLines(ctx context.Context, topic string, shardKeys, brokers []string, limit int) ([]txn.Claim, error) {
	defer c.enter()()
	return c.Store.ClaimLines(ctx, topic, shardKeys, brokers, limit)
}

// Groups implements Store.
func (c *limited) Groups(ctx context.Context) ([]txn.Group, error) {
	defer c.enter()()
	return c.Store.Groups(ctx)
}
