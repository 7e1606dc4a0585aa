package rocketmq

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// Publish stores one or more messages without a transaction. All must have the
// same topic and queue; see messages.Broker.
func (s *Sender) Publish(ctx context.Context, list []txn.Message) (txn.SendStatus, error) {
	sent := time.Now()
	result, err := s.publish(ctx, list)
	if err = s.recordResult(&list[0], sent, result.Status, err); err != nil {
		return "", err
	}

	return txn.SendStatus(result.Status.String()), nil
}

func (s *Sender) publish(ctx context.Context, list []txn.Message) (remoting.SendResult, error) {
	broker := list[0].Queue.Broker
	if len(list) == 1 {
		return s.remote.Sender().Send(ctx, broker, publishRequest(&list[0]))
	}
	return s.remote.Sender().SendBatch(ctx, broker, s.batchRequest(Pointers(list), false))
}

// PublishOneWay hands the messages to the connection. It does not learn whether
// the broker stores them; see messages.Broker.
func (s *Sender) PublishOneWay(list []txn.Message) error {
	broker := list[0].Queue.Broker
	if len(list) == 1 {
		return oneWayError(&list[0], s.remote.Sender().SendOneWay(broker, publishRequest(&list[0])))
	}
	return oneWayError(&list[0], s.remote.Sender().SendBatchOneWay(broker, s.batchRequest(Pointers(list), false)))
}

// Size returns how much of the broker's size limit a message uses, in bytes;
// see messages.Broker. Messages of transactions also have the properties of
// commitProperties. The message group and the broker's stamp do not count, because
// messages go without them when there is no room.
func (s *Sender) Size(m *txn.Message) int {
	var room [usualPropertyCount]remoting.Property
	b := remoting.BatchMessage{
		UniqKey:    m.UniqKey,
		Properties: withoutGroup(appendProperties(room[:0], m)),
		Body:       m.Body,
	}
	if m.TxID != "" {
		b.Properties = append(b.Properties, commitProperties(s.remote.Group(), m)...)
	}

	return b.Size()
}

func publishRequest(m *txn.Message) *remoting.SendRequest {
	request := sendRequest(m)
	request.Properties = append(request.Properties, delayProperties(m)...)
	return request
}

// delayProperties tell the broker when to make the message visible in its queue.
func delayProperties(m *txn.Message) remoting.Properties {
	switch {
	case m.DelayLevel > 0:
		return remoting.Properties{{Name: remoting.PropDelay, Value: strconv.Itoa(m.DelayLevel)}}
	case !m.DeliverAt.IsZero():
		return remoting.Properties{
			{Name: remoting.PropDeliverAt, Value: strconv.FormatInt(ceilMillis(m.DeliverAt), 10)},
		}
	default:
		return nil
	}
}

// ceilMillis rounds up to milliseconds, because a message must not be visible
// before its time.
func ceilMillis(at time.Time) int64 {
	ms := at.UnixMilli()
	if at.After(time.UnixMilli(ms)) {
		ms++
	}
	return ms
}

// PlainSize returns the size of a message without its message group, and without
// the properties that only a Sender adds.
func PlainSize(m *txn.Message) int {
	b := remoting.BatchMessage{UniqKey: m.UniqKey, Properties: withoutGroup(Properties(m)), Body: m.Body}
	return b.Size()
}

// Pointers returns a pointer to each message of the list.
func Pointers(list []txn.Message) []*txn.Message {
	pointers := make([]*txn.Message, len(list))
	for i := range list {
		pointers[i] = &list[i]
	}
	return pointers
}

// batchRequest returns a batch of the messages. If they are committed, they get
// the properties of commitProperties.
func (s *Sender) batchRequest(list []*txn.Message, committed bool) *remoting.BatchRequest {
	b := s.encodeBatch(list, committed, s.stampProperties(list[0].Queue.Broker))
	if b.Size() > txn.MaxMessageSize { // the batch may fit without stamps and message groups
		return s.encodeBatch(list, committed, nil)
	}
	return b
}

// usualSize estimates the bytes of a message in a batch, without its user's keys and
// properties. An estimate that is too low costs a copy of the whole batch.
func usualSize(m *txn.Message) int {
	const namesAndStamp = 304
	return namesAndStamp + len(m.Body) + 2*len(m.TxID) + 2*len(m.ShardKey) +
		len(m.Kind) + len(m.Tag) + len(m.Parent) + len(m.Traceparent)
}

// encodeBatch is batchRequest with a given stamp. Without one, the messages get no
// message groups either.
func (s *Sender) encodeBatch(list []*txn.Message, committed bool, stamp remoting.Properties) *remoting.BatchRequest {
	size := 0
	for _, m := range list {
		size += usualSize(m)
	}

	b := &remoting.BatchRequest{Topic: list[0].Topic, QueueID: list[0].Queue.ID}
	b.Grow(size)

	p := make(remoting.Properties, 0, usualPropertyCount)
	for _, m := range list {
		p = append(appendProperties(p[:0], m), stamp...)
		if stamp == nil {
			p = withoutGroup(p)
		}
		if committed {
			p = append(p, commitProperties(s.remote.Group(), m)...)
		}
		b.Add(remoting.BatchMessage{UniqKey: m.UniqKey, Properties: p, Body: m.Body})
	}

	return b
}

// withoutGroup removes the message group, in place.
func withoutGroup(p remoting.Properties) remoting.Properties {
	return slices.DeleteFunc(p, func(p remoting.Property) bool { return p.Name == remoting.PropMessageGroup })
}
