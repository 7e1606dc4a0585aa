package txn

import (
	"context"
	"time"
)

// Filter selects transactions. They must match all fields that are set.
type Filter struct {
	Kind, Topic, ShardKey string
	Key                   string   // one of the message's keys
	State                 State    // as stored in rows, so never StateUnknown
	Delivery              Delivery // as it is known now
	Parked                *bool    // whether the message is parked; nil: both
	Scheduled             *bool    // whether the message waits for its time; nil: both, except among pending ones
	// CreatedAfter and CreatedBefore bound the time of creation; zero: no bound.
	CreatedAfter, CreatedBefore time.Time
	// Tenant selects the owner. nil: everybody; empty: transactions without a tenant.
	Tenant *string
	// Kinds and Topics are the ones that the caller may see; empty: all.
	Kinds, Topics []string
	// ByTime lists scheduled messages by their times, earliest first, and counts them.
	ByTime bool
}

// OnlyScheduled reports whether the filter asks for the messages that wait for
// their time.
func (f *Filter) OnlyScheduled() bool { return f.Scheduled != nil && *f.Scheduled }

// Position is the place of a transaction in a list. With Filter.ByTime, it has
// the message's time and number.
type Position struct {
	CreatedAt time.Time
	ID        string
}

// Page is a part of a list, newest first.
type Page struct {
	Items []*Transaction // without results, keys and properties
	// Next is where the next page begins; nil: there is none. A page may have
	// few items or none and still have a next one, because each page reads a
	// bounded number of rows.
	Next *Position
	// Remaining is set only with Filter.ByTime.
	Remaining *Count
}

// Count is the number of items on a page and on all later pages.
type Count struct {
	Items   int
	IsExact bool // false: the search has ended early, so there may be more
}

// EventKind names something unusual that happened to a transaction.
type EventKind string

// The kinds of events. Clients see them; see openapi.yaml.
const (
	EventCheckback   EventKind = "checkback"            // a check-back was answered; the detail is the answer
	EventFailed      EventKind = "delivery_failed"      // a delivery failed; the message was certainly not sent
	EventUnconfirmed EventKind = "delivery_unconfirmed" // the broker may have executed a delivery
	EventDelivered   EventKind = "delivered"            // delivered in the background, or after a failed try
	EventRerouted    EventKind = "rerouted"             // the message moved to another queue
	EventParked      EventKind = "parked"               // the broker refuses the message for good
	// Somebody asked for one more try, or the broker has lost the message.
	EventRedelivered EventKind = "redelivered"
	// Its participant was asked; the detail is the answer, or why there is none.
	EventAsked EventKind = "asked"
	// A prepared transaction was decided; by says who decided, the detail how.
	EventDecided EventKind = "decided"
	// An attempt can never commit any more; the detail is the id of its message.
	EventFenced EventKind = "fenced"
)

// Event is one entry of a transaction's history.
type Event struct {
	At     time.Time
	Kind   EventKind
	By     string // the part of the service, like the label "path" of metrics, or who asked; empty: nobody
	Detail string // for people, without payload or secrets; may be empty
}

// MaxRedelivered is the largest Limit of a Redelivery.
const MaxRedelivered = 100_000

// Redelivery asks for one more delivery attempt for many parked messages.
type Redelivery struct {
	Filter Filter // State and Delivery are ignored: only messages of committed transactions are parked
	Limit  int    // largest number of messages to redeliver; at least 1
	DryRun bool   // only count the messages
	By     string // who asks; empty: nobody
	Reason string // for the history
}

// Redelivered is the result of a Redelivery.
type Redelivered struct {
	IDs  []string // oldest first
	More bool     // more parked messages match than Limit, or the time of one request, allows
}

// RecordStore is the part of PostgreSQL that Records need.
type RecordStore interface {
	// List returns up to limit transactions after a position (nil: from the
	// newest on). Each has the fields that Find would return.
	List(ctx context.Context, f Filter, limit int, after *Position) (Page, error)
	// History returns the newest events of a transaction, oldest first; none
	// for an id without a row.
	History(ctx context.Context, id string) ([]Event, error)
	// RedeliverMany makes the oldest parked rows due, and also returns where
	// they wait. Rows that others make due or deliver at the same time are not
	// counted.
	RedeliverMany(ctx context.Context, r Redelivery) (Redelivered, []Waiting, error)
	// Cancel gives up the message of a transaction if it is scheduled or parked. It
	// returns the transaction as it is afterwards, or ErrNotFound.
	Cancel(ctx context.Context, id, by, reason string) (*Transaction, error)
	// SampleQueues counts the committed messages of f.Topic among the newest
	// transactions, by queue. Of the rest of the filter, it uses Tenant and
	// Kinds.
	SampleQueues(ctx context.Context, f Filter) ([]QueueSample, error)
}
