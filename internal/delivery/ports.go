package delivery

import (
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/delivery/publisher"
	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/util/budget"
)

// Ports are the interfaces that deliveries use.
type Ports struct {
	Memory    *budget.Pool // for the bodies that are read from the database; nil: no limit
	Store     Store
	Published publisher.Store
	Scheduled publisher.Scheduled // nil: scheduled messages are not released
	Broker    Broker
	// Index is nil behind a RocketMQ proxy, which accepts no batches and cannot
	// look messages up. An unconfirmed message is then sent again.
	Index Index
	// These four are for the repair of messages that a broker has lost. Logs is
	// nil behind a proxy, and nothing is repaired then.
	Logs      repair.Logs
	Consumers repair.Consumers
	Losses    repair.Store
	Repair    repair.Config

	Router Router
	// Topics are the topics to which messages can be published in SQL.
	Topics []publisher.Topic
	// LastRequest returns when this process last got a request.
	LastRequest func() time.Time
	// Tamper lets tests replace the gathered evidence. It is nil in the service.
	Tamper func(Evidence) Evidence
}

// Store has the rows of transactions. The service keeps them in PostgreSQL, and
// the model keeps them in memory. Each user declares the methods that it needs.
type Store interface {
	courier.Store
	resolverStore
	outboxStore
	lineStore
	checkbackStore
	attemptStore
	replicaStore
	idleStore
	gaugeStore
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
}

// Router knows the queues of topics, and picks among them.
type Router interface {
	courier.Router
	publisher.Router
}

// Evidence knows which brokers answer, and whether earlier requests to them are
// settled; see [evidence.Evidence].
type Evidence interface {
	courier.Evidence
	KeepsUp(broker string) bool
	Claimable(brokers []string) []string
	Degraded() map[string]string
}
