package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	tailGroup         = "txsvc-tail" // the consumer group for brokers with access control; it commits no offsets
	tailPollTimeout   = 5 * time.Second
	tailBatchSize     = 32
	tailRetryInterval = time.Second
)

// TailedMessage is a message that Tail has read.
type TailedMessage struct {
	Message    txn.Message
	Properties map[string]string // all properties, including RocketMQ's own
	Offset     int64             // in its queue
	StoredAt   time.Time
}

// Tail reads all queues of the topic, from their ends or their beginnings. It
// calls handle for each message, one at a time, in the order of each queue. It
// returns when ctx is done, or with the error of handle.
func (c *Client) Tail(ctx context.Context, topic string, fromStart bool, handle func(TailedMessage) error) error {
	queues, err := c.Queues(ctx, topic)
	if err != nil {
		return err
	}

	offsets := make([]int64, len(queues))
	for i, q := range queues {
		offsets[i], err = c.firstOffset(ctx, topic, q, fromStart)
		if err != nil {
			return fmt.Errorf("finding the start of queue %s of topic %s: %w", q, topic, err)
		}
	}

	messages := make(chan TailedMessage)
	g, ctx := errgroup.WithContext(ctx)
	for i, q := range queues {
		g.Go(func() error { return c.tailQueue(ctx, topic, q, offsets[i], messages) })
	}
	g.Go(func() error { return handleAll(ctx, messages, handle) })

	if err := g.Wait(); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// ReadAll calls handle for each message that the topic has now, one queue after
// the other. Unlike Tail, it fails if it cannot read a queue, so that nobody
// takes a part of the topic for the whole. It returns nil if ctx is cancelled.
func (c *Client) ReadAll(ctx context.Context, topic string, handle func(TailedMessage) error) error {
	layout, err := c.Topic(ctx, topic)
	if err != nil {
		return err
	}
	if len(layout.Absent) > 0 {
		return fmt.Errorf("topic %s cannot be read while %s has no master", topic, strings.Join(layout.Absent, ", "))
	}

	var queues []txn.Queue
	for _, b := range layout.Brokers {
		if b.Readable < b.Read {
			return fmt.Errorf("broker %s does not permit reading topic %s", b.Broker, topic)
		}
		queues = AppendQueues(queues, b.Broker, b.Readable)
	}

	// Find all ends first, so that new messages cannot keep the reader busy.
	ends := make([]int64, len(queues))
	for i, q := range queues {
		ends[i], err = c.remote.Reader().MaxOffset(ctx, q.Broker, topic, q.ID)
		if err != nil {
			return fmt.Errorf("finding the end of queue %s of topic %s: %w", q, topic, err)
		}
	}

	for i, q := range queues {
		err := c.readQueue(ctx, topic, q, ends[i], handle)
		if errors.Is(ctx.Err(), context.Canceled) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("reading queue %s of topic %s: %w", q, topic, err)
		}
	}

	return nil
}

// readQueue calls handle for each message of a queue before the offset end.
func (c *Client) readQueue(
	ctx context.Context, topic string, q txn.Queue, end int64, handle func(TailedMessage) error,
) error {
	offset, err := c.remote.Reader().MinOffset(ctx, q.Broker, topic, q.ID)
	if err != nil {
		return err
	}

	for offset < end {
		result, err := c.remote.Reader().Pull(ctx, q.Broker, tailGroup, topic, q.ID, offset, tailBatchSize, 0)
		if err != nil {
			return err
		}
		if result.NextOffset <= offset {
			return fmt.Errorf("the broker has no message at offset %d, although the queue ended at %d", offset, end)
		}

		for i := range result.Messages {
			m := toTailed(q.Broker, &result.Messages[i])
			if m.Offset >= end || ctx.Err() != nil {
				return ctx.Err()
			}
			if err := handle(m); err != nil {
				return err
			}
		}
		offset = result.NextOffset
	}

	return nil
}

func handleAll(ctx context.Context, messages <-chan TailedMessage, handle func(TailedMessage) error) error {
	for {
		select {
		case m := <-messages:
			if err := handle(m); err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (c *Client) firstOffset(ctx context.Context, topic string, q txn.Queue, fromStart bool) (int64, error) {
	if fromStart {
		return c.remote.Reader().MinOffset(ctx, q.Broker, topic, q.ID)
	}
	return c.remote.Reader().MaxOffset(ctx, q.Broker, topic, q.ID)
}

// tailQueue reads one queue until ctx ends. If the broker is away, it waits.
func (c *Client) tailQueue(
	ctx context.Context, topic string, q txn.Queue, offset int64, messages chan<- TailedMessage,
) error {
	for {
		result, err := c.remote.Reader().Pull(ctx, q.Broker, tailGroup, topic, q.ID, offset, tailBatchSize,
			tailPollTimeout)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			c.log.WarnContext(ctx, "failed to read a queue; retrying", "queue", q.String(), "error", err)
			pause.For(ctx, tailRetryInterval)
			continue
		}

		for i := range result.Messages {
			select {
			case messages <- toTailed(q.Broker, &result.Messages[i]):
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		offset = result.NextOffset
	}
}

func toTailed(broker string, m *remoting.Message) TailedMessage {
	all := make(map[string]string, len(m.Properties))
	for _, p := range m.Properties {
		all[p.Name] = p.Value
	}

	return TailedMessage{
		Message:    fromStoredMessage(broker, m),
		Properties: all,
		Offset:     m.QueueOffset,
		StoredAt:   time.UnixMilli(m.StoredAt),
	}
}
