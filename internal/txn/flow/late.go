package flow

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file finds out when a request should do without its half message,
// although the broker might store one.

// isSlow reports whether half messages hold requests up: this request has queued
// behind others, or the broker's reply to another one is overdue.
func (s *Service) isSlow(r *submission, broker string) bool {
	return time.Since(r.arrivedAt) > s.config.Timing.FallbackAfter || s.overdue.exist(broker)
}

// watchCall keeps a slow call to the broker from holding up other requests, if
// the attempt's kind has a fallback. Once the reply is overdue, those requests
// use the outbox, and the next one of the key gets its turn. The call itself goes
// on, because giving it up would leave its message in doubt. endTurn may be nil.
func (s *Service) watchCall(a *txn.Attempt, endTurn func()) (answered func()) {
	if a.Kind.Fallback != txn.FallbackOutbox {
		return func() {}
	}

	broker := a.Route.Queue.Broker
	timer := time.AfterFunc(s.config.Timing.FallbackAfter, func() {
		s.overdue.add(broker, 1)
		if endTurn != nil {
			endTurn() // the lock in the database keeps the order, not the turn
		}
	})

	return func() {
		if !timer.Stop() {
			s.overdue.add(broker, -1)
		}
	}
}

// overdueCalls counts the calls to each broker whose replies are overdue. The
// zero value is ready, and it is safe for concurrent use.
type overdueCalls struct {
	mu       sync.Mutex
	byBroker map[string]int
}

func (o *overdueCalls) add(broker string, n int) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.byBroker == nil {
		o.byBroker = make(map[string]int)
	}
	o.byBroker[broker] += n
}

func (o *overdueCalls) exist(broker string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()

	return o.byBroker[broker] > 0
}

// smallBodySize is the size in bytes of a body that every broker is expected to take.
const smallBodySize = 1 << 10

// provenSize is the size of the largest body that a broker has stored for a
// kind. A larger body gets a half message even when it is late. If the broker
// refuses it, the client is then told so, and no committed message is parked.
// The zero value is ready, and it is safe for concurrent use.
type provenSize struct{ bytes atomic.Int64 }

func (p *provenSize) covers(size int) bool { return int64(size) <= max(p.bytes.Load(), smallBodySize) }

// add notes a stored body. A race can keep the smaller of two sizes, which only
// costs another half message.
func (p *provenSize) add(size int) {
	if !p.covers(size) {
		p.bytes.Store(int64(size))
	}
}
