// Package operator has the HTTP handlers for operators: they redeliver and
// cancel messages, retire brokers, repair losses, replay dead letters, and show
// the activity and the audit records.
//
// Package http routes the requests, and checks their keys and scopes first.
package operator

import (
	"context"

	"github.com/txsvc/txsvc/internal/http/audit"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/txn"
)

// Config has the parts that the handlers call. All of them are required, unless
// their comment says otherwise.
type Config struct {
	Transactions Transactions
	Records      Records
	Routes       Routes
	Reconciler   Reconciler // nil: the service is behind a proxy
	Replayer     Replayer
	Losses       Losses
	Activity     Activity
	Audit        audit.Store

	Access  *permit.Access
	Bodies  *input.Bodies
	Auditor *audit.Auditor

	// Closing either channel interrupts the running reconciliations and replays.
	Stopping, Replaced <-chan struct{}
}

// Handlers answer the requests of operators.
type Handlers struct {
	Config
	comparisons, repairs, replays chan struct{} // one element for each that runs
}

// New returns the handlers.
func New(config Config) *Handlers {
	return &Handlers{
		Config:      config,
		comparisons: make(chan struct{}, maxReconciliations),
		repairs:     make(chan struct{}, maxReconciliations),
		replays:     make(chan struct{}, maxReplays),
	}
}

// Transactions finds and redelivers single transactions; flow.Service implements
// it.
type Transactions interface {
	permit.Getter
	// Redeliver asks for one more attempt to deliver a parked message, and
	// returns the transaction, or a *txn.Error. by is the name of the principal
	// who asks, or empty.
	Redeliver(ctx context.Context, id, by string) (*txn.Transaction, error)
}

// Records changes stored transactions; flow.Records implements it. Errors are
// *txn.Error.
type Records interface {
	// Redeliver asks for one more attempt to deliver parked messages.
	Redeliver(ctx context.Context, r txn.Redelivery) (txn.Redelivered, error)
	// Cancel gives up the scheduled or parked message of a transaction, and
	// returns the transaction.
	Cancel(ctx context.Context, id, by, reason string) (*txn.Transaction, error)
}

// Routes retires brokers; routing.Router implements it.
type Routes interface {
	// Retire declares that a broker is gone for good, or that it is back, and
	// reports how many messages that moves. Errors are *txn.Error.
	Retire(ctx context.Context, want txn.Retirement) (txn.Retired, error)
}
