package courier

import (
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Holds knows which brokers must get no messages, because they may have lost
// earlier ones. Each new connection to a broker is held until the watch of
// package repair releases it. Only the watch calls Hold and Release.
//
// A nil Holds lets all messages pass. Holds is safe for concurrent use.
type Holds struct {
	connection   func(broker string) uint64
	writeTimeout time.Duration

	mu       sync.RWMutex
	byBroker map[string]hold
}

type hold struct {
	connection uint64    // the last one that the watch has looked at
	releasedAt time.Time // since when messages may use that connection; zero: they wait
}

func newHolds(connection func(broker string) uint64, timing txn.Timing) *Holds {
	if connection == nil {
		return nil
	}

	return &Holds{connection: connection, writeTimeout: timing.WriteTimeout, byBroker: make(map[string]hold)}
}

// Hold makes the messages to a broker wait. Only resent messages may use the
// connection.
func (h *Holds) Hold(broker string, connection uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.byBroker[broker] = hold{connection: connection}
}

// Release lets all messages use the connection.
func (h *Holds) Release(broker string, connection uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.byBroker[broker] = hold{connection: connection, releasedAt: time.Now()}
}

func (h *Holds) stateOf(broker string) hold {
	h.mu.RLock()
	defer h.mu.RUnlock()

	return h.byBroker[broker]
}

// InOrder reports whether an ordered message may be sent to the broker. since
// is a time before the check that no earlier message of its key is pending. A
// repair makes such messages pending again, so an older check is worth nothing.
func (h *Holds) InOrder(broker string, since time.Time) bool {
	if h == nil {
		return true
	}

	state := h.stateOf(broker)
	released := !state.releasedAt.IsZero() && !since.Before(state.releasedAt)

	return released && h.connection(broker) == state.connection
}

// HoldsBroker reports whether the messages to the broker have to wait now.
func (h *Holds) HoldsBroker(broker string) bool {
	return h != nil && !h.InOrder(broker, time.Now())
}

// HoldsLease reports whether a message has to wait, although it is leased.
func (h *Holds) HoldsLease(broker string, ordered bool, lease txn.Lease) bool {
	if h == nil || !ordered {
		return h.HoldsBroker(broker)
	}

	return !h.InOrder(broker, lease.WriteBefore.Add(-h.writeTimeout))
}

// HoldsClaim reports whether the claimed message has to wait. A resent message
// waits only if its connection has ended.
func (h *Holds) HoldsClaim(c *txn.Claim) bool {
	broker := c.Message.Queue.Broker
	if h == nil || !c.Resent {
		return h.HoldsLease(broker, c.Ordered, c.Lease)
	}

	return h.connection(broker) != h.stateOf(broker).connection
}
