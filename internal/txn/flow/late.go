package flow

import (
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
)

// This file finds out when a request should do without its half message,
// although the broker might store one.

// isLate reports whether a request with a fallback should use it: the request has
// queued behind others, or its broker is slow.
func (s *Service) isLate(r *submission, broker string) bool {
	return time.Since(r.arrivedAt) > s.config.Timing.FallbackAfter || s.config.Health.State(broker) == health.Slow
}

// watchCall reports a call of the attempt to the broker's health record. If the kind
// has a fallback, a long call also releases the key lock for the next request. The
// call itself goes on, because giving it up would leave its message in doubt.
// unlockKey may be nil.
func (s *Service) watchCall(a *txn.Attempt, unlockKey func()) (end func(succeeded bool)) {
	endCall := s.config.Health.BeginCall(a.Route.Queue.Broker)
	if unlockKey == nil || a.Kind.Fallback != txn.FallbackOutbox {
		return endCall
	}

	// The lock in the database keeps the order, not the one in this process.
	timer := time.AfterFunc(s.config.Timing.FallbackAfter, unlockKey)

	return func(succeeded bool) {
		timer.Stop()
		endCall(succeeded)
	}
}

// smallBodySize is the size in bytes of a body that every broker is expected to take.
const smallBodySize = 1 << 10

// provenSize is the size of the largest body that a broker has stored for a
// kind. A larger body gets a half message even when it is late. If the broker
// refuses it, the client is then told so, and no committed message is parked.
// The zero value is ready, and it is safe for concurrent use.
type provenSize struct{ bytes atomic.Int64 }

func (p *provenSize) covers(size int) bool { return int64(size) <= max(p.bytes.Load(), smallBodySize) }

// add records a stored body. A race can keep the smaller of two sizes, which only
// costs another half message.
func (p *provenSize) add(size int) {
	if !p.covers(size) {
		p.bytes.Store(int64(size))
	}
}
