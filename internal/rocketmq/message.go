package rocketmq

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// The properties that consumers can rely on, in addition to RocketMQ's own.
const (
	PropTxID        = "TX_ID"
	PropTxKind      = "TX_KIND"
	propTxParent    = "TX_PARENT"
	PropTraceparent = "traceparent"
)

// propTransactionID is a property that the broker adds to committed half
// messages. Java's MessageExt.getTransactionId reads it.
const propTransactionID = "__transactionId__"

// propMaxOffset is a property that consumers' clients add to each message that
// they pull. Users cannot set it.
const propMaxOffset = "MAX_OFFSET"

// Properties returns the properties that half messages and normal ones have in
// common.
func Properties(m *txn.Message) remoting.Properties {
	return appendProperties(make(remoting.Properties, 0, usualPropertyCount+len(m.Properties)), m)
}

// usualPropertyCount is room for the properties that the service adds to most
// messages.
const usualPropertyCount = 12

func appendProperties(p remoting.Properties, m *txn.Message) remoting.Properties {
	add := func(name, value string) {
		if value != "" { // RocketMQ has no empty properties
			p = append(p, remoting.Property{Name: name, Value: value})
		}
	}

	add(remoting.PropKeys, keysOf(m))
	add(remoting.PropTags, m.Tag)
	add(remoting.PropShardingKey, m.ShardKey)
	if m.HasRoomFor(remoting.PropMessageGroup, m.ShardKey) {
		add(remoting.PropMessageGroup, m.ShardKey)
	}

	add(PropTxID, m.TxID)
	add(PropTxKind, m.Kind)
	add(propTxParent, m.Parent)
	add(PropTraceparent, m.Traceparent)

	if len(m.Properties) > 0 { // sorting allocates even for an empty map
		for _, name := range slices.Sorted(maps.Keys(m.Properties)) {
			add(name, m.Properties[name])
		}
	}

	return p
}

// keysOf returns the value of the property KEYS.
func keysOf(m *txn.Message) string {
	own := strings.Join(m.Keys, " ")
	switch {
	case m.OnlyOwnKeys || m.TxID == "":
		return own
	case own == "":
		return m.TxID
	default:
		return m.TxID + " " + own
	}
}

// halfProperties returns the properties of a half message, with its immunity.
func halfProperties(m *txn.Message) remoting.Properties {
	p := Properties(m)
	if m.Immunity > 0 {
		p = append(p, remoting.Property{Name: remoting.PropImmunity, Value: strconv.Itoa(int(m.Immunity.Seconds()))})
	}
	return p
}

// commitProperties returns the properties that the broker adds to a committed half
// message. The service adds them to normal messages, so that consumers see no
// difference. It leaves out TRAN_MSG=true, which would turn them into half
// messages.
func commitProperties(group string, m *txn.Message) remoting.Properties {
	return remoting.Properties{{Name: remoting.PropGroup, Value: group}, {Name: propTransactionID, Value: m.UniqKey}}
}

func sendRequest(m *txn.Message) *remoting.SendRequest {
	return &remoting.SendRequest{
		Topic:      m.Topic,
		QueueID:    m.Queue.ID,
		UniqKey:    m.UniqKey,
		Properties: Properties(m),
		Body:       m.Body,
	}
}

// fromStoredMessage turns a message from a broker into a txn.Message. It leaves
// Properties empty; see userProperties.
func fromStoredMessage(broker string, m *remoting.Message) txn.Message {
	p := m.Properties
	message := txn.Message{
		UniqKey:     m.UniqKey(),
		Topic:       m.Topic,
		Tag:         p.Get(remoting.PropTags),
		ShardKey:    p.Get(remoting.PropShardingKey),
		TxID:        p.Get(PropTxID),
		Kind:        p.Get(PropTxKind),
		Traceparent: p.Get(PropTraceparent),
		Body:        m.Body,
		Keys:        []string{},
		Queue:       txn.Queue{Broker: broker, ID: int(m.QueueID)},
	}

	for key := range strings.FieldsSeq(p.Get(remoting.PropKeys)) {
		if key != message.TxID {
			message.Keys = append(message.Keys, key)
		}
	}

	return message
}

// userProperties returns the properties that users may set, without the trace
// context.
func userProperties(all remoting.Properties) map[string]string {
	own := make(map[string]string)
	for _, p := range all {
		if !txn.IsReserved(p.Name) {
			own[p.Name] = p.Value
		}
	}
	return own
}

// fromCheckback returns the message that a check-back is about, and the copy of the
// half message that the broker asks about.
func fromCheckback(cb *remoting.Checkback) (txn.Message, txn.Half) {
	m := fromStoredMessage(cb.Broker, &cb.Message)
	m.UniqKey = cb.UniqKey
	m.Properties = userProperties(cb.Message.Properties)

	h := txn.Half{
		UniqKey:         cb.UniqKey,
		Broker:          cb.Broker,
		Topic:           m.Topic,
		CommitLogOffset: cb.CommitLogOffset,
		QueueOffset:     cb.HalfQueueOffset,
		TransactionID:   cb.TransactionID,
		Connection:      cb.Connection,
		FromCheck:       true,
		StoredAt:        time.UnixMilli(cb.Message.BornAt),
		Consumed:        cb.Message.Properties.Get(propMaxOffset) != "",
	}

	return m, h
}

func halfRequest(m *txn.Message) *remoting.SendRequest {
	return &remoting.SendRequest{
		Topic:      m.Topic,
		QueueID:    m.Queue.ID,
		UniqKey:    m.UniqKey,
		Half:       true,
		Properties: halfProperties(m),
		Body:       m.Body,
	}
}

// nativeHalfSender sends half messages through package remoting.
type nativeHalfSender struct{ remote *remoting.Client }

// SendHalf implements HalfSender.
func (n nativeHalfSender) SendHalf(
	ctx context.Context, broker string, m *remoting.SendRequest,
) (remoting.SendResult, error) {
	return n.remote.Sender().Send(ctx, broker, m)
}

// Close does nothing: the client closes the connections.
func (nativeHalfSender) Close() {}
