package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/migrations"
)

const (
	publishSessions = 16
	// publishSingle is the number of messages that are published one by one to
	// measure the latency. publishGap is the pause between two of them.
	publishSingle = 200
	publishGap    = 30 * time.Millisecond

	// businessSQL is the transaction that is measured without and with a message.
	businessSQL = `INSERT INTO bench.publish_notes (customer, text) VALUES ($1, 'two of tea, one cup; ring twice')`

	publishTables = `CREATE SCHEMA bench;
		CREATE TABLE bench.publish_notes (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer text, text text);`
)

// published has the results for messages that are published in SQL.
type published struct {
	without, with float64         // transactions per second without and with a message
	latency       []time.Duration // from the answer to COMMIT until the message is visible, sorted
	messages      int             // in the backlog
	took          time.Duration   // until all messages of the backlog were visible
	service       time.Duration   // the service's CPU time for the backlog
	postgres      time.Duration
	broker        time.Duration
	slowdown      *slowdown // nil: the relay answers no requests
}

func (b *bench) preparePublish(ctx context.Context, topic string) (err error) {
	b.dir, err = os.MkdirTemp("", "txsvc-bench-*")
	if err != nil {
		return fmt.Errorf("making a directory: %w", err)
	}
	b.onClose(func() { _ = os.RemoveAll(b.dir) })

	b.txsvc = filepath.Join(b.dir, "txsvc")
	b.kinds = filepath.Join(b.dir, "topics.yaml")
	if err := os.WriteFile(b.kinds, []byte(publishKinds), 0o600); err != nil {
		return fmt.Errorf("writing the topics: %w", err)
	}

	service := "./cmd/txsvc"
	if b.Profile != "" {
		service = profiled
	}
	if err := b.build(ctx, b.Root, b.txsvc, service); err != nil {
		return err
	}

	if err := b.startStack(ctx, map[string]string{"wal_level": "logical", "min_wal_size": "4GB"}); err != nil {
		return err
	}
	if err := migrations.Up(ctx, b.databaseURL, migrations.Core); err != nil {
		return err
	}
	if _, err := b.db.Exec(ctx, publishTables+outboxEvents); err != nil {
		return fmt.Errorf("making the table: %w", err)
	}

	if err := b.mq.Admin().CreateTopic(ctx, topic, queues); err != nil {
		return err
	}
	return b.mq.Admin().CreateTopic(ctx, "bench-requests", queues)
}

// measureCommitRate returns how many transactions per second publishSessions
// connections commit together. message is the SQL with which each transaction
// publishes a message; empty: none.
func (b *bench) measureCommitRate(ctx context.Context, message string) (perSecond float64, err error) {
	if _, err := b.db.Exec(ctx, "checkpoint"); err != nil {
		return 0, fmt.Errorf("checkpoint: %w", err)
	}

	var wg sync.WaitGroup
	var committed atomic.Int64
	failed := make(chan error, publishSessions)
	until := time.Now().Add(b.Duration)
	for session := range publishSessions {
		wg.Go(func() {
			conn, err := pgx.Connect(ctx, b.databaseURL)
			if err != nil {
				failed <- err
				return
			}
			defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()

			for n := session; time.Now().Before(until); n += publishSessions {
				customer := fmt.Sprint("customer-", n%defaultKeys)
				err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
					_, err := tx.Exec(ctx, businessSQL, customer)
					if err == nil && message != "" {
						_, err = tx.Exec(ctx, message, customer)
					}
					return err
				})
				if err != nil {
					failed <- err
					return
				}
				committed.Add(1)
			}
		})
	}

	wg.Wait()
	close(failed)
	for one := range failed {
		err = errors.Join(err, one)
	}

	return float64(committed.Load()) / b.Duration.Seconds(), err
}

// measureLatency returns, for single messages, the times from the answer to COMMIT
// until the message is visible. All have the same key, so that only one queue
// has to be watched: asking all of them takes milliseconds.
func (b *bench) measureLatency(ctx context.Context, relay *relay) (took []time.Duration, err error) {
	ends := make(map[int]int64) // of the queues that the next message may go to
	for queue := range queues {
		ends[queue], err = b.mq.Reader().MaxOffset(ctx, b.brokerName, relay.topic, queue)
		if err != nil {
			return nil, err
		}
	}

	for len(took) < publishSingle && pause.For(ctx, publishGap) {
		if _, err := b.db.Exec(ctx, relay.message, "customer-1"); err != nil {
			return nil, fmt.Errorf("publishing: %w", err)
		}

		start := time.Now()
		if ends, err = b.awaitGrowth(ctx, relay.topic, ends); err != nil {
			return nil, err
		}
		took = append(took, time.Since(start))
	}

	slices.Sort(took)
	return took, ctx.Err()
}

// awaitGrowth waits until one of the queues has grown beyond its end, and
// returns that queue with its new end.
func (b *bench) awaitGrowth(ctx context.Context, topic string, ends map[int]int64) (map[int]int64, error) {
	for {
		for queue, before := range ends {
			end, err := b.mq.Reader().MaxOffset(ctx, b.brokerName, topic, queue)
			if err != nil || end > before {
				return map[int]int64{queue: end}, err
			}
		}
	}
}

// awaitBacklog waits until the topic has before+n visible messages, and records the
// time and CPU time in r.
func (b *bench) awaitBacklog(ctx context.Context, relay *relay, p *process, before, n int, r *published) error {
	first, err := b.use(ctx, p)
	if err != nil {
		return err
	}

	begun, err := b.visible(ctx, relay.topic) // some messages may already be visible
	if err != nil {
		return err
	}

	for visible := begun; visible < before+n; {
		if !pause.For(ctx, 10*time.Millisecond) {
			return ctx.Err()
		}
		if visible, err = b.visible(ctx, relay.topic); err != nil {
			return err
		}
	}

	last, err := b.use(ctx, p)
	r.messages = before + n - begun
	r.took = last.at.Sub(first.at)
	r.service = last.service - first.service
	r.postgres = last.postgres - first.postgres
	r.broker = last.broker - first.broker

	return err
}

func (r *published) write(w io.Writer, relay *relay) {
	each := func(used time.Duration) float64 { return float64(used.Microseconds()) / float64(r.messages) }
	at := func(part float64) float64 { return milliseconds(r.latency[int(part*float64(len(r.latency)-1))]) }

	fmt.Fprintf(w, `%s: %s

  sessions without   %9.0f transactions per second, of %d sessions
  and with a message %9.0f, %.2f times as many
  COMMIT to visible  %9.1f ms p50, %.1f p90, %.1f p99, one message at a time
  a backlog          %9.0f messages per second, of %d
  CPU per message    %9.1f µs: service %.1f, PostgreSQL %.1f, broker %.1f
`,
		relay.name, relay.description, r.without, publishSessions, r.with, r.with/r.without, at(.5), at(.9), at(.99),
		float64(r.messages)/r.took.Seconds(), r.messages,
		each(r.service+r.postgres+r.broker), each(r.service), each(r.postgres), each(r.broker))

	if b := r.slowdown; b != nil {
		fmt.Fprintf(w, "  beside requests    %9.0f messages per second; "+
			"p99 of %d requests a second %.1f ms, %.1f times the usual %.1f\n",
			b.perSecond, slowdownRate, milliseconds(b.duringBacklog), float64(b.duringBacklog)/float64(b.usual),
			milliseconds(b.usual))
	}
	fmt.Fprintln(w)
}
