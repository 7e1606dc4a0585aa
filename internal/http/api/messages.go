package api

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/messages"
	"github.com/txsvc/txsvc/internal/txn"
)

// Messages sends messages without a transaction; messages.Service implements it.
type Messages interface {
	// Send sends one message or a batch. Errors that are not *txn.Error are
	// answered as internal.
	Send(ctx context.Context, r messages.Request) (*messages.Receipt, error)
}

// receiptJSON is the schema Receipt of openapi.yaml.
type receiptJSON struct {
	Status     string         `json:"status"`
	Advice     reply.Optional `json:"advice"`
	Mode       messages.Mode  `json:"mode"`
	Topic      string         `json:"topic"`
	ShardKey   string         `json:"shard_key"`
	Queue      *reply.Queue   `json:"queue"`
	Route      routeJSON      `json:"route"`
	MessageIDs []string       `json:"message_ids"`
}

type routeJSON struct {
	Selector string         `json:"selector"`
	Lane     reply.Optional `json:"lane"`
	Reason   string         `json:"reason"`
}

// SendMessages answers POST /v1/messages: 201 if the broker has stored the messages,
// 202 if the request did not wait for the broker.
func (h *Handlers) SendMessages(w http.ResponseWriter, r *http.Request) error {
	share := h.Bodies.ShareOf(r)
	defer share.Free()

	data, err := h.Bodies.Read(w, r, share)
	if err != nil {
		return err
	}
	request, err := decodeMessages(data)
	if err != nil {
		return err
	}
	if err := reserve(share, request.LabelMemory()); err != nil {
		return err
	}

	if err := permit.AllowTopic(r.Context(), request.Topic); err != nil {
		return err
	}

	request.Traceparent = h.Traceparent(r)
	request.Tracestate = input.Tracestate(r.Header)
	request.Header = r.Header.Get

	receipt, err := h.Messages.Send(r.Context(), request)
	if err != nil {
		return err
	}
	if h.Tally != nil {
		h.Tally.Sent(len(request.Messages))
	}

	status := http.StatusCreated
	if receipt.Mode != messages.ModeSync {
		status = http.StatusAccepted
	}

	return reply.WriteJSON(w, status, reply.TypeJSON, &receiptJSON{
		Status:     receipt.Status,
		Advice:     reply.Optional(receipt.Advice),
		Mode:       receipt.Mode,
		Topic:      receipt.Topic,
		ShardKey:   receipt.ShardKey,
		Queue:      reply.OptionalQueue(receipt.Route.Queue),
		Route:      routeJSON{receipt.Route.Selector, reply.Optional(receipt.Route.Lane), receipt.Route.Reason},
		MessageIDs: receipt.MessageIDs,
	})
}

// messageDecoder reads a request to send messages.
type messageDecoder struct {
	input.Decoder
	request        messages.Request
	single         messages.Message // the message in the top-level fields, for a request without a batch
	topLevelFields []string         // names of the top-level fields that are present
	bodyFields     int              // how many of body and body_base64 the current message has
	batchSize      int              // the number of messages in the batch
}

// decodeMessages returns the request in data. JSON bodies are parts of data,
// byte for byte as sent.
func decodeMessages(data []byte) (messages.Request, error) {
	var d messageDecoder
	err := d.Object(data, d.readField, d.complete)
	return d.request, err
}

// complete finishes the request after all fields are read. It checks the batch
// or, without one, uses the top-level fields as the only message.
func (d *messageDecoder) complete() {
	if !d.request.Batch {
		d.request.Messages = []messages.Message{d.single}
		return
	}

	if d.batchSize > messages.MaxBatch {
		d.AddError("/batch", "has %d messages, at most %d are allowed: send the others as another batch",
			d.batchSize, messages.MaxBatch)
	}
	for _, name := range d.topLevelFields {
		d.AddError("/"+name, "cannot be given with batch: each of its messages has its own")
	}
}

func (d *messageDecoder) readField(text []byte) error {
	switch name := string(text); name {
	case "topic":
		return d.Text(&d.request.Topic)
	case "shard_key":
		return d.Text(&d.request.ShardKey)
	case "selector_arg":
		return d.Argument(&d.request.SelectorArg)
	case "mode": // an empty string must not be taken for the default, sync
		return d.NonEmpty((*string)(&d.request.Mode), "must be sync, async or oneway")
	case "delay_level":
		return d.Count(&d.request.DelayLevel, messages.MaxDelayLevel, messages.WrongDelayLevel)
	case "deliver_at":
		return d.Checked(d.setDeliverAt)
	case "batch":
		return d.readBatch()
	default:
		d.topLevelFields = append(d.topLevelFields, name)
		return d.readMessageField(name, &d.single)
	}
}

func (d *messageDecoder) setDeliverAt(value string) (mistake string) {
	at, ok := txn.ParseTime(value)
	d.request.DeliverAt = at
	if !ok {
		return "must be a time as in RFC 3339, like 2030-01-31T12:00:00Z"
	}
	return ""
}

func (d *messageDecoder) readBatch() error {
	if d.JSON.Kind() != '[' {
		return d.Reject("must be an array of messages")
	}

	d.request.Batch = true
	return d.Each(d.readBatchMessage)
}

// readBatchMessage reads one message of a batch. Messages beyond the largest
// batch are counted and skipped.
func (d *messageDecoder) readBatchMessage() error {
	if d.JSON.Kind() != '{' {
		return d.Reject("must be an object: a message")
	}

	d.bodyFields = 0
	var m messages.Message
	err := d.Members(func(text []byte) error {
		switch name := string(text); name {
		case "delay_level", "deliver_at":
			return d.Reject("is not possible in a batch: RocketMQ stores it at once")
		case "topic", "shard_key", "selector_arg", "mode":
			return d.Reject("is given once, beside batch: all messages of a batch go to one queue")
		default:
			return d.readMessageField(name, &m)
		}
	})

	d.batchSize++
	if d.batchSize <= messages.MaxBatch {
		d.request.Messages = append(d.request.Messages, m)
	}

	return err
}

// readMessageField reads a field of a message: a top-level field for a single
// message, or a field of an element of the batch.
func (d *messageDecoder) readMessageField(name string, m *messages.Message) error {
	switch name {
	case "body":
		d.countBody()
		m.JSON = true
		return d.Raw((*json.RawMessage)(&m.Body))
	case "body_base64":
		d.countBody()
		return d.readBase64(&m.Body)
	case "tag":
		return d.Tag(&m.Tag)
	case "keys":
		return d.Keys(&m.Keys)
	case "properties":
		return d.Properties(&m.Properties)
	default:
		return d.RejectUnknown()
	}
}

func (d *messageDecoder) countBody() {
	d.bodyFields++
	if d.bodyFields > 1 {
		d.AddErrorHere("give either body or body_base64, not both")
	}
}

func (d *messageDecoder) readBase64(to *[]byte) error {
	return d.Checked(func(value string) string {
		body, err := base64.StdEncoding.Strict().DecodeString(value)
		*to = body

		switch {
		case err != nil || strings.ContainsAny(value, "\r\n"): // the decoder of base64 would ignore line breaks
			return "must be Base64 with + and / and padding (RFC 4648, section 4)"
		case len(body) == 0:
			return "must not be empty: RocketMQ has no empty messages"
		}
		return ""
	})
}
