package rows

import (
	"sync"
	"time"
)

const (
	// busyMarkInterval is the average time between two marks below which a
	// process counts as busy: 500 marks per second.
	busyMarkInterval = 2 * time.Millisecond
	// contentionMemory is how long marks stay urgent after a request had to wait.
	contentionMemory = time.Second
)

// markPace decides whether the marks of ordered rows are urgent. The next
// request of a key may reach another replica, which has to wait for the mark.
// But urgent marks share their statement with few others, which costs the
// database more. So a busy process takes its time, as long as its requests find
// their keys free.
//
// The zero value is ready, and it is safe for concurrent use.
type markPace struct {
	mu          sync.Mutex
	busy        bool
	writtenAt   time.Time
	contendedAt time.Time
}

// recordWrite records that a statement writes this number of marks now.
func (p *markPace) recordWrite(marks int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := time.Now()
	p.busy = now.Sub(p.writtenAt) < time.Duration(marks)*busyMarkInterval
	p.writtenAt = now
}

// recordContention records that a request has found earlier rows in its key.
func (p *markPace) recordContention() {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.contendedAt = time.Now()
}

func (p *markPace) isUrgent() bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	return !p.busy || time.Since(p.contendedAt) < contentionMemory
}
