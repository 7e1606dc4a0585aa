package producer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Message is a RocketMQ message. Topic and Body are required. The caller may
// reuse it as soon as a send has returned.
type Message struct {
	Topic      string
	Tag        string
	Keys       []string // for looking the message up; keys must not contain spaces
	Properties map[string]string
	Body       []byte

	// DelayLevel is one of the broker's delay levels, starting at 1. DeliverAt
	// is the time at which the message becomes visible. Set at most one of
	// them, and neither for a transaction or a batch.
	DelayLevel int
	DeliverAt  time.Time

	// Immunity is the time until the first check-back, at most an hour. Set it if
	// the local transaction can outlast the broker's transactionTimeOut (6 s by
	// default). It is rounded up to seconds, and only SendInTransaction uses it.
	Immunity time.Duration

	// The producer sets these fields for a Listener, and ignores them when it sends.
	ID       string // RocketMQ's message id, of 32 hexadecimal digits; all copies of the message have it
	ShardKey string // the key that the selector used
	Queue    Queue
}

// Queue is one queue of a topic.
type Queue struct {
	Broker string
	ID     int
}

// String returns the form broker:id.
func (q Queue) String() string { return q.Broker + ":" + strconv.Itoa(q.ID) }

// traceparent is reserved in the service, but users of this package may set it.
const traceparent = "traceparent"

// maxImmunity is also the limit for a kind. After a crash, a committed message
// stays invisible for as long as its immunity lasts.
const maxImmunity = time.Hour

// validate returns why the messages cannot be sent together.
func (p *Producer) validate(ctx context.Context, shardKey string, ms ...*Message) error {
	if len(ms) == 0 {
		return refused("the batch has no message")
	}

	size := len(ms[0].Body)
	if len(ms) > 1 {
		size = 0
		for _, m := range ms {
			inner := m.toInternal(placeholderID, shardKey, txn.Queue{})
			size += p.mq.Size(&inner)
		}
	}

	maxBody := txn.MaxMessageSize
	if size > maxBody { // the broker may be configured to accept more
		maxBody = p.mq.MaxBody(ctx)
	}

	for i, m := range ms {
		err := m.validate(shardKey, txn.LibraryLimits(m.Topic, p.group, maxBody))
		switch {
		case err != nil:
		case m.Topic != ms[0].Topic:
			err = refused("its topic differs from that of the first message")
		case len(ms) > 1 && m.isDelayed():
			err = refused("RocketMQ cannot delay a message of a batch")
		}

		if err != nil && len(ms) > 1 {
			return fmt.Errorf("message %d of the batch: %w", i, err)
		}
		if err != nil {
			return err
		}
	}

	if size > maxBody {
		return refused("the batch has %d bytes with its properties, the broker accepts %d", size, maxBody)
	}
	return nil
}

// placeholderID is as long as a message id.
const placeholderID = "00000000000000000000000000000000"

// validate returns why the message cannot be sent.
func (m *Message) validate(shardKey string, limits txn.Limits) error {
	inner := m.toInternal("", shardKey, txn.Queue{})
	switch v := inner.Check(limits); {
	case v.TooLarge():
		return refused("the body has %d bytes, the broker accepts %d", v.Size, v.MaxSize)
	case len(v.Errors) > 0:
		return refused("%s: %s", v.Errors[0].Pointer[1:], v.Errors[0].Message)
	case m.Immunity < 0 || m.Immunity > maxImmunity:
		return refused("the immunity must be from 0 to %s", maxImmunity)
	case m.DelayLevel < 0:
		return refused("the delay level is negative")
	case m.DelayLevel > 0 && !m.DeliverAt.IsZero():
		return refused("the message has both a delay level and a time of delivery")
	}
	return nil
}

func (m *Message) isDelayed() bool { return m.DelayLevel > 0 || !m.DeliverAt.IsZero() }

// clone returns a copy that shares no memory with the caller's message.
func (m *Message) clone() *Message {
	copied := *m
	copied.Keys = slices.Clone(m.Keys)
	copied.Properties = maps.Clone(m.Properties)
	copied.Body = slices.Clone(m.Body)
	return &copied
}

// toInternal converts the message to the type of the internal packages.
func (m *Message) toInternal(id, shardKey string, q txn.Queue) txn.Message {
	properties := m.Properties
	trace, traced := properties[traceparent]
	if traced {
		properties = maps.Clone(properties)
		delete(properties, traceparent)
	}

	return txn.Message{
		UniqKey:     id,
		Topic:       m.Topic,
		Tag:         m.Tag,
		Keys:        m.Keys,
		ShardKey:    shardKey,
		Properties:  properties,
		Body:        m.Body,
		Queue:       q,
		Traceparent: txn.CarriedTrace(trace),
		DelayLevel:  m.DelayLevel,
		DeliverAt:   m.DeliverAt,
	}
}

// toPublicMessage converts the message of a check-back for a Listener.
func toPublicMessage(m *txn.Message) *Message {
	copied := (&Message{
		Topic:      m.Topic,
		Tag:        m.Tag,
		Keys:       m.Keys,
		Properties: m.Properties,
		Body:       m.Body,
		ID:         m.UniqKey,
		ShardKey:   m.ShardKey,
		Queue:      Queue(m.Queue),
	}).clone()

	if m.Traceparent != "" {
		copied.Properties[traceparent] = m.Traceparent
	}
	return copied
}

func refused(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRefused, fmt.Sprintf(format, args...))
}
