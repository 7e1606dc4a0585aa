package rig

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
)

// ReaderGroup is the group in whose name tests read queues.
const ReaderGroup = "rig-reader"

// PullBatchSize is the number of messages to ask a broker for at once.
const PullBatchSize = 256

// Connect returns a started client of the brokers, in the producer group.
func Connect(ctx context.Context, nameservers []string, group string) (*remoting.Client, error) {
	c, err := remoting.New(remoting.Config{Nameservers: nameservers, Group: group, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}

	if err := c.Start(ctx); err != nil {
		_ = c.Close(ctx)
		return nil, err
	}
	return c, nil
}

// Queue names a queue of a topic.
type Queue struct {
	Topic, Broker string
	ID            int
}

// Read calls see with each message from the offset to the end of the queue. It
// returns the offset at which reading continues, also with an error.
func (q Queue) Read(ctx context.Context, mq *remoting.Client, offset int64, see func(*remoting.Message)) (int64, error) {
	for {
		result, err := mq.Reader().Pull(ctx, q.Broker, ReaderGroup, q.Topic, q.ID, offset, PullBatchSize, 0)
		if err != nil {
			return offset, fmt.Errorf("reading queue %v: %w", q, err)
		}
		if offset >= result.MaxOffset {
			return offset, nil
		}
		if result.NextOffset <= offset {
			return offset, fmt.Errorf("queue %v ends at %d, before its end at %d", q, offset, result.MaxOffset)
		}

		for i := range result.Messages {
			see(&result.Messages[i])
		}

		offset = result.NextOffset
		if offset >= result.MaxOffset {
			return offset, nil
		}
	}
}
