package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// Mode says how long a request to send messages waits.
type Mode string

// The modes.
const (
	ModeSync   Mode = "sync"   // until the broker has stored the messages
	ModeAsync  Mode = "async"  // until the service has the messages in memory; it sends them in the background
	ModeOneway Mode = "oneway" // until the messages are handed to a connection; the broker does not confirm them
)

// Message is the content of one message, alone or in a batch: Body or
// BodyBase64, and the tag, keys and properties by which consumers find it.
type Message struct {
	// Body is any value that encodes as JSON, or a json.RawMessage, whose bytes
	// stay as they are.
	Body any `json:"body,omitempty"`
	// BodyBase64 has raw bytes, instead of Body. The client encodes them.
	BodyBase64 []byte            `json:"body_base64,omitempty"`
	Tag        string            `json:"tag,omitempty"`
	Keys       []string          `json:"keys,omitempty"`
	Properties map[string]string `json:"properties,omitempty"`
}

// MessageRequest asks for one message without a transaction, or for a batch of them.
type MessageRequest struct {
	Topic       string `json:"topic"`
	ShardKey    string `json:"shard_key"`
	SelectorArg any    `json:"selector_arg,omitempty"`
	Mode        Mode   `json:"mode,omitempty"` // ModeSync when it is empty
	Message
	DelayLevel int       `json:"delay_level,omitempty"` // 1 to 18 are RocketMQ's levels
	DeliverAt  time.Time `json:"deliver_at,omitzero"`
	Batch      []Message `json:"batch,omitempty"` // up to 1,000, instead of the fields of Message
}

// Status says how the broker has stored the messages.
type Status string

// The statuses. With all of them except [StatusAccepted], the broker has stored
// the messages.
const (
	StatusSendOK            Status = "SEND_OK"
	StatusFlushDiskTimeout  Status = "FLUSH_DISK_TIMEOUT"
	StatusFlushSlaveTimeout Status = "FLUSH_SLAVE_TIMEOUT"
	StatusSlaveNotAvailable Status = "SLAVE_NOT_AVAILABLE"
	StatusAccepted          Status = "ACCEPTED" // with ModeAsync and ModeOneway: the broker has not confirmed them
)

// Receipt is the service's answer to [Client.Send].
type Receipt struct {
	Status     Status   `json:"status"`
	Advice     string   `json:"advice"` // explains any status other than StatusSendOK
	Mode       Mode     `json:"mode"`
	Topic      string   `json:"topic"`
	ShardKey   string   `json:"shard_key"`
	Queue      Queue    `json:"queue"` // zero in a NORMAL topic behind a proxy
	Route      Route    `json:"route"`
	MessageIDs []string `json:"message_ids"` // in the order of the request
}

// Send sends a message, or a batch, without a transaction. Calling it twice
// sends two messages. The client repeats the request only if it could not
// connect, or if the service says that nothing was sent. After
// [CodeUnconfirmed] or a broken connection, the broker may have stored the
// messages.
func (c *Client) Send(ctx context.Context, m MessageRequest) (*Receipt, error) {
	body, err := m.encode()
	if err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}

	return call[Receipt](ctx, c, retryIfNotExecuted, request{method: http.MethodPost, path: "/v1/messages", body: body})
}

func (m MessageRequest) encode() ([]byte, error) {
	batch := m.Batch
	m.Batch = nil

	if len(batch) == 0 {
		message := m.Message
		m.Body = nil
		return encodeMessage(m, message)
	}

	if m.Body != nil || m.BodyBase64 != nil {
		return nil, errors.New("a request with a batch has no body of its own")
	}

	list := []byte{'['}
	for i, message := range batch {
		withoutBody := message
		withoutBody.Body = nil
		b, err := encodeMessage(withoutBody, message)
		if err != nil {
			return nil, fmt.Errorf("message %d of the batch: %w", i, err)
		}

		if i > 0 {
			list = append(list, ',')
		}
		list = append(list, b...)
	}

	envelope, err := marshal(m)
	return withField(envelope, "batch", append(list, ']')), err
}

// encodeMessage adds the message's body to the envelope, which has all other fields.
func encodeMessage(envelope any, m Message) ([]byte, error) {
	if (m.Body == nil) == (len(m.BodyBase64) == 0) {
		return nil, errors.New(`a message has either Body or BodyBase64; where null is meant, use json.RawMessage("null")`)
	}

	b, err := marshal(envelope)
	if err != nil || m.Body == nil {
		return b, err
	}

	body, err := marshalExact(m.Body)
	if err != nil {
		return nil, fmt.Errorf("the body: %w", err)
	}
	return withField(b, "body", body), nil
}
