// Package flight shares one slow call among the callers that need its result at
// the same time. Unlike with package singleflight alone, each caller waits only
// as long as its own context lasts.
package flight

import (
	"context"

	"golang.org/x/sync/singleflight"
)

// Calls has the calls that are under way, by key. The zero value is ready.
type Calls[V any] struct{ running singleflight.Group }

// Do returns the result of the call with this key, and begins that call unless it
// is under way. If ctx ends first, Do returns its error, and the call goes on for
// the other callers. So call needs its own timeout.
func (c *Calls[V]) Do(ctx context.Context, key string, call func(context.Context) (V, error)) (V, error) {
	var none V

	// Calls outlast ctx. So a loop that is out of time would begin the calls for
	// all its remaining keys at once.
	if err := ctx.Err(); err != nil {
		return none, err
	}

	result := c.running.DoChan(key, func() (any, error) { return call(context.WithoutCancel(ctx)) })
	select {
	case r := <-result:
		value, _ := r.Val.(V) // fails only for a nil interface
		return value, r.Err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}
