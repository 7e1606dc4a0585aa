package txn

import (
	"context"
	"encoding/json"
	"errors"
)

// SelectorInput is what a selector can base its choice on. Only the shard key
// also gets into the message.
type SelectorInput struct {
	ShardKey string
	Arg      json.RawMessage // selector_arg; nil when not given
	Payload  json.RawMessage // the payload, or a message's body; nil if there is none or it is not JSON
	// Header returns the first value of a request's header, or "" if it is
	// missing. For a published message, it reads the properties. It may be nil.
	Header func(name string) string
}

// Selector picks a queue. Select is safe for concurrent use, and pure, except
// for round_robin. It gets at least one queue; all are usable and sorted by
// Queue.Compare. If it cannot choose, it returns an *Error; it never falls back
// silently.
type Selector interface {
	Name() string
	Select(queues []Queue, in SelectorInput) (Route, error)
}

// RunsUserCode reports whether a selector may call Go code that a user has written.
func RunsUserCode(s Selector) bool {
	custom, ok := s.(interface{ RunsUserCode() bool })
	return ok && custom.RunsUserCode()
}

// ErrBrokerAbsent is the cause of a selector's refusal when selector_arg names
// a broker without usable queues. The broker may only be away, so a message
// that is already committed waits for it.
var ErrBrokerAbsent = errors.New("the named broker has no usable queue")

// OnChange says what happens to shard keys whose queue would change because the
// topic's queues have changed.
type OnChange string

// The two ways to treat a changed list of queues.
const (
	OnChangeRemap  OnChange = "remap"  // choose among the present queues
	OnChangeRefuse OnChange = "refuse" // choose among the accepted queues, and refuse keys whose queue is missing
)

// Destination is a topic with the strategy that picks its queues.
type Destination struct {
	Topic    string
	Selector Selector
	OnChange OnChange
	// Java: the selector chooses from the queue list that RocketMQ's Java
	// client builds for the topic, and refuses a queue that cannot be used.
	Java bool
	// OrderedSelector is the text of the selector of ordered messages; empty:
	// the messages are not ordered. With OnChangeRefuse, only the accepted
	// selector may be used.
	OrderedSelector string
}

// Router picks the queue of a message, with or without a transaction.
type Router interface {
	// Route asks the destination's selector. Errors are *Error: the selector's
	// refusal, or CodeBrokerUnavailable when the topic has no usable queue now.
	Route(ctx context.Context, d Destination, in SelectorInput) (Route, error)
}

// QueueWatch follows the changes of a topic's queues.
type QueueWatch interface {
	// Refresh asks name servers for the topic's queues, after a broker has
	// refused one. Later calls of Route use the answer. If no answer comes in
	// time, nothing changes, and that is no error.
	Refresh(ctx context.Context, topic string)
	// Readable reports, from memory, whether the topic has the queue and
	// consumers read it.
	Readable(topic string, q Queue) bool
}

// Routing is what a request needs to know about queues.
type Routing interface {
	Router
	QueueWatch
	// RouteKnown is like Route, but uses the last known queues. It is for a
	// message that is sent later.
	RouteKnown(ctx context.Context, d Destination, in SelectorInput) (Route, error)
}
