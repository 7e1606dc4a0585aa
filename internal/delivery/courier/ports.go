package courier

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
)

// Ports are the interfaces that a Courier uses.
type Ports struct {
	Store    Store
	Broker   Broker
	Index    Index // nil behind a proxy; an unconfirmed message is then sent again
	Router   Router
	Evidence Evidence
	Health   Health
	// Connection identifies the present connection to a broker, or is 0. If it
	// is nil, no message is held.
	Connection func(broker string) uint64
	// Wake starts the delivery of a pending row.
	Wake func(txn.Waiting)
}

// Store records the results of deliveries in the rows.
type Store interface {
	// MarkDelivered returns at once, and writes the delivered mark soon; see
	// txn.Store.
	MarkDelivered(id string, at time.Time, ordered bool)
	// FlushMarks returns when all delivered marks are in the database.
	FlushMarks(ctx context.Context) error
	// Renew extends a lease that has not ended yet; see txn.Store.
	Renew(ctx context.Context, lease txn.Lease) (txn.Lease, bool, error)
	// Defer releases a lease, and keeps the row from being claimed during wait.
	// The holder must have sent nothing that the broker could still execute.
	Defer(ctx context.Context, lease txn.Lease, wait time.Duration, reason string) error
	// GiveBack is like Defer, for leases under which nothing was sent. These
	// claims do not count in the rows' attempts.
	GiveBack(ctx context.Context, leases []txn.Lease, wait time.Duration, reason string) error
	// Park releases a lease, and prevents further claims of the row until an
	// operator asks for a redelivery.
	Park(ctx context.Context, lease txn.Lease, reason string) error
	// Reroute gives rows other queues, and releases their leases.
	// From then on, the rows have no half messages. It returns the ids of the
	// rows whose leases were not lost.
	Reroute(ctx context.Context, moves []txn.Move) (map[string]bool, error)
	// Reopen makes the delivered row of the message pending again, with the
	// message's body. Nobody can claim the row for the length of a lease.
	Reopen(ctx context.Context, m txn.Message, reason string) error
	// AddEvent adds an event to the history of a transaction. It returns at once.
	AddEvent(id string, e txn.Event)
}

// Broker is the connection to the brokers. Errors are as for txn.Broker.
type Broker interface {
	// Brokers returns the names of the known brokers.
	Brokers() []string
	// End ends a half message; see txn.Broker.
	End(ctx context.Context, h txn.Half, d txn.Decision, writeBefore time.Time) error
	// Send sends the message as a normal one, with its UNIQ_KEY, to its queue.
	// It does not write the request to the connection after writeBefore.
	Send(ctx context.Context, m txn.Message, writeBefore time.Time) error
	// SendBatch sends several messages of one topic and queue. They become
	// visible in their order, all or none. It neither changes nor keeps them.
	SendBatch(ctx context.Context, messages []*txn.Message, writeBefore time.Time) error
	// Size returns how many bytes a message takes in a batch.
	Size(m *txn.Message) int
}

// Index finds visible messages.
type Index interface {
	// Visible counts the messages with m's UNIQ_KEY in m's queue that were
	// stored since the given time. first is the commit-log offset at which m's
	// half message was first stored; -1: there is none. If indexed is true, the
	// broker's index is complete, and is used; otherwise the queue is read.
	// Reading can take several calls. Until it is finished, the error has
	// txn.ReasonSearching.
	Visible(ctx context.Context, m txn.Message, first int64, since time.Time, indexed bool) (txn.Copies, error)
}

// Router knows which queues exist, and replaces removed ones.
type Router interface {
	// Choose picks an existing queue for a message whose own queue was removed.
	Choose(ctx context.Context, m txn.Message) (txn.Route, error)
	// Unread reports, from memory, whether consumers are known not to read the
	// queue now.
	Unread(topic string, q txn.Queue) bool
	// Removed reports whether the queue was removed for good, so that consumers
	// would not find a message in it. An error means that this is not known
	// now. A topic that is only closed for reading still has its queues.
	Removed(ctx context.Context, topic string, q txn.Queue) (bool, error)
	// RetiredBrokers returns, from memory, the brokers that operators have
	// declared gone for good.
	RetiredBrokers() []string
}

// Health knows how the brokers are doing; see [health.Board].
type Health interface {
	State(broker string) health.State
	BeginCall(broker string) (end func(succeeded bool))

	Topic(g txn.Group) health.Topic
	PauseTopic(g txn.Group, failure error) time.Duration
	ResumeTopic(g txn.Group)
}

// Evidence knows whether earlier requests to a broker have expired. Package
// evidence describes the methods.
type Evidence interface {
	Expired(broker, topic string, before time.Time) (wait time.Duration, indexed bool)
	Indexed(broker string) bool
}
