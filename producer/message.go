package producer

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Message is a RocketMQ message. Topic and Body are required. The caller may reuse it as soon as a send has returned.
type Message struct {
	Topic      string
	Tag        string
	Keys       []string // for looking the message up; keys must not contain spaces
	Properties map[string]string
	Body       []byte

	// DelayLevel is one of the broker's delay levels, starting at 1. DeliverAt is the time at which the message becomes visible.
	// Set at most one of them, and neither for a transaction or a batch.
	DelayLevel int
	DeliverAt  time.Time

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

// check returns why the message cannot be sent.
func (m *Message) check() error {
	switch {
	case m.Topic == "":
		return refused("the message has no topic")
	case len(m.Body) == 0:
		return refused("the message has no body: RocketMQ takes none without")
	case m.DelayLevel < 0:
		return refused("the delay level is negative")
	case m.DelayLevel > 0 && !m.DeliverAt.IsZero():
		return refused("the message has both a delay level and a time of delivery")
	}
	for name := range m.Properties {
		if txn.IsReserved(name) && name != traceparent {
			return refused("the property %s belongs to RocketMQ or txsvc", name)
		}
	}
	return nil
}

func (m *Message) isDelayed() bool { return m.DelayLevel > 0 || !m.DeliverAt.IsZero() }

// clone returns a copy that shares no memory with the caller's message.
func (m *Message) clone() *Message {
	own := *m
	own.Keys, own.Properties, own.Body = slices.Clone(m.Keys), maps.Clone(m.Properties), slices.Clone(m.Body)
	return &own
}

// inner returns the message as the packages of the service know it.
func (m *Message) inner(id, shardKey string, q txn.Queue) txn.Message {
	return txn.Message{
		UniqKey: id, Topic: m.Topic, Tag: m.Tag, Keys: m.Keys, ShardKey: shardKey, Properties: m.Properties, Body: m.Body, Queue: q,
		DelayLevel: m.DelayLevel, DeliverAt: m.DeliverAt,
	}
}

// outer returns the message of a check-back as a Listener knows it.
func outer(m *txn.Message) *Message {
	own := (&Message{
		Topic: m.Topic, Tag: m.Tag, Keys: m.Keys, Properties: m.Properties, Body: m.Body, ID: m.UniqKey, ShardKey: m.ShardKey, Queue: Queue(m.Queue),
	}).clone()
	if m.Traceparent != "" {
		own.Properties[traceparent] = m.Traceparent
	}
	return own
}

func refused(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRefused, fmt.Sprintf(format, args...))
}
