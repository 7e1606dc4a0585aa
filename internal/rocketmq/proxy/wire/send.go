package wire

import (
	"context"
	"time"
)

// Message is one message to a queue.
type Message struct {
	Topic      string
	Type       MessageType // must be one that the topic accepts
	UniqKey    string
	Group      string // message group, whose hash picks the queue; see GroupFor
	Tag        string
	Keys       []string
	Properties map[string]string
	Body       []byte
	BornAt     time.Time
	BornHost   string    // empty: the proxy sets the client's address
	DeliverAt  time.Time // zero: at once
}

// Receipt is the answer for a stored message.
type Receipt struct {
	// Offset is the message's place in its queue. A half message has a place in the
	// broker's one queue of half messages.
	Offset        int64
	TransactionID string // of a half message, for [Client.End]
}

// Send stores one message. A [StatusError] has the proxy's answer, and
// [ErrNotSent] means that nothing was sent. After any other error, the message
// may be stored now or later.
func (c *Client) Send(ctx context.Context, m *Message) (r Receipt, err error) {
	answer, err := c.call(ctx, methodSend, record{}.part(1, m.record(c.namespace)))
	if err != nil {
		return r, err
	}

	// With a single message, the answer's overall status is the message's.
	if err := readAnswerStatus(answer); err != nil {
		return r, err
	}

	err = readFields(answer, func(field uint64, bytes []byte, _ int64) error {
		if field != 2 {
			return nil
		}
		return readFields(bytes, r.readEntry)
	})

	return r, err
}

// readEntry reads a field of a SendResultEntry.
func (r *Receipt) readEntry(field uint64, bytes []byte, number int64) error {
	switch field {
	case 3:
		r.TransactionID = string(bytes)
	case 4:
		r.Offset = number
	}
	return nil
}

// record encodes the message as protocol buffers.
func (m *Message) record(namespace string) record {
	system := record{}.text(1, m.Tag)
	for _, key := range m.Keys {
		system = system.text(2, key)
	}

	system = system.text(3, m.UniqKey).number(6, int64(m.Type)).part(7, timestamp(m.BornAt)).text(8, m.BornHost)
	if !m.DeliverAt.IsZero() {
		system = system.part(11, timestamp(m.DeliverAt))
	}
	system = system.text(17, m.Group)

	message := record{}.part(1, resource(namespace, m.Topic))
	for name, value := range m.Properties {
		message = message.part(2, record{}.text(1, name).text(2, value))
	}

	return message.part(3, system).part(4, m.Body)
}

func timestamp(t time.Time) record {
	return record{}.number(1, t.Unix()).number(2, int64(t.Nanosecond()))
}
