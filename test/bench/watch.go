package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/bench/usage"
)

// use is a snapshot of the CPU time used and the WAL bytes written so far.
type use struct {
	at                                   time.Time
	service, postgres, broker, generator time.Duration
	wal                                  int64
}

// span has the snapshots from the beginning and the end of a measurement.
type span struct {
	begin, end use
	visible    int // visible messages of the contender's topic at the end
	err        error
}

// watch takes a snapshot after the warm-up and one at the end of the
// measurement, in the background.
func (b *bench) watch(ctx context.Context, c *contender, p *process, warm time.Duration) <-chan span {
	watched := make(chan span, 1)
	go func() {
		var s span
		defer func() { watched <- s }()

		if !pause.For(ctx, warm) {
			return
		}
		s.begin, s.err = b.use(ctx, p)
		if s.err != nil || !pause.For(ctx, b.Duration) {
			return
		}

		s.end, s.err = b.use(ctx, p)
		if s.err == nil && c.topic != "" {
			s.visible, s.err = b.visible(ctx, c.topic)
		}
	}()

	return watched
}

func (b *bench) use(ctx context.Context, p *process) (u use, err error) {
	u.at = time.Now()

	type part struct {
		into *time.Duration
		read func(int) (time.Duration, error)
		pid  int
	}
	parts := []part{
		{&u.postgres, usage.Tree, b.stack.Postgres().PID()},
		{&u.broker, usage.Process, b.broker().PID()},
		{&u.broker, usage.Process, b.stack.Namesrv().PID()},
		{&u.generator, usage.Process, os.Getpid()},
	}
	for _, one := range p.replicas() {
		parts = append(parts, part{&u.service, usage.Process, one.PID()})
	}

	for _, of := range parts {
		t, err := of.read(of.pid)
		if err != nil {
			return u, err
		}
		*of.into += t
	}

	err = b.db.QueryRow(ctx, "select pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint").Scan(&u.wal)
	if err != nil {
		return u, fmt.Errorf("asking for the position in the WAL: %w", err)
	}

	return u, nil
}

// visible returns the number of messages in a topic. Each run creates its
// topics, so all messages are from this run.
func (b *bench) visible(ctx context.Context, topic string) (sum int, err error) {
	for queue := range queues {
		n, err := b.mq.Reader().MaxOffset(ctx, b.brokerName, topic, queue)
		if err != nil {
			return 0, fmt.Errorf("asking for the messages of topic %s: %w", topic, err)
		}
		sum += int(n)
	}

	return sum, nil
}

// drainTimeout is how long drain waits for messages to become visible before it
// fails.
const drainTimeout = 2 * time.Minute

// drain waits until every answered transaction has a visible message, so that
// no contender is still working during the next one's turn.
func (b *bench) drain(ctx context.Context, c *contender) error {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()

	for {
		n, err := b.visible(ctx, c.topic)
		if err != nil {
			return err
		}
		if n >= c.answered {
			return nil
		}

		if !pause.For(ctx, 20*time.Millisecond) {
			return fmt.Errorf("%s: of %d messages, %d are visible %s after the last answer",
				c.name, c.answered, n, drainTimeout)
		}
	}
}
