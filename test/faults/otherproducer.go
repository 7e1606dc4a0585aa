package faults

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Another team's producer writes to the replicas' busy topics during the whole run. Nobody
// holds or resends its messages, so after a loss, new messages take offsets that
// the consumer groups have passed.

const (
	otherBody     = "from another producer"
	otherInterval = 400 * time.Millisecond // for each topic

	// maxOthersLost bounds its lost messages in one queue. A resent message can
	// take their offsets, which may be lower than its old one.
	maxOthersLost = 32
)

func isOthers(m *remoting.Message) bool { return string(m.Body) == otherBody }

func (w *world) startOtherProducer(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)

	var senders sync.WaitGroup
	for topic := range topics() {
		if slices.Contains(quietTopics, topic) {
			continue
		}

		senders.Go(func() {
			for pause.For(ctx, otherInterval) {
				w.sendAsOther(ctx, topic, nil)
			}
		})
	}

	w.atClose(func() {
		cancel()
		senders.Wait()
	})
}

// sendAsOther sends a message to any queue. It ignores errors, which faults cause.
func (w *world) sendAsOther(ctx context.Context, topic string, properties remoting.Properties) {
	if w.refilling.Load() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	route, err := w.mq.RefreshRoute(ctx, topic)
	if err != nil || len(route.Queues) == 0 {
		return
	}

	broker := route.Queues[rand.IntN(len(route.Queues))].Broker
	_, _ = w.mq.Sender().Send(ctx, broker, &remoting.SendRequest{
		Topic:      topic,
		QueueID:    rand.IntN(queueCount),
		Properties: properties,
		Body:       []byte(otherBody),
	})
}
