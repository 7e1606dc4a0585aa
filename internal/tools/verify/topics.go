package verify

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
)

// Message is a message as a consumer sees it.
type Message struct {
	Topic      string
	Queue      string // "broker:id"
	Offset     int64
	StoredAt   int64  // by the broker's clock, in Unix milliseconds
	ID         string // TX_ID
	Kind       string // TX_KIND
	ShardKey   string // SHARDING_KEY
	Tag        string
	Keys       string // separated by spaces, as in RocketMQ
	MessageID  string // UNIQ_KEY
	Property   string // value of the property "verify", which only some requests set
	Body       []byte
	Unreadable bool // this program cannot decompress the body
}

// The properties that the service adds to its messages.
const (
	propTxID   = "TX_ID"
	propTxKind = "TX_KIND"
)

func messageOf(broker string, m *remoting.Message) *Message {
	p := m.Properties
	return &Message{
		Topic:      m.Topic,
		Queue:      queueName(broker, int(m.QueueID)),
		Offset:     m.QueueOffset,
		StoredAt:   m.StoredAt,
		ID:         p.Get(propTxID),
		Kind:       p.Get(propTxKind),
		ShardKey:   p.Get(remoting.PropShardingKey),
		Tag:        p.Get(remoting.PropTags),
		Keys:       p.Get(remoting.PropKeys),
		MessageID:  m.UniqKey(),
		Property:   p.Get(propertyName),
		Body:       m.Body,
		Unreadable: m.Compressed,
	}
}

// transactionID returns the id of the message's transaction: TX_ID or, if that
// is missing, the first key.
func (m *Message) transactionID() string {
	if m.ID != "" {
		return m.ID
	}
	first, _, _ := strings.Cut(m.Keys, " ")
	return first
}

// readGroup is the consumer group for brokers with access control. It commits
// no offsets.
const readGroup = "txsvc-verify"

// topicReader reads all queues of the topics, beginning where they ended when
// the run began.
type topicReader struct {
	remote *remoting.Client
	topics []string
	// retryTimeout is how long one request is retried.
	retryTimeout time.Duration
	queues       map[queueKey]*queueProgress
}

type queueKey struct {
	topic, broker string
	queue         int
}

func (k queueKey) String() string {
	return fmt.Sprintf("%s of topic %s", queueName(k.broker, k.queue), k.topic)
}

// queueProgress is the progress in one queue.
type queueProgress struct {
	next    int64
	deleted int64 // messages that the broker had already deleted
	readErr error
}

// Broker has the addresses and keys of RocketMQ.
type Broker struct {
	Nameservers []string
	AccessKey   string
	SecretKey   string
	TLS         func() (*tls.Config, error) // returns the settings for a new connection; nil: no TLS
}

func openTopics(ctx context.Context, b Broker, topics []string, retryTimeout time.Duration) (*topicReader, error) {
	remote, err := remoting.New(remoting.Config{
		Nameservers: b.Nameservers,
		Group:       readGroup,
		AccessKey:   b.AccessKey,
		SecretKey:   b.SecretKey,
		TLS:         b.TLS,
		Logger:      slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}

	if err := remote.Start(ctx); err != nil {
		return nil, err
	}

	return &topicReader{
		remote:       remote,
		topics:       topics,
		retryTimeout: retryTimeout,
		queues:       make(map[queueKey]*queueProgress),
	}, nil
}

// followTopics opens a reader that begins at the current ends of the queues.
func followTopics(ctx context.Context, b Broker, topics []string, retryTimeout time.Duration) (*topicReader, error) {
	t, err := openTopics(ctx, b, topics, retryTimeout)
	if err != nil {
		return nil, err
	}

	starts, err := t.starts(ctx)
	if err != nil {
		t.close()
		return nil, err
	}

	t.seek(starts)
	return t, nil
}

func (t *topicReader) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = t.remote.Close(ctx)
}

// list returns all queues of the topics that can be read, including those that
// can no longer be written.
func (t *topicReader) list(ctx context.Context) ([]queueKey, error) {
	var keys []queueKey
	for _, topic := range t.topics {
		route, err := t.remote.RefreshRoute(ctx, topic)
		if err != nil {
			return nil, fmt.Errorf("asking where topic %s is: %w", topic, err)
		}

		for _, q := range route.Queues {
			if q.Perm&remoting.PermRead == 0 {
				continue
			}
			for id := range q.Read {
				keys = append(keys, queueKey{topic, q.Broker, id})
			}
		}
	}

	slices.SortFunc(keys, func(a, b queueKey) int {
		return cmp.Or(cmp.Compare(a.topic, b.topic), cmp.Compare(a.broker, b.broker), cmp.Compare(a.queue, b.queue))
	})

	return keys, nil
}

// maxConcurrentStarts is the number of queues whose ends are asked for at once.
// One by one, a few hundred queues in another zone would exceed startTimeout.
const maxConcurrentStarts = 32

// starts returns the current end offsets of all queues, from which the check
// later starts to read.
func (t *topicReader) starts(ctx context.Context) (list []queueStart, err error) {
	err = retry(ctx, startTimeout, func(ctx context.Context) error {
		keys, err := t.list(ctx)
		if err != nil {
			return err
		}

		var asking errgroup.Group
		asking.SetLimit(maxConcurrentStarts)

		list = make([]queueStart, len(keys))
		for i, k := range keys {
			asking.Go(func() error {
				offset, err := t.remote.Reader().MaxOffset(ctx, k.broker, k.topic, k.queue)
				if err != nil {
					return fmt.Errorf("asking where queue %s ends: %w", k, err)
				}

				list[i] = queueStart{k.topic, k.broker, k.queue, offset}
				return nil
			})
		}

		return asking.Wait()
	})
	return list, err
}

// seek sets the offsets at which reading begins.
func (t *topicReader) seek(starts []queueStart) {
	for _, s := range starts {
		t.queues[queueKey{s.Topic, s.Broker, s.Queue}] = &queueProgress{next: s.Offset}
	}
}

// read calls handle for all whole messages up to the current ends of the queues, in
// the order of each queue, and never for two at once. The next call continues
// there. If a queue cannot be read until ctx ends, the error names it, and read
// still reads the others.
func (t *topicReader) read(ctx context.Context, handle func(*Message)) error {
	var keys []queueKey
	err := retry(ctx, t.retryTimeout, func(ctx context.Context) (err error) {
		keys, err = t.list(ctx)
		return err
	})
	if err != nil {
		return err
	}

	for _, k := range keys {
		if t.queues[k] == nil {
			t.queues[k] = &queueProgress{} // the queue was added during the run
		}
	}

	var mu sync.Mutex
	// This also reads queues that are no longer listed. After ctx has ended,
	// each queue has to get its error.
	inParallel(context.WithoutCancel(ctx), slices.Collect(maps.Keys(t.queues)), func(k queueKey) {
		q := t.queues[k]
		q.readErr = t.readQueue(ctx, k, q, func(m *Message) {
			mu.Lock()
			defer mu.Unlock()
			handle(m)
		})
	})

	return t.problems()
}

func (t *topicReader) readQueue(ctx context.Context, k queueKey, q *queueProgress, handle func(*Message)) error {
	var end int64
	err := retry(ctx, t.retryTimeout, func(ctx context.Context) (err error) {
		end, err = t.remote.Reader().MaxOffset(ctx, k.broker, k.topic, k.queue)
		return err
	})
	if err != nil {
		return fmt.Errorf("queue %s cannot be read: %w", k, err)
	}

	if end < q.next {
		return fmt.Errorf("queue %s ended at %d, and ends at %d now: its broker has lost messages", k, q.next, end)
	}

	for q.next < end {
		if err := t.pull(ctx, k, q, handle); err != nil {
			return fmt.Errorf("queue %s was read up to %d of %d: %w", k, q.next, end, err)
		}
	}
	return nil
}

// pullBatchSize is the largest number of messages that a broker returns at once
// (maxTransferCountOnMessageInMemory).
const pullBatchSize = 32

var errStuck = errors.New("the broker returns no messages")

func (t *topicReader) pull(ctx context.Context, k queueKey, q *queueProgress, handle func(*Message)) error {
	return retry(ctx, t.retryTimeout, func(ctx context.Context) error {
		result, err := t.remote.Reader().Pull(ctx, k.broker, readGroup, k.topic, k.queue, q.next, pullBatchSize, 0)
		if err != nil {
			return err
		}

		if result.MinOffset > q.next {
			q.deleted += result.MinOffset - q.next
		}

		for i := range result.Messages {
			// A torn copy lacks properties, so consumers that filter by tag may not get it.
			if m := &result.Messages[i]; m.QueueOffset >= q.next && !m.Torn {
				handle(messageOf(k.broker, m))
				q.next = m.QueueOffset + 1
			}
		}

		if result.NextOffset <= q.next && len(result.Messages) == 0 {
			return errStuck
		}
		q.next = max(q.next, result.NextOffset)
		return nil
	})
}

// problems returns the reasons why some queues could not be read.
func (t *topicReader) problems() error {
	var list []error
	for k, q := range t.queues {
		if q.readErr != nil {
			list = append(list, q.readErr)
		}
		if q.deleted > 0 {
			list = append(list, fmt.Errorf(
				"queue %s: %d messages of the run were deleted by the broker's retention before they were read",
				k, q.deleted))
		}
	}

	slices.SortFunc(list, func(a, b error) int { return cmp.Compare(a.Error(), b.Error()) })
	return errors.Join(list...)
}
