package http

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/http/api"
	"github.com/txsvc/txsvc/internal/http/audit"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/operator"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/tally"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// Config has the parts that the API calls. All of them are required, unless
// their comment says otherwise.
type Config struct {
	// The services and stores that the handlers call.
	Transactions Transactions
	Payloads     api.Payloads
	Records      Records
	Cursors      api.Cursors
	Routes       Routes
	HalfMessages api.HalfMessages
	Consumers    api.Consumers
	DeadLetters  DeadLetters
	Survey       api.Survey
	Messages     api.Messages
	Reconciler   operator.Reconciler // nil: the service is behind a proxy
	Losses       operator.Losses
	Activity     operator.Activity
	Audit        audit.Store
	Readiness    Readiness

	// The configuration of this instance.
	Topics    []string // the names of all configured topics, sorted
	Kinds     []*txn.Kind
	Timing    txn.Timing
	Retention time.Duration // how long decided transactions, and the answers to their ids, are kept; 0: for ever
	OpenAPI   []byte        // openapi.yaml; /openapi.yaml shows it with the configured kinds

	// The checks in front of the handlers.
	Access   permit.Access
	Hosts    Hosts // the host names that requests may use; zero: all
	Overload Overload
	Memory   *quota.Pool // for requests; nil: a pool of its own
	// CORS has the origins whose pages may send requests, in the form that
	// browsers send; empty: only those of Hosts.
	CORS []string

	// Logs, metrics and traces.
	Log        *slog.Logger
	Gatherer   prometheus.Gatherer
	Registerer prometheus.Registerer
	Tracer     Tracer       // nil: requests are not traced
	Tally      *tally.Tally // nil: errors and messages without a transaction are not counted

	// Stopping is closed when the service is about to stop; nil: never. From
	// then on the service is not ready, and each answer closes its connection,
	// so that the client sends its next request elsewhere.
	Stopping <-chan struct{}

	// Replaced is closed when another handler takes the new requests after a
	// reload; nil: never. Like Stopping, it interrupts reconciliations and replays,
	// which can take minutes.
	Replaced <-chan struct{}
}

// stopping reports whether Config.Stopping is closed.
func (c *Config) stopping() bool {
	select {
	case <-c.Stopping:
		return true
	default:
		return false
	}
}

// Transactions has the methods of flow.Service that the handlers call.
type Transactions interface {
	api.Transactions
	operator.Transactions
}

// Records has the methods of flow.Records that the handlers call.
type Records interface {
	api.Records
	operator.Records
}

// Routes has the methods of routing.Router that the handlers call.
type Routes interface {
	api.Routes
	operator.Routes
}

// DeadLetters has the methods of deadletters.Service that the handlers call.
type DeadLetters interface {
	api.DeadLetters
	operator.Replayer
}

func (c *Config) apiHandlers(bodies *input.Bodies, auditor *audit.Auditor) *api.Handlers {
	kinds := make(permit.Kinds, len(c.Kinds))
	for _, kind := range c.Kinds {
		kinds[kind.Name] = kind
	}

	return &api.Handlers{
		Transactions: c.Transactions,
		Payloads:     c.Payloads,
		Records:      c.Records,
		Cursors:      c.Cursors,
		Routes:       c.Routes,
		HalfMessages: c.HalfMessages,
		Consumers:    c.Consumers,
		DeadLetters:  c.DeadLetters,
		Survey:       c.Survey,
		Messages:     c.Messages,
		Kinds:        kinds,
		Topics:       c.Topics,
		Access:       &c.Access,
		Bodies:       bodies,
		Auditor:      auditor,
		Tally:        c.Tally,
		Traceparent:  c.traceparent,
	}
}

func (c *Config) operatorHandlers(bodies *input.Bodies, auditor *audit.Auditor) *operator.Handlers {
	return operator.New(operator.Config{
		Transactions: c.Transactions,
		Records:      c.Records,
		Routes:       c.Routes,
		Reconciler:   c.Reconciler,
		Replayer:     c.DeadLetters,
		Losses:       c.Losses,
		Activity:     c.Activity,
		Audit:        c.Audit,
		Access:       &c.Access,
		Bodies:       bodies,
		Auditor:      auditor,
		Stopping:     c.Stopping,
		Replaced:     c.Replaced,
	})
}
