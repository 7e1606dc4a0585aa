package worker

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/quota"
)

const (
	// backlogSlots is the number of backlogs that read messages at the same time, and
	// also the number that store results.
	backlogSlots = 2

	// backlogMemory leaves room for messages that are in no backlog.
	backlogMemory = quota.Backlogs - 2*txn.ClaimBytes
	// messageOverhead is about the memory of a message without its body, in bytes.
	messageOverhead = 1 << 10
	// MaxBacklogStep is the largest number of messages in one step of a backlog.
	MaxBacklogStep = 4000
	// maxStepMemory is the most that one step can read.
	maxStepMemory = max(txn.ClaimBytes+txn.MaxMessageSize+ClaimLimit*messageOverhead,
		txn.PublishedBytes+MaxBacklogStep*messageOverhead)

	// minLead is the number of messages that backlogs send for each new row, at least.
	minLead = 1.5
	// maxRestFactor limits a rest, as a multiple of the database's time for the steps
	// before it.
	maxRestFactor = 3
	// queueCheckInterval is the pause between two looks at the requests during a rest.
	queueCheckInterval = 2 * time.Millisecond
)

// Backlogs limits the steps of all groups that have more messages than one step
// takes. It limits their memory and their use of the database, but not their
// waiting: while one step waits for its broker, the others go on.
//
// Requests come first, so no step begins while they queue. Two limits of that rest
// let a backlog end under any load. Backlogs stay ahead of the rows that this
// process adds to them. And they keep a quarter of their speed, because other
// messages come unannounced, such as those that are published in SQL.
//
// Backlogs is safe for concurrent use.
type Backlogs struct {
	areRequestsQueueing func() bool
	timing              txn.Timing
	memory              *quota.Pool

	// A step that waits for memory holds a slot for reading. So the steps that are
	// about to free memory have slots of their own.
	reading chan struct{}
	storing chan struct{}

	// These fields describe the time since the last rest.
	mu     sync.Mutex
	added  int           // rows
	sent   int           // messages
	worked time.Duration // in the database
}

// NewBacklogs returns a Backlogs. If areRequestsQueueing is nil, steps never rest.
func NewBacklogs(areRequestsQueueing func() bool, timing txn.Timing) *Backlogs {
	return &Backlogs{
		areRequestsQueueing: areRequestsQueueing,
		timing:              timing,
		memory:              quota.New(backlogMemory),
		reading:             make(chan struct{}, backlogSlots),
		storing:             make(chan struct{}, backlogSlots),
	}
}

// Admit waits until a step may read its messages. Steps are admitted in the order
// in which they ask. The caller must call End of the permit.
func (b *Backlogs) Admit(ctx context.Context) (*Permit, error) {
	select {
	case b.reading <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	p := &Permit{backlogs: b, memory: b.memory.Share(), holdsSlot: true}
	if err := p.memory.Wait(ctx, maxStepMemory); err != nil {
		p.End()
		return nil, err
	}

	for began := time.Now(); !b.endRest(time.Since(began)); {
		if !pause.For(ctx, queueCheckInterval) {
			p.End()
			return nil, ctx.Err()
		}
	}
	p.admittedAt = time.Now()

	return p, nil
}

// endRest ends a rest of this length, unless the rest has to go on.
func (b *Backlogs) endRest(rested time.Duration) (hasEnded bool) {
	areQueueing := b.areRequestsQueueing != nil && b.areRequestsQueueing()

	b.mu.Lock()
	defer b.mu.Unlock()

	isAhead := float64(b.sent) > minLead*float64(b.added)
	if areQueueing && isAhead && rested < min(maxRestFactor*b.worked, b.timing.FirstBackoff) {
		return false
	}

	b.added = 0
	b.sent = 0
	b.worked = 0

	return true
}

// AddRow records that this process has left a new row in the database.
func (b *Backlogs) AddRow() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.added++
}

func (b *Backlogs) record(sent int, worked time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.sent += sent
	b.worked += worked
}

// Permit belongs to one step of a backlog. It is not safe for concurrent use. A nil
// Permit stands for a step without a backlog, and has no limits.
type Permit struct {
	backlogs   *Backlogs
	memory     *quota.Share
	holdsSlot  bool
	admittedAt time.Time
}

// FreeSlot lets another step read. Call it before a wait that may be long.
func (p *Permit) FreeSlot() {
	if p != nil && p.holdsSlot {
		p.holdsSlot = false
		<-p.backlogs.reading
	}
}

// EndRead records what the step has read. It frees the slot and the spare memory.
func (p *Permit) EndRead(messages, bodyBytes int) {
	if p == nil {
		return
	}

	p.backlogs.record(0, time.Since(p.admittedAt))
	p.memory.Keep(bodyBytes + messages*messageOverhead)
	p.FreeSlot()
}

// Store runs the statements that store the results of the sent messages. It waits
// for a slot only for a while, because the messages' leases are running.
func (p *Permit) Store(sent int, store func()) {
	if p == nil {
		store()
		return
	}

	b := p.backlogs
	select {
	case b.storing <- struct{}{}:
		defer func() { <-b.storing }()
	case <-time.After(b.timing.LeaseUpdateTimeout):
	}

	began := time.Now()
	store()
	b.record(sent, time.Since(began))
}

// End frees all that the step holds.
func (p *Permit) End() {
	if p != nil {
		p.FreeSlot()
		p.memory.Free()
	}
}
