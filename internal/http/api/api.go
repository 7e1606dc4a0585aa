// Package api has the HTTP handlers for applications: they run, read and decide
// transactions, send messages, and show queues and consumer groups.
//
// Package http routes the requests, and checks their keys and scopes first.
package api

import (
	"context"
	"net/http"

	"github.com/txsvc/txsvc/internal/http/audit"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/tally"
)

// Handlers answer the requests of applications. All fields are required, unless
// their comment says otherwise.
type Handlers struct {
	Transactions Transactions
	Payloads     Payloads
	Records      Records
	Cursors      Cursors
	Routes       Routes
	HalfMessages HalfMessages
	Consumers    Consumers
	DeadLetters  DeadLetters
	Survey       Survey
	Messages     Messages

	Kinds   permit.Kinds
	Topics  []string // the names of all configured topics, sorted
	Access  *permit.Access
	Bodies  *input.Bodies
	Auditor *audit.Auditor // records the decisions of operators
	Tally   *tally.Tally   // nil: messages without a transaction are not counted

	// Traceparent returns the trace context for the messages of a request.
	Traceparent func(r *http.Request) string
}

// Transactions runs and finds transactions; flow.Service implements it.
type Transactions interface {
	// Submit runs one transaction. Errors that are not *txn.Error are answered
	// as internal.
	Submit(ctx context.Context, r txn.Request) (*txn.Transaction, error)
	// ReplayOr returns the stored answer to a request that is refused now, or
	// else the refusal; see flow.Service.
	ReplayOr(ctx context.Context, r txn.Request, refusal error) (*txn.Transaction, error)
	// Get returns the transaction with the id, or a *txn.Error.
	Get(ctx context.Context, id string) (*txn.Transaction, error)
	// Decide carries out decisions about prepared transactions, and returns an
	// answer for each; see flow.Service.
	Decide(ctx context.Context, who txn.Author, wait bool, decisions ...txn.DecisionRequest) []txn.DecisionAnswer
}

// Payloads reads stored payloads; rows.Table implements it.
type Payloads interface {
	// Payload returns the body of a transaction's message, or nil if it is no
	// longer kept.
	Payload(ctx context.Context, id string) ([]byte, error)
}

// Records lists transactions and their history; flow.Records implements it.
// Errors are *txn.Error.
type Records interface {
	// List returns a page of up to limit transactions, newest first. The
	// argument after is where the previous page ended, or nil for the first
	// page.
	List(ctx context.Context, f txn.Filter, limit int, after *txn.Position) (txn.Page, error)
	// History returns a transaction's history, oldest event first. It is never nil.
	History(ctx context.Context, id string) ([]txn.Event, error)
	// SampleQueues counts the recent messages and shard keys in each queue of
	// f.Topic.
	SampleQueues(ctx context.Context, f txn.Filter) ([]txn.QueueSample, error)
}

// Routes finds out where messages go; routing.Router implements it. Errors are
// *txn.Error.
type Routes interface {
	// Preview returns the queue that a message would go to now, without sending one.
	Preview(ctx context.Context, q txn.RouteQuery) (txn.RoutePreview, error)
	// TopicQueues returns the queues of a topic that the configuration names.
	TopicQueues(ctx context.Context, topic string) (txn.TopicQueues, error)
}
