package delivery

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/delivery/publisher"
	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/budget"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// Ports are the interfaces that deliveries use.
type Ports struct {
	Memory    *quota.Pool  // for the bodies that are read from the database; nil: no limit
	Budget    *budget.Time // for searches, counts and upkeep
	Store     Store
	Published publisher.Store
	Scheduled publisher.Scheduled // nil: scheduled messages are not released
	Broker    Broker
	Health    Health
	// Index is nil behind a RocketMQ proxy, which accepts no batches and cannot
	// look messages up. An unconfirmed message is then sent again.
	Index Index
	// These are for the repair of messages that a broker has lost. Behind a proxy,
	// Proxy and Receipts replace Logs and Consumers.
	Logs      repair.Logs
	Consumers repair.Consumers
	Proxy     repair.Proxy
	Receipts  repair.ReceiptStore
	Losses    repair.Store
	Repair    repair.Config

	Router Router
	// Topics are the topics to which messages can be published in SQL.
	Topics []publisher.Topic
	// LastRequest returns when this process last got a request.
	LastRequest func() time.Time
	// AreRequestsQueueing makes backlogs give way to requests. It may be nil.
	AreRequestsQueueing func() bool
	// Tamper lets tests replace the gathered evidence. It is nil in the service.
	Tamper func(Evidence) Evidence

	// Stagger spreads the periodic checks of replicas over time. It may be nil.
	Stagger pause.Stagger
}

// Store has the rows of transactions. The service keeps them in PostgreSQL, and
// the model keeps them in memory.
type Store interface {
	courier.Store

	// ClaimDue leases rows of the given brokers that have a half message and
	// are unordered.
	ClaimDue(ctx context.Context, brokers []string, limit int) ([]txn.Claim, error)
	// ClaimOutbox leases rows that have no half message and are unordered. The
	// rows that are due for longest come first.
	ClaimOutbox(ctx context.Context, broker, topic string, limit int) ([]txn.Claim, error)
	// KeyHeads returns the heads of up to limit ordered keys, sorted by shard key and
	// starting behind the key "after". Only rows of the brokers count as due.
	KeyHeads(ctx context.Context, topic, after string, brokers []string, limit int) ([]txn.KeyHead, error)
	// ClaimKeys leases the heads of ordered keys and the rows after them, up to limit
	// per key. It returns them key by key, in order.
	ClaimKeys(ctx context.Context, topic string, shardKeys, brokers []string, limit int) ([]txn.Claim, error)

	// OwnHalf reports whether a half message belongs to this database: one of
	// its processes or txsvc.publish made its id, or a row names it.
	OwnHalf(ctx context.Context, id, uniqKey string) (bool, error)
	// Decide returns how a half message has to end. If no attempt with its id
	// was decided, it puts a fence on the half message first.
	Decide(ctx context.Context, m txn.Message, h txn.Half) (txn.Resolution, *txn.Transaction, error)
	// Payload returns the body of the transaction's message; nil: it is not kept.
	Payload(ctx context.Context, id string) ([]byte, error)
	// AskSoon makes a prepared transaction due now, unless its participant was
	// never asked, or was asked just now.
	AskSoon(ctx context.Context, id string) error
	// ClaimOne leases the row of the half message, unless somebody works on it,
	// or an earlier row of its key is pending.
	ClaimOne(ctx context.Context, id, uniqKey string) (txn.Claim, bool, error)
	// EndAttempt ends the attempt that began at this time; see txn.Store.
	EndAttempt(began time.Time, committed bool)

	// Groups returns a group for each topic and broker with waiting outbox
	// rows, a group with an empty Broker for each topic with ordered rows, and the
	// zero group if ClaimDue may find rows. It returns none while no row is due.
	Groups(ctx context.Context) ([]txn.Group, error)
	// Adopt makes the rows of dead processes pending, unless their messages are
	// known to be visible, and returns their number.
	Adopt(ctx context.Context) (int64, error)
	// Notify wakes all listening replicas, including this one.
	Notify(ctx context.Context) error
	// Listen calls woken when a replica has notified, or when a notification
	// may have been missed, until ctx is done.
	Listen(ctx context.Context, woken func())
	// Idle reports whether no row is pending, no batch of published messages is
	// older than half a lease, and no process has fallen silent between half a
	// lease and ten leases ago. It is false after an error.
	Idle(ctx context.Context) (bool, error)

	// Pending counts the committed messages that are not known to be visible.
	Pending(ctx context.Context) (txn.Pending, error)
	// Waiting counts the committed messages that wait for each broker, except
	// parked ones.
	Waiting(ctx context.Context) (map[string]int64, error)
	// SetPendingReason writes the reason into up to limit pending rows of the broker
	// that do not have it yet, except parked ones.
	SetPendingReason(ctx context.Context, broker, reason string, limit int) error
	// ClearPendingReason removes the reason from up to limit pending rows of the broker,
	// and returns their number.
	ClearPendingReason(ctx context.Context, broker, reason string, limit int) (int64, error)
}

// Broker is the connection to the brokers.
type Broker interface {
	evidence.Broker
	courier.Broker
}

// Index finds visible messages.
type Index interface {
	evidence.Index
	courier.Index

	// CommittedHalves returns when each half message was sent whose commit the
	// index shows with m's UNIQ_KEY in m's queue. The broker's copies of a half
	// message and its commit keep that time, and a new send does not.
	CommittedHalves(ctx context.Context, m txn.Message) (sentAt []time.Time, err error)
	// Attempts returns the half messages with this TX_ID that any broker's index
	// shows, except those that a consumer has passed on. It returns none if the
	// id is not among their keys, or if the list would be incomplete.
	Attempts(ctx context.Context, id string) ([]txn.Message, error)
}

// Router knows the queues of topics, and picks among them.
type Router interface {
	courier.Router
	publisher.Router
}

// Health knows how the brokers are doing; see health.Board.
type Health interface {
	courier.Health
	evidence.Health
	RefusedTopics() map[string]string
}

// Evidence knows whether earlier requests to a broker have expired; see
// [evidence.Evidence].
type Evidence interface {
	courier.Evidence
	KeepsUp(broker string) bool
	Claimable(brokers []string) []string
	Degraded() map[string]string
}
