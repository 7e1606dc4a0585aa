package remoting

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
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
// stores them; see Add.
type BatchRequest struct {
	Topic       string
	QueueID     int
	BornAt      time.Time // zero: now
	WriteBefore time.Time // the request is never written after this time; zero: no limit

	encoded  []byte
	count    int
	firstKey string // the UniqKey of the first message
	err      error  // of the first invalid message
}

// Grow makes room for messages whose sizes add up to size.
func (b *BatchRequest) Grow(size int) { b.encoded = slices.Grow(b.encoded, size) }

// Add copies a message to the end of the batch, whose Topic and QueueID must be
// set. If the message is invalid, the batch cannot be sent.
func (b *BatchRequest) Add(m BatchMessage) {
	if b.count == 0 {
		b.firstKey = m.UniqKey
	}
	if err := b.checkMessage(&m); err != nil && b.err == nil {
		b.err = fmt.Errorf("message %d of the batch: %w", b.count, err)
	}

	b.encoded = m.appendTo(b.encoded)
	b.count++
}

// Size returns the sum of the messages' sizes.
func (b *BatchRequest) Size() int { return len(b.encoded) }

// SendBatch stores the messages on a broker, in their order: all of them or
// none (SEND_BATCH_MESSAGE). Errors are like those of Send. The result
// describes the first message. The broker applies its size limit for a message
// (maxMessageSize) to the Size of the batch.
func (s Sender) SendBatch(ctx context.Context, broker string, b *BatchRequest) (SendResult, error) {
	req, err := s.batchRequest(broker, b)
	if err != nil {
		return SendResult{}, err
	}
	return s.send(ctx, broker, b.Topic, b.firstKey, req, b.WriteBefore)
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

	return &request{op: op, code: codeSendBatch, header: h, body: b.encoded}, nil
}

// check refuses batches that the protocol cannot express, and batches that a
// broker would accept and corrupt.
func (b *BatchRequest) check() error {
	if b.count == 0 || b.count > MaxBatch {
		return fmt.Errorf("%w: batch of %d messages", ErrInvalid, b.count)
	}
	return b.err
}

func (b *BatchRequest) checkMessage(m *BatchMessage) error {
	single := SendRequest{Topic: b.Topic, QueueID: b.QueueID, Body: m.Body, Properties: m.Properties}
	if err := single.check(""); err != nil {
		return err
	}

	if m.UniqKey == "" || hasSeparator(m.UniqKey) {
		return fmt.Errorf("%w: no id", ErrInvalid)
	}
	if size := m.propertiesSize(); size > maxProperties {
		return fmt.Errorf("%w: properties of %d bytes", ErrInvalid, size)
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

// appendTo appends the message in the format of MessageDecoder.encodeMessages.
// The broker fills in the magic number and the checksum. It keeps the order of
// the properties, so the id comes first: an inbox then recognizes a torn copy.
func (m *BatchMessage) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(m.Size()))
	b = append(b, 0, 0, 0, 0, 0, 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, uint32(m.Flag))
	b = binary.BigEndian.AppendUint32(b, uint32(len(m.Body)))
	b = append(b, m.Body...)
	b = binary.BigEndian.AppendUint16(b, uint16(m.propertiesSize()))
	b = Properties{{PropUniqKey, m.UniqKey}}.appendTo(b)

	return m.Properties.appendTo(b)
}
