package publisher

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/budget"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// Ports has everything that a Publisher uses.
type Ports struct {
	Store     Store
	Scheduled Scheduled // nil: scheduled messages are not released
	Broker    Broker
	Router    Router
	Courier   *courier.Courier
	Scheduler *worker.Scheduler
	Backlogs  *worker.Backlogs
	Memory    *quota.Pool  // for the bodies that are read from the database; nil: no limit
	Budget    *budget.Time // for upkeep
	Topics    []Topic
	// LastRequest returns when this process last got a request.
	LastRequest func() time.Time
	// Wake starts the delivery of a message that has become a pending row.
	Wake func(txn.Waiting)

	// Stagger spreads the periodic checks of replicas over time. It may be nil.
	Stagger pause.Stagger
}

// Topic is a topic to which messages can be published.
type Topic struct {
	Destination txn.Destination
	Declared    txn.DeclaredTopic
}

// Store has the messages that were published in SQL.
type Store interface {
	// DeclaredTopics returns the declared topics among the names, with the
	// settings of the process that declared them last.
	DeclaredTopics(ctx context.Context, names []string) ([]txn.DeclaredTopic, error)
	// Declare stores the topics to which messages can be published.
	Declare(ctx context.Context, topics []txn.DeclaredTopic) error
	// WaitingTopics looks for the topics that have messages to send.
	WaitingTopics(ctx context.Context, topics []string) (txn.Poll, error)
	// TakePublished takes up to limit messages from the front of each topic,
	// and calls route for each topic to choose their queues. It returns the
	// messages that have a queue or are refused. It returns none of a topic
	// that another process sends. Later calls pass over messages that route has
	// marked with Waits, and retry them now and then.
	TakePublished(ctx context.Context, topics []string, limit int, route func([]txn.Publication)) (txn.Taken, error)
	// RaiseFloors lets later searches of the topics begin behind the messages
	// that were sent. It reports whether anything has changed.
	RaiseFloors(ctx context.Context, topics []string) (changed bool, err error)
	// VacuumPublished frees the space of sent messages, if this process has the
	// right to.
	VacuumPublished(ctx context.Context) error
	// FinishPublished ends what TakePublished began for the topics. Messages
	// that are neither in sent nor in moved were certainly not sent, and stay
	// in place.
	FinishPublished(ctx context.Context, topics []string, sent []txn.Publication, at time.Time, moved []txn.Moved) error
	// MessageIDs returns the UNIQ_KEY of each committed transaction among the ids.
	MessageIDs(ctx context.Context, ids []string) (map[string]string, error)
	// AdoptPublished makes the messages that dead processes were sending
	// pending transactions, and returns their number.
	AdoptPublished(ctx context.Context) (int64, error)
	// NotifyOn asks publishers to send notifications from now on. It returns
	// false if they cannot.
	NotifyOn(ctx context.Context, topics []string) (bool, error)
	// NotifyOff ends the notifications.
	NotifyOff(ctx context.Context, topics []string) error
}

// Scheduled has the messages that wait for their time.
type Scheduled interface {
	// ReleaseDue turns a batch of each topic's due messages into published ones. It
	// returns their number, and the time until the next message is due.
	ReleaseDue(ctx context.Context, topics []string) (released int, wait time.Duration, err error)
}

// Broker knows the brokers.
type Broker interface {
	// Brokers returns their names.
	Brokers() []string
}

// Router knows the queues of topics, and picks among them.
type Router interface {
	// Route asks the selector of the destination for a queue.
	Route(ctx context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error)
	// RouteKnown is like Route, but uses the last known queues.
	RouteKnown(ctx context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error)
	// Unread reports, from memory, whether consumers are known not to read the
	// queue now.
	Unread(topic string, q txn.Queue) bool
	// Removed reports whether the queue was removed for good, so that consumers
	// would not find a message in it. An error means that this is not known
	// now. A topic that is only closed for reading still has its queues.
	Removed(ctx context.Context, topic string, q txn.Queue) (bool, error)
}
