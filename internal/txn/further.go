package txn

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

// MessageRule says how transactions of a kind make further messages, in
// addition to the one that each transaction has. A value that begins with / is
// a JSON Pointer into the object {payload, result, item, shard_key}. Any other
// value is used as it is.
type MessageRule struct {
	Topic string `json:"topic"`
	// Pointer to an array; each element makes one message, and is its item.
	Each       string            `json:"each,omitzero"`
	ShardKey   string            `json:"shard_key"`
	Tag        string            `json:"tag,omitzero"`
	Keys       []string          `json:"keys,omitzero"`
	Properties map[string]string `json:"properties,omitzero"`
	Body       string            `json:"body"`
	ID         []string          `json:"id,omitzero"` // values that are joined; nil: the id is generated
	DelayMS    *int64            `json:"delay_ms,omitzero"`
	DeliverAt  string            `json:"deliver_at,omitzero"` // pointer to a time
}

// Source returns a value of the rule, or the pointer to the array if the value
// points into an item.
func (r MessageRule) Source(value string) string {
	if strings.HasPrefix(value, "/item") {
		return r.Each
	}
	return value
}

// MaxFurther is the largest number of further messages of a transaction.
const MaxFurther = 1000

// MaxFurtherBytes is the largest size of the bodies of a transaction's further
// messages together.
const MaxFurtherBytes = 512 << 20

// FurtherMessage is a further message of a transaction, before it is published.
type FurtherMessage struct {
	ID          string // without the tenant; empty: it is generated
	Topic       string
	Ordered     bool // the transaction draws a sequence number for the message's key
	ShardKey    string
	Labels      Labels
	SelectorArg json.RawMessage // nil: none
	Body        []byte
	Schedule    *Schedule // nil: the message is sent after the commit
}

// MessageRules make the further messages of a kind.
type MessageRules interface {
	// FromResult reports whether a rule needs the result. All further messages
	// are then made after the local transaction has its result.
	FromResult() bool
	// Make returns the messages of a request, in the order of their rules.
	// Mistakes have pointers such as /payload/items or /result/total.
	Make(r *Request, result json.RawMessage) ([]FurtherMessage, []FieldError)
	// OrderedKeys returns the topics and shard keys of the ordered messages, as
	// far as they do not depend on the result.
	OrderedKeys(r *Request) []FurtherMessage
}

// Further describes a further message of a committed transaction.
type Further struct {
	ID            string // the full id; see FullID
	MessageID     string // UNIQ_KEY; empty while the message is scheduled
	Topic         string
	ShardKey      string
	Tag           string
	Queue         Queue // empty until a queue is chosen
	Delivery      Delivery
	DeliverAt     time.Time // zero unless the message was scheduled
	DeliveredAt   time.Time // zero until delivered
	Ordered       bool      // known only while the message is pending
	Parked        bool
	PendingReason string
	Blocker       *Blocker // nil: none
}

// OverallDelivery returns the delivery of all messages of the transaction
// together. They are delivered when the last one is. Further messages that were
// scheduled or given up do not count.
func (t *Transaction) OverallDelivery() (Delivery, time.Time) {
	at := t.DeliveredAt
	for i := range t.Further {
		switch f := &t.Further[i]; {
		case t.Delivery != DeliveryDelivered:
			return t.Delivery, t.DeliveredAt
		case !f.DeliverAt.IsZero() || f.Delivery == DeliveryNone:
			continue
		case f.Delivery != DeliveryDelivered:
			return DeliveryPending, time.Time{}
		case f.DeliveredAt.After(at):
			at = f.DeliveredAt
		}
	}

	return t.Delivery, at
}

// MakeFurther sets r.Further by the kind's rules and returns the mistakes in
// the request. If the rules need the result of the local transaction, it only
// returns the mistakes.
func (r *Request) MakeFurther(kind *Kind) []FieldError {
	if kind.Further == nil {
		return nil
	}

	made, errs := kind.Further.Make(r, nil)
	if kind.NeedsResult() {
		return slices.DeleteFunc(errs, func(e FieldError) bool { return strings.HasPrefix(e.Pointer, "/result") })
	}

	r.Further = made
	return errs
}

// ReserveFurther reserves the memory that the further messages need on their
// way to the database, or returns ErrNoMemory. Their bodies do not count,
// because those are parts of the payload or the result, and each different body
// is sent only once.
func (r *Request) ReserveFurther(messages []FurtherMessage) error {
	const (
		perMessage = 512
		copies     = 3 // labels are encoded, and then copied to the connection
	)

	bytes := 0
	for i := range messages {
		m := &messages[i]
		size := perMessage + len(m.ID) + len(m.ShardKey) + len(m.Labels.Tag) + len(r.Tracestate)
		for _, key := range m.Labels.Keys {
			size += len(key)
		}
		for name, value := range m.Labels.Properties {
			size += len(name) + len(value)
		}
		bytes += copies * size
	}

	if bytes > DefaultResultLimit && !r.Memory.Grow(bytes) { // the number of requests limits small ones
		return ErrNoMemory
	}
	return nil
}

// Check returns the mistakes in a further message of a request, with pointers
// such as /shard_key, /tag or /body. The request is nil if it is not known.
func (m *FurtherMessage) Check(parent *Request) []FieldError {
	sent := Message{
		TxID:       m.ID,
		ShardKey:   m.ShardKey,
		Tag:        m.Labels.Tag,
		Keys:       m.Labels.Keys,
		Properties: m.Labels.Properties,
		Body:       m.Body,
	}
	v := sent.Check(AfterCommitLimits())
	if m.Schedule != nil {
		v.Errors = append(v.Errors, m.Schedule.check()...)
	}

	switch {
	case v.TooLarge():
		return []FieldError{
			{"/body", fmt.Sprintf("has %d bytes with its properties, at most %d are allowed", v.Size, v.MaxSize)},
		}
	case len(m.SelectorArg) > MaxSelectorArgSize:
		return []FieldError{
			{
				"/selector_arg",
				fmt.Sprintf("has %d bytes, at most %d are allowed", len(m.SelectorArg), MaxSelectorArgSize),
			},
		}
	case len(v.Errors) > 0 || parent == nil || !parent.Proxied:
		return v.Errors
	}

	sent.TxID = FullID(parent.Tenant, cmp.Or(m.ID, anyUniqKey))
	sent.Kind = PublishKind
	sent.Parent = parent.ID
	return sent.CheckProxied()
}

// anyUniqKey is as long as the id that txsvc.publish generates.
const anyUniqKey = "00000000000000000000000000000000"
