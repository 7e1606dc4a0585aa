// Package quota divides the memory that a process may use for the bodies of messages.
//
// Each source of bodies has its own part, so a backlog never takes the room of
// requests. A body is copied on its way between client, database and broker, so
// the process needs about twice the sum of the parts.
package quota

import (
	"context"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

// The parts, in bytes.
const (
	Requests = 128 << 20 // bodies, further messages and answers of the requests in flight
	Backlogs = 64 << 20  // messages that were read from the database, and are being sent
	Outbox   = 32 << 20  // messages that the outbox sends straight from memory
	Async    = 64 << 20  // accepted messages of mode async
	Parsing  = 64 << 20  // JSON texts that are being parsed; see WaitToParse

	// Heap is the size of the heap near which the garbage collector runs as
	// often as it has to. It leaves room below the chart's limit of 1 GiB.
	Heap = 768 << 20
)

// Pool hands out one part. It is safe for concurrent use. A nil Pool has no limit.
type Pool struct {
	free *semaphore.Weighted
	size int64
	held atomic.Int64

	mu      sync.Mutex
	holders map[string]int64 // bytes; see ShareFor
}

// New returns a Pool of the given number of bytes.
func New(bytes int64) *Pool {
	return &Pool{free: semaphore.NewWeighted(bytes), size: bytes, holders: make(map[string]int64)}
}

// Held returns the bytes that all shares have reserved.
func (p *Pool) Held() int64 { return p.held.Load() }

// Share returns an empty share of the pool. The caller must free it.
func (p *Pool) Share() *Share {
	if p == nil {
		return nil
	}
	return &Share{pool: p}
}

// ShareFor is like Share, but the share grows only while that is fair to the
// other holders; see [IsFair]. An empty holder has no such limit.
func (p *Pool) ShareFor(holder string) *Share {
	share := p.Share()
	if share != nil {
		share.holder = holder
	}

	return share
}

// Share counts the bytes that one request or batch has reserved. It is not safe
// for concurrent use. A nil Share has no limit.
type Share struct {
	pool   *Pool
	holder string
	held   int64
}

// Grow reserves more bytes. It reports false, and reserves nothing, if the pool
// lacks them now.
func (s *Share) Grow(bytes int) bool {
	if s == nil {
		return true
	}

	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()

	return s.growLocked(bytes)
}

// GrowOrFree is like Grow, but a refusal frees the share in the same step.
// Otherwise all shares that grow at that moment would be refused together.
func (s *Share) GrowOrFree(bytes int) bool {
	if s == nil {
		return true
	}

	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()

	if s.growLocked(bytes) {
		return true
	}

	s.pool.free.Release(s.held)
	s.addLocked(-s.held)

	return false
}

func (s *Share) growLocked(bytes int) bool {
	left := int(s.pool.size-s.pool.Held()) - bytes
	if s.holder != "" && !IsFair(int(s.pool.holders[s.holder])+bytes, left, int(s.pool.size)) {
		return false
	}
	if !s.pool.free.TryAcquire(int64(bytes)) {
		return false
	}
	s.addLocked(int64(bytes))

	return true
}

// Wait reserves more bytes, and queues until the pool has them. Before a
// read, wait for the most that the read can return.
func (s *Share) Wait(ctx context.Context, bytes int) error {
	if s == nil {
		return nil
	}

	if err := s.pool.free.Acquire(ctx, int64(bytes)); err != nil {
		return err
	}

	s.add(int64(bytes))
	return nil
}

// Keep gives back all but the given number of bytes.
func (s *Share) Keep(bytes int) {
	if s != nil && s.held > int64(bytes) {
		spare := s.held - int64(bytes)
		s.add(-spare)
		s.pool.free.Release(spare)
	}
}

// Free gives back all bytes.
func (s *Share) Free() { s.Keep(0) }

func (s *Share) add(bytes int64) {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()

	s.addLocked(bytes)
}

func (s *Share) addLocked(bytes int64) {
	s.held += bytes
	s.pool.held.Add(bytes)

	s.pool.holders[s.holder] += bytes
	if s.pool.holders[s.holder] == 0 {
		delete(s.pool.holders, s.holder)
	}
}
