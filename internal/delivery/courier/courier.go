// Package courier makes the messages of claimed rows visible, each once, and
// stores the results in the rows.
//
// It ends half messages (deliver.go) or sends bodies (send.go). If an earlier
// holder may have sent a message, it first looks for that message on the broker
// (doubt.go). It keeps the order of each key across both ways (lines.go), and
// lets workers go on without a slow broker (prompt.go).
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
	holds    *Holds
	wake     func(txn.Waiting)
	timing   txn.Timing
	metrics  *metrics.Metrics
	log      *slog.Logger

	availability *Availability
	pace         *pace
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
		holds:    holds,
		wake:     ports.Wake,
		timing:   timing,
		metrics:  metrics,
		log:      log,
		pace:     &pace{margin: timing.PaceMargin, byBroker: make(map[string]*brokerPace)},
		availability: &Availability{
			broker:   ports.Broker,
			router:   ports.Router,
			evidence: ports.Evidence,
			holds:    holds,
			timing:   timing,
			paused:   make(map[txn.Group]*backoff),
		},
	}
}

// Holds returns which brokers are held for a repair.
func (d *Courier) Holds() *Holds { return d.holds }

// Availability returns where the courier can deliver now.
func (d *Courier) Availability() *Availability { return d.availability }
