package txn

import (
	"bytes"
	"slices"
)

// This file compares the messages that brokers return with those of rows.

// Message returns the transaction's own message as far as the row shows it. Its
// body is t.Payload.
func (t *Transaction) Message() Message {
	return Message{
		UniqKey:    t.MessageID,
		Topic:      t.Topic,
		Tag:        t.Tag,
		Keys:       t.Keys,
		ShardKey:   t.ShardKey,
		TxID:       t.ID,
		Kind:       t.Kind,
		Properties: t.Properties,
		Body:       t.Payload,
		Queue:      t.Route.Queue,
	}
}

// HasLabelsOf reports whether m has the kind, tag and shard key of the other
// message, and each of its keys and properties.
func (m *Message) HasLabelsOf(other Message) bool {
	for name, value := range other.Properties {
		if m.Properties[name] != value {
			return false
		}
	}

	for _, key := range other.Keys {
		if key != m.TxID && !slices.Contains(m.Keys, key) { // a message from a broker omits its id here
			return false
		}
	}

	return m.Kind == other.Kind && m.Tag == other.Tag && m.ShardKey == other.ShardKey
}

// HasContentOf reports whether both messages have the same body and labels.
// Their ids, topics and queues may differ.
func (m *Message) HasContentOf(other Message) bool {
	return bytes.Equal(m.Body, other.Body) && m.HasLabelsOf(other) && other.HasLabelsOf(*m)
}
