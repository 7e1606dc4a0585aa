package remoting

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
)

// fullMessages returns n messages, each with every field that a message can have.
func fullMessages(n int) (messages []BatchMessage) {
	for i := range n {
		messages = append(messages, BatchMessage{
			UniqKey:    UniqKey(),
			Body:       fmt.Appendf(nil, "body %d – 世\x00\xff", i),
			Flag:       int32(i),
			Properties: Properties{{PropTags, "t"}, {PropKeys, fmt.Sprint("key-", i)}, {"größe", `a "b" \ c`}},
		})
	}
	return messages
}

func batchWith(topic string, queue int, messages []BatchMessage) *BatchRequest {
	b := &BatchRequest{Topic: topic, QueueID: queue}
	for _, m := range messages {
		b.Add(m)
	}
	return b
}

func batchOf(topic string, queue, n int) *BatchRequest {
	return batchWith(topic, queue, fullMessages(n))
}

func assertBatch(t *testing.T, want []BatchMessage, got []Message) {
	t.Helper()
	for i, w := range want {
		g := got[i]
		properties := slices.Concat(Properties{{PropUniqKey, w.UniqKey}}, w.Properties)
		if !bytes.Equal(g.Body, w.Body) || g.Flag != w.Flag || !slices.Equal(g.Properties, properties) {
			t.Errorf("message %d: got %q, flag %d, %q; want %q, %d, %q",
				i, g.Body, g.Flag, g.Properties, w.Body, w.Flag, properties)
		}
	}
}

func TestBatch(t *testing.T) {
	t.Parallel()
	c := newClient(t, nil)
	topic := newTopic(t, c, 4)
	broker := anyBroker(t, c)

	before := &SendRequest{Topic: topic, QueueID: 2, Body: []byte("before")}
	if _, err := c.Sender().Send(t.Context(), broker, before); err != nil {
		t.Fatal(err)
	}

	messages := fullMessages(5)
	sent, err := c.Sender().SendBatch(t.Context(), broker, batchWith(topic, 2, messages))
	if err != nil {
		t.Fatal(err)
	}

	got := assertQueue(t, c, topic, 2, 6)[1:]
	assertBatch(t, messages, got)

	inQueue := sent.QueueID == 2 && sent.QueueOffset == 1
	inLog := sent.CommitLogOffset == got[0].CommitLogOffset && sent.OffsetMsgID == got[0].OffsetMsgID()
	if sent.Status != SendOK || !inQueue || !inLog {
		t.Errorf("got %+v, want the first of the messages at offset 1", sent)
	}
}

// One-way messages arrive and get no answer. The test waits for each, because
// the broker's threads may store them in another order.
func TestOneWaySends(t *testing.T) {
	t.Parallel()
	c := newClient(t, nil)
	topic := newTopic(t, c, 2)
	broker := anyBroker(t, c)
	reader := newClient(t, nil)
	read := c.Stats().FramesRead

	const alone = 10
	for i := range alone {
		m := &SendRequest{Topic: topic, QueueID: 1, Body: []byte("alone"), Flag: int32(i)}
		if err := c.Sender().SendOneWay(broker, m); err != nil {
			t.Fatal(err)
		}

		got := assertQueue(t, reader, topic, 1, i+1)[i]
		if string(got.Body) != "alone" || got.Flag != int32(i) || got.UniqKey() == "" {
			t.Errorf("got %+v", got)
		}
	}

	messages := fullMessages(3)
	if err := c.Sender().SendBatchOneWay(broker, batchWith(topic, 1, messages)); err != nil {
		t.Fatal(err)
	}
	assertBatch(t, messages, assertQueue(t, reader, topic, 1, alone+3)[alone:])

	// The client also reads answers to heartbeats and routes.
	if answers := c.Stats().FramesRead - read; answers > alone/2 {
		t.Errorf("%d frames came back: one-way sends were answered", answers)
	}
}

// The broker stores all messages of a batch or none.
func TestBatchIsRefusedWhole(t *testing.T) {
	t.Parallel()
	c := newClient(t, nil)
	topic := newTopic(t, c, 1)
	broker := anyBroker(t, c)

	large := batchWith(topic, 0, slices.Repeat([]BatchMessage{{UniqKey: UniqKey(), Body: make([]byte, 2<<20)}}, 3))
	if _, err := c.Sender().SendBatch(t.Context(), broker, large); !IsCode(err, CodeSystemError) {
		t.Errorf("over the broker's limit: got %v, want code %d", err, CodeSystemError)
	}

	if _, err := c.Sender().SendBatch(t.Context(), broker, batchOf(topic, 9, 2)); !IsCode(err, CodeInvalidParameter) {
		t.Errorf("unknown queue: got %v, want code %d", err, CodeInvalidParameter)
	}

	_, err := c.Sender().SendBatch(t.Context(), broker, batchOf("nowhere-"+topic, 0, 2))
	if !IsCode(err, CodeTopicNotExist) {
		t.Errorf("unknown topic: got %v, want code %d", err, CodeTopicNotExist)
	}

	assertQueue(t, c, topic, 0, 0)
}

// A batch may be as large as the broker's limit. Size returns its size correctly.
func TestLargestBatch(t *testing.T) {
	t.Parallel()
	const limit = 4 << 20
	c := newClient(t, nil)
	topic := newTopic(t, c, 1)
	broker := anyBroker(t, c)

	messages := fullMessages(2)
	messages[0].Body = nil // so that Size returns the size of the rest
	messages[0].Body = make([]byte, limit-messages[0].Size()-messages[1].Size())
	if _, err := c.Sender().SendBatch(t.Context(), broker, batchWith(topic, 0, messages)); err != nil {
		t.Fatal(err)
	}

	messages[0].Body = append(messages[0].Body, 'x')
	if _, err := c.Sender().SendBatch(t.Context(), broker, batchWith(topic, 0, messages)); err == nil {
		t.Error("one byte more: got no error")
	}

	await.Success(t, 30*time.Second, func() error {
		end, err := c.Reader().MaxOffset(t.Context(), broker, topic, 0)
		if err == nil && end != 2 {
			err = fmt.Errorf("the queue ends at %d, want 2", end)
		}
		return err
	})
}

func TestInvalidBatchIsNotSent(t *testing.T) {
	t.Parallel()
	c := newClient(t, nil)
	broker := anyBroker(t, c)

	with := func(change func(m *BatchMessage)) *BatchRequest {
		messages := fullMessages(3)
		change(&messages[1])
		return batchWith("t", 0, messages)
	}

	for name, b := range map[string]*BatchRequest{
		"no message":     batchOf("t", 0, 0),
		"too many":       batchWith("t", 0, slices.Repeat(fullMessages(1), MaxBatch+1)),
		"no topic":       batchOf("", 0, 1),
		"negative queue": batchOf("t", -1, 1),
		"no body":        with(func(m *BatchMessage) { m.Body = nil }),
		"no id":          with(func(m *BatchMessage) { m.UniqKey = "" }),
		"empty property": with(func(m *BatchMessage) { m.Properties = Properties{{"a", ""}} }),
		"separator":      with(func(m *BatchMessage) { m.Properties = Properties{{"a", "b\x02c\x01d"}} }),
		"long properties": with(func(m *BatchMessage) {
			m.Properties = Properties{{"a", string(make([]byte, maxProperties-40))}}
		}),
	} {
		_, err := c.Sender().SendBatch(t.Context(), broker, b)
		if !errors.Is(err, ErrNotSent) || !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %v, want ErrNotSent and ErrInvalid", name, err)
		}
		if err := c.Sender().SendBatchOneWay(broker, b); !errors.Is(err, ErrNotSent) || !errors.Is(err, ErrInvalid) {
			t.Errorf("%s, one-way: got %v, want ErrNotSent and ErrInvalid", name, err)
		}
	}

	if err := c.Sender().SendOneWay(broker, &SendRequest{Topic: "t"}); !errors.Is(err, ErrInvalid) {
		t.Errorf("one-way without a body: got %v, want ErrInvalid", err)
	}

	err := c.Sender().SendOneWay("broker-x", &SendRequest{Topic: "t", Body: []byte("x")})
	if !errors.Is(err, ErrNotSent) {
		t.Errorf("one-way to an unknown broker: got %v, want ErrNotSent", err)
	}
}

func TestBrokerVersion(t *testing.T) {
	t.Parallel()
	c := newClient(t, nil)
	broker := anyBroker(t, c)

	if got := c.BrokerVersion(broker); got < VersionTimer {
		t.Errorf("got version %d, want that of a RocketMQ 5: %d or more", got, VersionTimer)
	}
	if got := c.BrokerVersion("broker-x"); got != 0 {
		t.Errorf("unknown broker: got version %d, want 0", got)
	}
}
