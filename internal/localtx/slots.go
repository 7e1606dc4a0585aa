package localtx

import (
	"context"
	"slices"
	"sync"

	"github.com/txsvc/txsvc/internal/util/quota"
)

// slots shares the pool's connections among the kinds, so that a kind that waits
// for a lock does not stop the others. It is safe for concurrent use.
type slots struct {
	conns  func() int32 // the number of connections that the pool may have now
	shared bool         // there are several kinds

	mu      sync.Mutex
	used    int
	held    map[string]int // by kind
	waiting []*slotWaiter  // oldest first
}

type slotWaiter struct {
	holder  string
	granted chan struct{}
}

func newSlots(conns func() int32, shared bool) *slots {
	return &slots{conns: conns, shared: shared, held: make(map[string]int)}
}

// size is the number of connections that local transactions may use at once. The
// rest stays free for work that has to go on while they hang: answers about known
// transactions, check-backs and deliveries.
func (s *slots) size() int {
	conns := int(s.conns())
	return max(1, conns-max(1, conns/8))
}

func (s *slots) mayTake(holder string) bool {
	size := s.size()
	if !s.shared {
		return s.used < size
	}
	return s.used < size && quota.IsFair(s.held[holder], size-s.used, size)
}

// take waits for a slot, and reports whether it got one before ctx ended.
func (s *slots) take(ctx context.Context, holder string) bool {
	s.mu.Lock()
	if len(s.waiting) == 0 && s.mayTake(holder) {
		s.used++
		s.held[holder]++
		s.mu.Unlock()
		return true
	}

	w := &slotWaiter{holder, make(chan struct{})}
	s.waiting = append(s.waiting, w)
	s.grant()
	s.mu.Unlock()

	select {
	case <-w.granted:
		return true
	case <-ctx.Done():
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	i := slices.Index(s.waiting, w)
	if i >= 0 {
		s.waiting = slices.Delete(s.waiting, i, i+1)
	}

	return i < 0
}

func (s *slots) free(holder string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.used--
	s.held[holder]--
	s.grant()
}

// grant gives free slots to the waiters whose kinds hold the fewest.
func (s *slots) grant() {
	for len(s.waiting) > 0 && s.used < s.size() {
		next := slices.MinFunc(s.waiting, func(a, b *slotWaiter) int { return s.held[a.holder] - s.held[b.holder] })
		if !s.mayTake(next.holder) {
			return
		}

		s.used++
		s.held[next.holder]++
		s.waiting = slices.DeleteFunc(s.waiting, func(w *slotWaiter) bool { return w == next })
		close(next.granted)
	}
}
