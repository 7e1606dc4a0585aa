package selector

import (
	"math/rand/v2"
	"sync/atomic"

	"github.com/txsvc/txsvc/internal/txn"
)

// roundRobin picks the queues in turn, without regard to the shard key.
type roundRobin struct {
	next atomic.Uint64
}

// newRoundRobin starts at a random queue, so that replicas which start together
// do not all use the same one.
func newRoundRobin() txn.Selector {
	r := &roundRobin{}
	r.next.Store(rand.Uint64N(1 << 32))
	return r
}

func (r *roundRobin) Name() string { return TypeRoundRobin }

func (r *roundRobin) Select(queues []txn.Queue, _ txn.SelectorInput) (txn.Route, error) {
	n := len(queues)
	if n == 0 {
		return txn.Route{}, noQueueError()
	}

	i := int(r.next.Add(1) % uint64(n))
	reason := explain("counter mod ", n, " = ", i)

	return txn.Route{Queue: queues[i], Selector: TypeRoundRobin, Reason: reason}, nil
}
