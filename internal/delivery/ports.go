package delivery

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/claimed"
	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/delivery/groups"
	"github.com/txsvc/txsvc/internal/delivery/lines"
	"github.com/txsvc/txsvc/internal/delivery/outbox"
	"github.com/txsvc/txsvc/internal/delivery/publishing"
	"github.com/txsvc/txsvc/internal/txn"
)

// Ports are the interfaces that deliveries use. All are required except where a comment says otherwise. One object may
// implement several.
type Ports struct {
	// In PostgreSQL:
	Store     Store
	History   claimed.History // nil: no history is kept
	Published publishing.Store
	// In RocketMQ:
	Broker Broker
	// Probes and Copies search a broker's index. They are nil behind a RocketMQ proxy, which accepts no batches and cannot look
	// messages up.
	Probes evidence.Index
	Copies claimed.Index
	// Queues knows which queues were removed, or are no longer read.
	Queues Queues
	Router publishing.Router // picks the queues of published messages
	// Topics are the topics to which messages can be published in SQL. If there are none, Published, Router and LastRequest may
	// be nil.
	Topics      []publishing.Topic
	LastRequest func() time.Time
	// Retired knows the brokers that operators have declared gone for good, and Stranded the messages that wait for
	// brokers; nil: no broker is ever retired.
	Retired  Retired
	Stranded Stranded
	// Evidence, when it is not nil, replaces the gathered evidence in tests.
	Evidence claimed.Evidence
}

// Store has the rows of transactions. The service keeps them in PostgreSQL, and simulation tests keep them in memory.
type Store interface {
	claimed.Rows
	outbox.Claims
	outbox.Rows
	lines.Rows

	// OwnHalf reports whether a half message belongs to this database: one of its processes sent it, or a row names it.
	OwnHalf(ctx context.Context, id, uniqKey string) (bool, error)
	// Decide returns how a half message has to end. If no attempt with its id was decided, it puts a fence on the half
	// message first.
	Decide(ctx context.Context, m txn.Message, h txn.Half) (txn.Resolution, *txn.Transaction, error)

	// Reopen makes the delivered row of the message pending again, with the message's body. Nobody can claim the row for the length
	// of a lease. Other rows stay as they are.
	Reopen(ctx context.Context, m txn.Message, reason string) error

	// AskSoon makes a prepared transaction due now, unless its participant was never asked, or was asked just now.
	AskSoon(ctx context.Context, id string) error

	// Settle notes that the attempt that began at this time has no pending message; see txn.Store.
	Settle(began time.Time)

	// Adopt finds rows of dead processes whose messages are not known to be visible, makes them due, and returns their number.
	Adopt(ctx context.Context) (int64, error)

	// ClaimDue leases rows of the given brokers that are in no line and have no lease.
	ClaimDue(ctx context.Context, brokers []string, limit int) ([]txn.Claim, error)
	// ClaimOne leases the row of the half message, unless somebody works on it, or an earlier row of its line is pending.
	ClaimOne(ctx context.Context, id, uniqKey string) (txn.Claim, bool, error)

	// Groups returns a group for each topic and broker with waiting outbox rows, and a group with an empty Broker for each topic
	// with lines.
	Groups(ctx context.Context) ([]txn.Group, error)
	// Notify wakes all listening replicas, including this one.
	Notify(ctx context.Context) error
	// Listen calls woken when a replica has notified, or when a notification may have been missed, until ctx is done.
	Listen(ctx context.Context, woken func())

	// Pending counts the committed messages that are not known to be visible.
	Pending(ctx context.Context) (txn.Pending, error)
	// NoteWaiting writes the reason into up to limit pending rows of the broker that do not have it yet, except parked
	// ones.
	NoteWaiting(ctx context.Context, broker, reason string, limit int) error
}

// Broker is the connection to the brokers.
type Broker interface {
	evidence.Broker
	groups.Brokers
	claimed.Broker
	outbox.Broker
}

// Queues knows which queues were removed, or are no longer read.
type Queues interface {
	claimed.Queues
	outbox.Queues
}

// forgetful keeps no history.
type forgetful struct{}

// Note implements claimed.History.
func (forgetful) Note(string, txn.Event) {}
