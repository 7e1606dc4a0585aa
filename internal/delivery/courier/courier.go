// Package courier makes the messages of claimed rows visible, each once, and
// stores the results in the rows.
//
// It ends half messages (deliver.go) or sends bodies (send.go). If an earlier
// holder may have sent a message, it first looks for that message on the broker
// (doubt.go). It keeps the order of each key across both ways (order.go), and
// lets workers go on without a lagging broker (prompt.go).
package courier

import (
	"log/slog"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// MaxParallel is the number of deliveries, sends or searches of one claim that
// run at the same time.
const MaxParallel = 32

// Courier delivers the messages of all workers. It is safe for concurrent use.
type Courier struct {
	store    Store
	broker   Broker
	index    Index // nil behind a proxy
	router   Router
	evidence Evidence
	health   Health
	holds    *Holds
	wake     func(txn.Waiting)
	timing   txn.Timing
	metrics  *metrics.Metrics
	log      *slog.Logger

	availability *Availability
	goals        goals
	recounts     recounts
}

// New returns a Courier.
func New(ports Ports, timing txn.Timing, metrics *metrics.Metrics, log *slog.Logger) *Courier {
	holds := newHolds(ports.Connection, timing)

	return &Courier{
		store:    ports.Store,
		broker:   ports.Broker,
		index:    ports.Index,
		router:   ports.Router,
		evidence: ports.Evidence,
		health:   ports.Health,
		holds:    holds,
		wake:     ports.Wake,
		timing:   timing,
		metrics:  metrics,
		log:      log,

		availability: &Availability{broker: ports.Broker, router: ports.Router, health: ports.Health, holds: holds},
	}
}

// Holds returns which brokers are held for a repair.
func (d *Courier) Holds() *Holds { return d.holds }

// Health returns how the brokers are doing.
func (d *Courier) Health() Health { return d.health }

// Availability returns where the courier can deliver now.
func (d *Courier) Availability() *Availability { return d.availability }
