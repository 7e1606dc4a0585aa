package courier

import (
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Holds knows which brokers must get no messages, because they may have lost
// earlier ones. Each new connection to a broker is held until the watch of
// package repair releases it, at first perhaps only for the topics that have lost
// nothing. Only the watch calls Hold and Release.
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
	except     []string  // the topics that still wait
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

// Release lets all messages use the connection, except those of some topics.
func (h *Holds) Release(broker string, connection uint64, except ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.byBroker[broker] = hold{connection: connection, releasedAt: time.Now(), except: except}
}

func (h *Holds) stateOf(broker string) hold {
	h.mu.RLock()
	defer h.mu.RUnlock()

	return h.byBroker[broker]
}

// InOrder reports whether an ordered message may be sent to the topic on the
// broker. An empty topic stands for all topics. since is a time before the check
// that no earlier message of its key is pending. A repair makes such messages
// pending again, so an older check is worth nothing.
func (h *Holds) InOrder(g txn.Group, since time.Time) bool {
	if h == nil {
		return true
	}

	state := h.stateOf(g.Broker)
	released := !state.releasedAt.IsZero() && !since.Before(state.releasedAt)
	excepted := slices.Contains(state.except, g.Topic) || g.Topic == "" && len(state.except) > 0

	return released && !excepted && h.connection(g.Broker) == state.connection
}

// HoldsTopic reports whether the topic's messages to the broker have to wait now.
func (h *Holds) HoldsTopic(g txn.Group) bool { return !h.InOrder(g, time.Now()) }

// HoldsBroker reports whether the messages of any topic to the broker have to
// wait now.
func (h *Holds) HoldsBroker(broker string) bool { return h.HoldsTopic(txn.Group{Broker: broker}) }

// HoldsLease reports whether a message has to wait, although it is leased.
func (h *Holds) HoldsLease(g txn.Group, ordered bool, lease txn.Lease) bool {
	if h == nil || !ordered {
		return h.HoldsTopic(g)
	}

	return !h.InOrder(g, lease.WriteBefore.Add(-h.writeTimeout))
}

// HoldsClaim reports whether the claimed message has to wait. A resent message
// waits only if its connection has ended.
func (h *Holds) HoldsClaim(c *txn.Claim) bool {
	g := GroupOf(&c.Message)
	if h == nil || !c.Resent {
		return h.HoldsLease(g, c.Ordered, c.Lease)
	}

	return h.connection(g.Broker) != h.stateOf(g.Broker).connection
}
