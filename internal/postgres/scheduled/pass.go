package scheduled

import "time"

// Among dead rows, a pass from the floor reads all messages of the last seconds, so
// such passes have to be rare.
const (
	// Without order, one pass per floorInterval begins at the floor. The others find
	// the messages that have committed within commitSlack after their times.
	floorInterval = time.Second
	commitSlack   = 500 * time.Millisecond
	// In an ordered topic, such a short pass could let a message overtake an earlier
	// one. So each pass begins at the floor, and waits after it has found messages.
	orderedInterval = 150 * time.Millisecond
)

// longestPass limits the throttles of one pass, because the messages that it has
// missed wait for its end. One search in a stalled database can earn a throttle of many
// minutes, and each message of a busy key adds to it.
const longestPass = 10 * time.Second

// position is the location of a message in the index transactions_scheduled. The
// zero value is before all messages.
type position struct {
	deliverAt time.Time
	seq       int64
}

// pass is one walk through the messages of a topic, in the order of their times.
//
// The next pass finds the messages that were locked, or whose transactions have
// committed late. Usually each look begins a new pass. But a pass lasts longer
// if its front was costly, because of the messages of a locked key, or of index
// entries that no vacuum has removed. So these do not delay other messages.
type pass struct {
	front    position // where the pass began
	position position
	beganAt  time.Time
	endsAt   time.Time
	floorAt  time.Time // from then on, the next pass begins at the floor
	isShort  bool      // it began behind the floor
	// isUnordered is true if the topic's latest batch had no order.
	isUnordered bool
	nextAt      time.Time // among dead rows, the next pass begins no sooner
	// busyKeys were locked during this pass. Their later messages wait for the
	// next pass too, so that they do not overtake earlier ones.
	busyKeys   map[int64]bool
	hasSkipped bool // due messages wait for the next pass
	isBehind   bool // more messages are due behind the position
}

func newPass(now, floor time.Time) *pass {
	front := position{deliverAt: floor}
	return &pass{
		front:    front,
		position: front,
		beganAt:  now,
		endsAt:   now,
		floorAt:  now.Add(floorInterval),
		busyKeys: make(map[int64]bool),
	}
}

// next returns the pass that follows p. The floor is zero without dead rows.
func (p *pass) next(now, floor time.Time) *pass {
	recent := p.position.deliverAt.Add(-commitSlack)
	hasRecentDeadRows := !floor.IsZero() && floor.Before(recent)

	next := newPass(now, floor)
	if hasRecentDeadRows && p.isUnordered && !p.hasSkipped && now.Before(p.floorAt) {
		next = newPass(now, recent)
		next.floorAt = p.floorAt
		next.isShort = true
	}
	next.isUnordered = p.isUnordered

	return next
}

func (p *pass) hasEnded(now time.Time) bool {
	return !p.isBehind && !now.Before(p.endsAt)
}

// extend delays the next pass by the throttle of work that it would repeat.
func (p *pass) extend(throttle time.Duration) {
	p.endsAt = p.beganAt.Add(min(p.endsAt.Sub(p.beganAt)+throttle, longestPass))
}

// advance moves the position behind a batch.
func (p *pass) advance(b *dueBatch) {
	for _, keyLock := range b.busy {
		p.busyKeys[keyLock] = true
	}

	p.position = b.end
	p.isBehind = b.isFull
	p.isUnordered = !b.ordered
	if b.ordered {
		p.nextAt = time.Now().Add(orderedInterval)
	}
	p.hasSkipped = p.hasSkipped || b.released < b.seen
}

// catchUp moves the position to the database's time, up to which nothing is due.
func (p *pass) catchUp(now time.Time) {
	p.isBehind = false
	if now.After(p.position.deliverAt) {
		p.position = position{deliverAt: now}
	}
}
