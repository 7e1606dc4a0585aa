//go:build full || long

package verify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// twoBrokers is a topic on two brokers, and a client that sends to it.
type twoBrokers struct {
	t     *testing.T
	stack *devstack.Stack
	mq    *remoting.Client
	topic string
	sent  int
}

const testQueues = 3

func newTwoBrokers(t *testing.T, stack *devstack.Stack, topic string) *twoBrokers {
	t.Helper()

	b := &twoBrokers{t: t, stack: stack, topic: topic}
	var err error
	b.mq, err = remoting.New(remoting.Config{
		Nameservers:  b.stack.Nameservers(),
		Group:        "sender",
		DialTimeout:  patient.Timeout,
		ReplyTimeout: patient.Timeout,
	})
	if err != nil {
		t.Fatal(err)
	}

	if err := b.mq.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.mq.Close(context.Background()) })

	if err := b.mq.Admin().CreateTopic(t.Context(), b.topic, testQueues); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *twoBrokers) reader(retryTimeout time.Duration) *topicReader {
	b.t.Helper()
	r, err := openTopics(b.t.Context(), Broker{Nameservers: b.stack.Nameservers()}, []string{b.topic}, retryTimeout)
	if err != nil {
		b.t.Fatal(err)
	}

	b.t.Cleanup(r.close)
	return r
}

// send sends messages with ids 0, 1, 2, … to a queue.
func (b *twoBrokers) send(broker string, queue, count int) {
	b.t.Helper()
	for range count {
		err := retry(b.t.Context(), time.Minute, func(ctx context.Context) error {
			_, err := b.mq.Sender().Send(ctx, broker, &remoting.SendRequest{
				Topic:      b.topic,
				QueueID:    queue,
				Body:       []byte("x"),
				Properties: remoting.Properties{{Name: propTxID, Value: fmt.Sprint(b.sent)}},
			})
			return err
		})
		if err != nil {
			b.t.Fatal(err)
		}
		b.sent++
	}
}

// starts returns the ends of the queues after they have all messages. A broker
// answers before the message is in its queue.
func (b *twoBrokers) starts(r *topicReader) []queueStart {
	b.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; {
		list, err := r.starts(b.t.Context())
		if err != nil {
			b.t.Fatal(err)
		}

		total := 0
		for _, s := range list {
			total += int(s.Offset)
		}

		if total == b.sent {
			return list
		}
		if time.Now().After(deadline) {
			b.t.Fatalf("got starts %v, want %d messages before them", list, b.sent)
		}
	}
}

// collected has the messages that a reader has passed on.
type collected struct {
	ids     []string
	offsets map[string]int64 // the last one in each queue
	problem string
}

func newCollected() *collected { return &collected{offsets: make(map[string]int64)} }

func (c *collected) take(m *Message) {
	c.ids = append(c.ids, m.ID)
	if last, ok := c.offsets[m.Queue]; ok && m.Offset <= last {
		c.problem = fmt.Sprintf("offset %d of %s comes after %d", m.Offset, m.Queue, last)
	}
	c.offsets[m.Queue] = m.Offset
}

// want checks that each message with an id from first to last-1 came exactly once.
func (c *collected) want(t *testing.T, first, last int) {
	t.Helper()

	var want []string
	for i := first; i < last; i++ {
		want = append(want, fmt.Sprint(i))
	}
	got := slices.Clone(c.ids)
	slices.Sort(got)
	slices.Sort(want)

	if !slices.Equal(got, want) || c.problem != "" {
		t.Errorf("got %d messages, want %d to %d once each; %s", len(got), first, last-1, c.problem)
	}
}

// readAll reads until this number of messages has come. It reads repeatedly,
// because a client waits up to 3 s before it connects again to a broker that
// has just started.
func (c *collected) readAll(t *testing.T, r *topicReader, count int) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); len(c.ids) < count; {
		err := r.read(t.Context(), c.take)
		if time.Now().After(deadline) {
			t.Fatalf("got %d messages, want %d: %v", len(c.ids), count, err)
		}
	}
}

// A torn copy does not count as a message, and does not stop the reader.
func testTornCopy(t *testing.T, b *twoBrokers) {
	err := retry(t.Context(), time.Minute, func(ctx context.Context) error {
		_, err := b.mq.Sender().Send(ctx, "broker-a", &remoting.SendRequest{
			Topic: b.topic,
			Body:  []byte("x"),
			Properties: remoting.Properties{
				{Name: propTxID, Value: "torn"},
				{Name: "sector", Value: strings.Repeat("\x00", 512)}, // as a power cut leaves it
			},
		})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	b.send("broker-a", 0, 1)

	got := newCollected()
	got.readAll(t, b.reader(time.Minute), 1)
	got.want(t, 0, 1)
}

func TestTwoBrokers(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{Brokers: 2})
	t.Run("topics are read to their ends", func(t *testing.T) { testReadToTheEnds(t, newTwoBrokers(t, stack, "one")) })
	t.Run("a torn copy is skipped", func(t *testing.T) { testTornCopy(t, newTwoBrokers(t, stack, "torn")) })
	t.Run("a broker is away", func(t *testing.T) { testBrokerAway(t, newTwoBrokers(t, stack, "two")) })
}

// testReadToTheEnds continues to read from the recorded ends, on both brokers,
// while messages arrive. It also reads a queue that can no longer be written,
// and a new one.
func testReadToTheEnds(t *testing.T, b *twoBrokers) {
	t.Helper()

	for queue := range testQueues {
		b.send("broker-a", queue, 3)
		b.send("broker-b", queue, 40)
	}
	before := b.sent

	r := b.reader(patient.Timeout)
	starts := b.starts(r)
	if len(starts) != 2*testQueues || starts[0].Offset != 3 || starts[len(starts)-1].Offset != 40 {
		t.Fatalf("got starts %v", starts)
	}
	r.seek(starts)

	var sending sync.WaitGroup
	sending.Go(func() {
		for queue := range testQueues {
			b.send("broker-b", queue, 70)
			b.send("broker-a", queue, 70)
		}
	})
	got := newCollected()
	for range 5 {
		if err := r.read(t.Context(), got.take); err != nil {
			t.Fatal(err)
		}
	}
	sending.Wait()

	change := func(q remoting.QueueData) {
		if err := topictest.Change(t.Context(), b.mq, b.topic, q); err != nil {
			t.Fatal(err)
		}
	}
	change(remoting.QueueData{Broker: "broker-b", Read: testQueues, Write: testQueues, Perm: remoting.PermRead})
	change(remoting.QueueData{Broker: "broker-a", Read: 5, Write: 5, Perm: remoting.PermRead | remoting.PermWrite})
	b.send("broker-a", 4, 10)

	got.readAll(t, r, b.sent-before)
	got.want(t, before, b.sent)
}

// testBrokerAway: if a broker is away, the error names its queues, and the
// others are read. Reading continues when the broker is back.
func testBrokerAway(t *testing.T, b *twoBrokers) {
	t.Helper()

	r := b.reader(3 * time.Second) // the test waits until the reader gives up
	r.seek(b.starts(r))
	got := newCollected()

	b.send("broker-a", 0, 50)
	b.send("broker-b", 1, 50)
	got.readAll(t, r, 100)

	b.send("broker-b", 1, 20)
	b.stack.Broker(1).Kill()
	b.send("broker-a", 0, 20)

	for deadline := time.Now().Add(time.Minute); len(got.ids) < 120; {
		err := r.read(t.Context(), got.take)
		for queue := range testQueues {
			want := fmt.Sprintf("queue broker-b:%d of topic %s cannot be read", queue, b.topic)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q in it", err, want)
			}
		}
		if err == nil || strings.Contains(err.Error(), "broker-a") {
			t.Errorf("got %v, want nothing of broker-a", err)
		}
		if time.Now().After(deadline) {
			t.Fatalf("got %d messages, want the 120 that are there", len(got.ids))
		}
	}

	if err := b.stack.Broker(1).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	got.readAll(t, r, 140)
	got.want(t, 0, b.sent)
}
