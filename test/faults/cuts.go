package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// cut is the part of its log that a broker has lost.
type cut struct {
	broker   string
	at       time.Time
	from     int64              // the offset in the commit log
	messages []remoting.Message // all records, including half messages
}

// cuts has all cuts of a run. It is safe for concurrent use.
type cuts struct {
	mu      sync.Mutex
	list    []cut
	visible map[string]bool        // the TX_IDs of the lost messages that consumers could see
	safe    [brokerCount]time.Time // no cut takes what the broker has stored before this time
}

func (c *cuts) add(broker string, lost []remoting.Message) {
	if len(lost) == 0 {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.list = append(c.list, cut{broker, time.Now(), lost[0].CommitLogOffset, lost})
	if c.visible == nil {
		c.visible = make(map[string]bool)
	}
	for _, m := range lost {
		if strings.HasPrefix(m.Topic, "faults-") {
			c.visible[m.Properties.Get(propTxID)] = true
		}
	}
}

// has reports whether the visible message with this TX_ID was cut off.
func (c *cuts) has(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.visible[id]
}

func (c *cuts) all() []cut {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.list)
}

// protect keeps later cuts from reaching what the broker has stored until now.
func (c *cuts) protect(broker int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.safe[broker] = time.Now()
}

// protectAll protects the logs of all brokers. A round needs the offsets at
// which it began to stay valid. And after another fault, a half message may be
// all that is left of a message of the shop.
func (c *cuts) protectAll() {
	for i := range brokerCount {
		c.protect(i)
	}
}

func (c *cuts) protectedUntil(broker int) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.safe[broker]
}

// repairable returns the records that consumers could see, and that the service
// has to send again.
func repairable(lost []remoting.Message) []remoting.Message {
	known := topics()
	return slices.DeleteFunc(slices.Clone(lost), func(m remoting.Message) bool {
		_, ok := known[m.Topic]
		return !ok || isOthers(&m)
	})
}

// resentByProxy is repairable for the service behind the proxy.
func resentByProxy(lost []remoting.Message) []remoting.Message {
	return slices.DeleteFunc(slices.Clone(lost), func(m remoting.Message) bool {
		return m.Topic != proxiedTopic && m.Topic != halvesTopic
	})
}

// keepDelivered returns the messages that the service calls delivered.
func (w *world) keepDelivered(ctx context.Context, messages []remoting.Message) ([]remoting.Message, error) {
	ids := make([]string, len(messages))
	for i := range messages {
		ids[i] = messages[i].Properties.Get(propTxID)
	}

	var delivered []string
	err := retry(ctx, 10*time.Second, func() error { // the pool may have sessions that a fault has ended
		return w.db.QueryRow(ctx, `SELECT array_agg(id) FROM txsvc.current
			WHERE id = ANY ($1) AND delivery = 'delivered'`, ids).Scan(&delivered)
	})

	return slices.DeleteFunc(messages, func(m remoting.Message) bool {
		return !slices.Contains(delivered, m.Properties.Get(propTxID))
	}), err
}

// repairTimeout is how long a fault waits for a repair, from the end of the last
// fault. The check of the round reports the messages that are still missing.
const repairTimeout = 90 * time.Second // the hold for the groups takes up to a minute of it

// awaitRepaired waits until the broker's queues lack no more than maxMissing of
// the lost messages, and reports whether that happened.
func (w *world) awaitRepaired(ctx context.Context, broker string, lost []remoting.Message, maxMissing int) bool {
	type queue struct {
		topic string
		id    int32
	}

	missing := make(map[string]queue)
	next := make(map[queue]int64)
	for _, m := range lost {
		q := queue{m.Topic, m.QueueID}
		missing[m.UniqKey()] = q

		from := max(m.QueueOffset-maxOthersLost, 0)
		if offset, ok := next[q]; !ok || from < offset {
			next[q] = from
		}
	}

	return w.active.awaitRecovery(ctx, repairTimeout, func() error {
		// Each pass ends at the first queue that has nothing new, so that
		// waiting costs little.
		for _, q := range missing {
			result, err := w.mq.Reader().Pull(ctx, broker, rig.ReaderGroup, q.topic, int(q.id), next[q], rig.PullBatchSize, 0)
			if err != nil {
				_, _ = w.mq.RefreshRoute(ctx, q.topic) // the master may have another address
				return err
			}

			for i := range result.Messages {
				delete(missing, result.Messages[i].UniqKey())
				next[q] = result.Messages[i].QueueOffset + 1
			}
			if len(result.Messages) == 0 || len(missing) <= maxMissing {
				break
			}
		}

		if len(missing) > maxMissing {
			return fmt.Errorf("%d messages are missing", len(missing))
		}
		return nil
	}) == nil
}

// awaitComparison waits until a replica says that the broker is being repaired,
// and reports whether that happened.
func (w *world) awaitComparison(ctx context.Context, broker string) bool {
	n := 0
	return retry(ctx, repairTimeout, func() error {
		n++
		answer, err := w.replicas[n%replicaCount].get(ctx, "/readyz")
		if strings.Contains(answer, "repair:"+broker) {
			return nil
		}
		return errors.Join(err, errors.New("no repair runs"))
	}) == nil
}
