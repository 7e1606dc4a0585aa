package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/bench/load"
)

const clientTimeout = 30 * time.Second

// clients send numbered requests, and never retry. Unlike package load, they
// outlive their server, can run SQL, and report answers while they run.
type clients struct {
	send sender
	last atomic.Int64 // the number of the last request

	mu       sync.Mutex
	accepted []int // the numbers of all requests that were answered as committed
	recent   answers
}

// answers are the answers of one span of time.
type answers struct {
	accepted []load.Sample
	refused  refusals
}

// sendFlatOut runs a closed loop.
func (c *clients) sendFlatOut(ctx context.Context, connections int, length time.Duration) {
	end := time.Now().Add(length)

	var wg sync.WaitGroup
	for range connections {
		wg.Go(func() {
			for ctx.Err() == nil && time.Now().Before(end) {
				c.sendOne(ctx, time.Now())
			}
		})
	}
	wg.Wait()
}

// sendSteadily starts an open loop. stop waits for the last answers.
func (c *clients) sendSteadily(ctx context.Context, rate float64) (stop func()) {
	sending, cancel := context.WithCancel(ctx)
	interval := time.Duration(float64(time.Second) / rate)

	var wg sync.WaitGroup
	wg.Go(func() {
		for next := time.Now(); sending.Err() == nil; next = next.Add(interval) {
			due := next
			pause.For(sending, time.Until(due))
			wg.Go(func() { c.sendOne(ctx, due) })
		}
	})

	return func() {
		cancel()
		wg.Wait()
	}
}

// sendOne counts the latency from the time at which the request was due.
func (c *clients) sendOne(ctx context.Context, due time.Time) {
	ctx, cancel := context.WithDeadline(ctx, due.Add(clientTimeout))
	defer cancel()

	n := int(c.last.Add(1))
	refusal := c.send(ctx, n)
	latency := max(time.Since(due), 0)

	c.mu.Lock()
	defer c.mu.Unlock()
	if refusal != "" {
		c.recent.refused.add(refusals{refusal: 1})
		return
	}
	c.accepted = append(c.accepted, n)
	c.recent.accepted = append(c.recent.accepted, load.Sample{Latency: uint32(latency.Microseconds())})
}

// takeAnswers returns the answers since its last call.
func (c *clients) takeAnswers() answers {
	c.mu.Lock()
	defer c.mu.Unlock()

	taken := c.recent
	c.recent = answers{}
	return taken
}
