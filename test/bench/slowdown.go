package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/bench/load"
)

// publishKinds has the topic for published messages, and a kind for the
// requests beside them.
const publishKinds = `
topics: {bench-publish: {}, bench-requests: {}}
kinds:
  note:
    path: /v1/notes
    topic: bench-requests
    local: {sql: "INSERT INTO bench.publish_notes (customer, text) VALUES (@shard_key, @payload->>'text')"}
`

// slowdownRate is the number of requests per second that are posted while the
// service sends a backlog of published messages.
const slowdownRate = 500

// slowdown shows how much a backlog slows down requests.
type slowdown struct {
	usual, duringBacklog time.Duration // p99 latency of requests before and while the backlog is sent
	perSecond            float64       // rate at which the backlog's messages became visible
}

// measureSlowdown posts requests at a fixed rate, first alone, and then until a
// backlog is sent. One COMMIT releases the whole backlog, so that the time to
// publish it is no part of the measurement.
func (b *bench) measureSlowdown(ctx context.Context, relay *relay, p *process) (*slowdown, error) {
	if _, err := b.db.Exec(ctx, "BEGIN"); err != nil {
		return nil, fmt.Errorf("beginning a backlog: %w", err)
	}
	if err := b.storeBacklog(ctx, publishBacklog, b.Backlog, b.Backlog); err != nil {
		return nil, err
	}

	before, err := b.visible(ctx, relay.topic)
	if err != nil {
		return nil, err
	}

	posting, stop := context.WithCancel(ctx)
	defer stop()

	var result *load.Result
	posted := make(chan error, 1)
	go func() {
		var err error
		result, err = load.Run(posting, load.Options{
			Address:     p.addresses(),
			Connections: b.Connections * openConnections,
			Rate:        slowdownRate,
			Duration:    10 * time.Minute,
			Append: func(request []byte, n int) []byte {
				request, _ = relay.appendRequest(request, nil, n)
				return request
			},
		})
		posted <- err
	}()

	pause.For(ctx, 4*b.Cold) // warm-up for the JIT compiler of the broker's JVM
	warm := time.Now()
	pause.For(ctx, 2*b.Duration)

	released := time.Now()
	if _, err := b.db.Exec(ctx, "COMMIT"); err != nil {
		return nil, fmt.Errorf("committing a backlog: %w", err)
	}

	var drained published
	err = b.awaitBacklog(ctx, relay, p, before, b.Backlog, &drained)
	stop()
	if err := errors.Join(err, <-posted); err != nil {
		return nil, err
	}
	if failed := result.Failed + len(result.Refused); failed > 0 {
		return nil, fmt.Errorf("%d requests failed beside the backlog: %v", failed, result.Reasons)
	}

	return &slowdown{
		usual:         result.DueBetween(warm, released).Quantile(.99),
		duringBacklog: result.DueBetween(released, time.Now()).Quantile(.99),
		perSecond:     float64(drained.messages) / drained.took.Seconds(),
	}, nil
}
