package remoting

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"
)

// MaxBatch is the largest number of messages that a broker can store as one
// batch. The broker counts them in a signed 16-bit number
// (CommitLog.asyncPutMessages). It accepts larger batches, but they corrupt the
// queue's offsets.
const MaxBatch = 1<<15 - 1

// batchMessageOverhead is the size of a message in a batch without its body and
// its properties: size 4, magic 4, checksum 4, flag 4, body length 4,
// properties length 2.
const batchMessageOverhead = 22

// BatchMessage is one message of a batch. It cannot be delayed or be a half
// message, because brokers store all messages of a batch at once and without
// changes.
type BatchMessage struct {
	UniqKey    string     // message id, see the function UniqKey; required
	Properties Properties // the user's, and KEYS, TAGS, …; the client adds others
	Body       []byte
	Flag       int32 // for applications; RocketMQ does not use it
}

// BatchRequest has messages for one queue, in the order in which the broker
// stores them.
type BatchRequest struct {
	Topic       string
	QueueID     int
	Messages    []BatchMessage
	BornAt      time.Time // zero: now
	WriteBefore time.Time // the request is never written after this time; zero: no limit
}

// SendBatch stores the messages on a broker, in their order: all of them or
// none (SEND_BATCH_MESSAGE). Errors are like those of Send. The result
// describes the first message. The broker applies its size limit for a message
// (maxMessageSize) to the sum of their Size.
func (s Sender) SendBatch(ctx context.Context, broker string, b *BatchRequest) (SendResult, error) {
	req, err := s.batchRequest(broker, b)
	if err != nil {
		return SendResult{}, err
	}
	return s.send(ctx, broker, b.Topic, b.Messages[0].UniqKey, req, b.WriteBefore)
}

// SendBatchOneWay is SendOneWay for a batch.
func (s Sender) SendBatchOneWay(broker string, b *BatchRequest) error {
	req, err := s.batchRequest(broker, b)
	if err != nil {
		return err
	}
	return s.sendOneWay(broker, req, b.WriteBefore)
}

func (s Sender) batchRequest(broker string, b *BatchRequest) (*request, error) {
	const op = "send batch"
	if err := b.check(); err != nil {
		return nil, notSent(op, broker, err)
	}

	h := &sendHeader{
		group:  s.client.cfg.Group,
		broker: broker,
		topic:  b.Topic,
		queue:  b.QueueID,
		batch:  true,
		born:   bornAt(b.BornAt),
		// Properties of the batch itself: the broker answers after it has
		// flushed as configured.
		properties: Properties{{"WAIT", "true"}},
	}

	return &request{op: op, code: codeSendBatch, header: h, body: b.encode()}, nil
}

// check refuses batches that the protocol cannot express, and batches that a
// broker would accept and corrupt.
func (b *BatchRequest) check() error {
	if len(b.Messages) == 0 || len(b.Messages) > MaxBatch {
		return fmt.Errorf("%w: batch of %d messages", ErrInvalid, len(b.Messages))
	}

	for i := range b.Messages {
		m := &b.Messages[i]
		single := SendRequest{Topic: b.Topic, QueueID: b.QueueID, Body: m.Body, Properties: m.Properties}
		if err := single.check(""); err != nil {
			return fmt.Errorf("message %d of the batch: %w", i, err)
		}

		if m.UniqKey == "" || hasSeparator(m.UniqKey) {
			return fmt.Errorf("%w: message %d of the batch has no id", ErrInvalid, i)
		}
		if size := m.propertiesSize(); size > maxProperties {
			return fmt.Errorf("message %d of the batch: %w: properties of %d bytes", i, ErrInvalid, size)
		}
	}

	return nil
}

// Size returns how many bytes the message takes in a batch.
func (m *BatchMessage) Size() int { return batchMessageOverhead + len(m.Body) + m.propertiesSize() }

// propertiesSize includes the message id, which is sent as a property.
func (m *BatchMessage) propertiesSize() int {
	size := len(PropUniqKey) + len(m.UniqKey) + 2
	for _, p := range m.Properties {
		size += len(p.Name) + len(p.Value) + 2
	}
	return size
}

// encode writes the messages in the format of MessageDecoder.encodeMessages.
// The broker fills in the magic number and the checksum. It keeps the order of
// the properties, so the id comes first: an inbox then recognizes a torn copy.
func (b *BatchRequest) encode() []byte {
	size := 0
	for i := range b.Messages {
		size += b.Messages[i].Size()
	}

	w := fieldWriter{buf: make([]byte, 0, size)}
	for i := range b.Messages {
		m := &b.Messages[i]
		w.buf = binary.BigEndian.AppendUint32(w.buf, uint32(m.Size()))
		w.buf = append(w.buf, 0, 0, 0, 0, 0, 0, 0, 0)
		w.buf = binary.BigEndian.AppendUint32(w.buf, uint32(m.Flag))
		w.buf = binary.BigEndian.AppendUint32(w.buf, uint32(len(m.Body)))
		w.buf = append(w.buf, m.Body...)
		w.buf = binary.BigEndian.AppendUint16(w.buf, uint16(m.propertiesSize()))
		w.buf = Properties{{PropUniqKey, m.UniqKey}}.appendTo(w.buf)
		w.buf = m.Properties.appendTo(w.buf)
	}

	return w.buf
}
