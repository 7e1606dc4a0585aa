package messages

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Mode says how long a request waits.
type Mode string

// The modes.
const (
	ModeSync   Mode = "sync"   // until the broker has answered
	ModeAsync  Mode = "async"  // not at all: the message is sent in the background
	ModeOneWay Mode = "oneway" // until the message is written to the connection; the broker sends no answer
)

// Limits of a request.
const (
	// MaxBatch is the largest number of messages in a batch. The broker stores
	// a batch under one lock, so a larger one would delay others.
	MaxBatch = 1000
	// MaxDelayLevel is only a sanity limit. Each broker configures its own
	// delay levels, which Broker.Refusals checks.
	MaxDelayLevel = 1000
	// MaxDelay is how far in the future a message can be delivered. It is the
	// broker's default timerMaxDelaySec.
	MaxDelay = 72 * time.Hour
)

// WrongDelayLevel is the error for a delay level that no broker has.
const WrongDelayLevel = "must be a whole number from 1 on: one of the broker's delay levels (messageDelayLevel)"

// Request is a client's request to send one message, or a batch to one queue.
type Request struct {
	Topic       string
	ShardKey    string
	SelectorArg json.RawMessage
	Mode        Mode // empty means ModeSync
	Messages    []Message
	Batch       bool
	DelayLevel  int       // from 1; 0: none
	DeliverAt   time.Time // zero: at once
	Traceparent string
	Tracestate  string
	Header      func(name string) string // reads the HTTP request, for selectors; nil: there is none
}

// Message is one message of a request.
type Message struct {
	Body []byte
	JSON bool // the body is JSON, so selectors may read it
	txn.Labels
}

// LabelMemory returns the sum of txn.LabelMemory for all messages.
func (r *Request) LabelMemory() (bytes int) {
	for i := range r.Messages {
		bytes += txn.LabelMemory(r.Messages[i].Keys, r.Messages[i].Properties)
	}
	return bytes
}

// maxErrors is the number of mistakes after which no further message of a batch is
// checked. An answer lists fewer.
const maxErrors = 100

// pointerTo returns the JSON Pointer of the i-th message.
func (r *Request) pointerTo(i int) string {
	if !r.Batch {
		return ""
	}
	return fmt.Sprintf("/batch/%d", i)
}

// validate returns the mistakes that can be found without the broker.
func (r *Request) validate(now time.Time) error {
	errs := txn.CheckShardKey(r.ShardKey)
	add := func(pointer, format string, args ...any) {
		errs = append(errs, txn.FieldError{Pointer: pointer, Message: fmt.Sprintf(format, args...)})
	}

	switch r.Mode {
	case ModeSync, ModeAsync, ModeOneWay:
	default:
		add("/mode", "must be sync, async or oneway")
	}

	if r.Batch && len(r.Messages) == 0 {
		add("/batch", "must have at least one message")
	}
	if n := len(r.Messages); n > MaxBatch {
		add("/batch", "has %d messages, at most %d are allowed: send the others as another batch", n, MaxBatch)
	}

	for i := 0; i < len(r.Messages) && len(errs) < maxErrors; i++ {
		m := r.message(i)
		v := m.Check(txn.ImmediateLimits())
		if v.TooLarge() && !r.Batch { // checkBatch says more about a batch
			return txn.Errorf(txn.CodePayloadTooLarge, "body and properties have %d bytes, the broker accepts %d",
				v.Size, v.MaxSize)
		}

		for _, wrong := range v.Errors {
			switch wrong.Pointer {
			case "/shard_key": // belongs to the request, and is reported once
			case "/body":
				add(r.pointerTo(i)+"/body", "body or body_base64 is required and %s", wrong.Message)
			default:
				add(r.pointerTo(i)+wrong.Pointer, "%s", wrong.Message)
			}
		}
	}

	r.validateDelay(now, add)

	if len(errs) > 0 {
		return txn.Invalid(errs...)
	}
	return nil
}

func (r *Request) validateDelay(now time.Time, add func(pointer, format string, args ...any)) {
	if r.DelayLevel < 0 || r.DelayLevel > MaxDelayLevel {
		add("/delay_level", WrongDelayLevel)
	}
	if r.DelayLevel != 0 && !r.DeliverAt.IsZero() {
		add("/deliver_at", "cannot be given with delay_level: choose one of them")
	}
	if r.Batch && (r.DelayLevel != 0 || !r.DeliverAt.IsZero()) {
		add("/batch", "a batch cannot be delayed: RocketMQ stores it at once; send its messages one by one")
	}
	if r.DeliverAt.Sub(now) > MaxDelay {
		add("/deliver_at", "is more than 3 days ahead, which is the most that RocketMQ accepts (timerMaxDelaySec)")
	}
}

// message returns the i-th message, without its id and its queue.
func (r *Request) message(i int) txn.Message {
	m := &r.Messages[i]
	return txn.Message{
		Topic:       r.Topic,
		Tag:         m.Tag,
		Keys:        m.Keys,
		ShardKey:    r.ShardKey,
		Properties:  m.Properties,
		Traceparent: r.Traceparent,
		Body:        m.Body,
		DelayLevel:  r.DelayLevel,
		DeliverAt:   r.DeliverAt,
	}
}

// withTracestate returns the checked messages with the client's tracestate, and
// their size. It returns its arguments if the batch has no room for the
// tracestate.
func (r *Request) withTracestate(list []txn.Message, size int, sizeOf func(*txn.Message) int) ([]txn.Message, int) {
	if r.Tracestate == "" {
		return list, size
	}

	traced := slices.Clone(list)
	for i := range traced {
		traced[i].Properties = traced[i].WithTracestate(r.Tracestate)
	}

	if larger, err := r.checkBatch(traced, sizeOf); err == nil {
		return traced, larger
	}
	return list, size
}

// buildMessages returns the messages, without their queue.
func (r *Request) buildMessages(newUniqKey func() string) []txn.Message {
	list := make([]txn.Message, len(r.Messages))
	for i := range list {
		list[i] = r.message(i)
		list[i].UniqKey = newUniqKey()
	}
	return list
}

// checkBatch returns the size of the messages, and refuses a batch that is too
// large for the broker. The error says how many messages would fit.
func (r *Request) checkBatch(list []txn.Message, size func(m *txn.Message) int) (total int, err error) {
	fit := 0
	for i := range list {
		total += size(&list[i])
		if total <= txn.MaxMessageSize {
			fit = i + 1
		}
	}
	if !r.Batch || fit == len(list) {
		return total, nil
	}

	return total, txn.Errorf(txn.CodePayloadTooLarge,
		"the %d messages have %d bytes with their properties, the broker accepts %d at once: "+
			"the first %d would fit; it is not split, since a batch is stored whole or not at all",
		len(list), total, txn.MaxMessageSize, fit)
}

// topicError is the error for a missing or unknown topic. It lists the
// configured topics.
func topicError(topic string, known []string) error {
	message := "is required: one of the configuration's topics, " + strings.Join(known, ", ")
	if topic != "" {
		message = "is not one of the configuration's topics: " + strings.Join(known, ", ")
	}
	return txn.Invalid(txn.FieldError{Pointer: "/topic", Message: message})
}
