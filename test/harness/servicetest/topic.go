package servicetest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
)

// Visible reads the whole topic, and returns its messages by transaction id. It retries, because it may first have to connect to
// a broker that has just restarted.
func (e *Env) Visible() map[string][]remoting.Message {
	e.T.Helper()
	var found map[string][]remoting.Message
	await.Success(e.T, 30*time.Second, func() (err error) {
		found, err = e.ReadTopic()
		return err
	})
	return found
}

// One waits until the transaction has exactly one visible message, and returns the message.
func (e *Env) One(id string) remoting.Message {
	e.T.Helper()
	var found []remoting.Message
	await.Success(e.T, 10*time.Second, func() error {
		if found = e.Visible()[id]; len(found) != 1 {
			return fmt.Errorf("%s is visible %d times", id, len(found))
		}
		return nil
	})
	return found[0]
}

// ReadTopic is [Env.Visible] without retries.
func (e *Env) ReadTopic() (map[string][]remoting.Message, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	found := make(map[string][]remoting.Message)
	route, err := e.MQ.RefreshRoute(ctx, e.Topic)
	if err != nil {
		return nil, err
	}
	for _, q := range route.Queues {
		for id := range q.Read {
			if err := e.readQueue(ctx, q.Broker, id, found); err != nil {
				return nil, err
			}
		}
	}
	return found, nil
}

func (e *Env) readQueue(ctx context.Context, broker string, id int, into map[string][]remoting.Message) error {
	end, err := e.MQ.Reader().MaxOffset(ctx, broker, e.Topic, id)
	if err != nil {
		return err
	}
	for offset := int64(0); offset < end; {
		result, err := e.MQ.Reader().Pull(ctx, broker, "reader", e.Topic, id, offset, 32, 0)
		if err != nil {
			return err
		}
		if len(result.Messages) == 0 && result.NextOffset <= offset {
			return errors.New("a queue ends before its end")
		}
		for _, m := range result.Messages {
			txID := m.Properties.Get("TX_ID")
			into[txID] = append(into[txID], m)
		}
		offset = result.NextOffset
	}
	return nil
}
