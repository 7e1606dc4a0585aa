package watermarks

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Tracker tracks the attempts of this process in memory. It is safe for
// concurrent use. No row is tracked until the process is registered.
type Tracker struct {
	first          time.Time     // no attempt began earlier
	exceptionLimit int           // limit on the number of exceptions
	wake           chan struct{} // asks for a flush: a message was delivered, or a row has to be handed over

	mu        sync.Mutex
	last      int64               // created_at of the newest attempt, in microseconds
	attempts  []*attempt          // under way, or visible but not yet flushed; sorted by created, which is unique
	tracked   map[string]*attempt // attempts with tracked rows, by transaction id
	handOvers []*attempt          // attempts that wait to be handed over
	stopped   bool                // no further row is tracked
	// A tracked row must begin before the ceiling, which is zero until the first
	// flush. It must not begin before mark, unless it is an exception. mark is the
	// latest watermark that was written, or may have been.
	mark, ceiling int64
	lastCeiling   int64 // ceiling of the last snapshot; no two snapshots have the same
	behind        bool  // there are visible messages that the last watermark has not passed
}

type attempt struct {
	created    int64
	id         string
	tracked    bool
	handedOver bool // it has to be handed over
	ended      bool
	excepted   bool  // each watermark that has passed the attempt names it as an exception
	visible    int64 // when its message became visible; 0: not yet, or unknown here
}

// NewTracker returns a Tracker that knows no attempt.
func NewTracker() *Tracker {
	return &Tracker{
		first:          time.Now().Truncate(time.Microsecond),
		exceptionLimit: maxExceptions,
		wake:           make(chan struct{}, 1),
		tracked:        make(map[string]*attempt),
	}
}

// Begin registers an attempt, and returns its start time, which identifies it
// among the registered ones. Each attempt has to end with Untrack or HandOver.
//
// If the clock was set back by up to a second, start times continue from the
// last one. After a larger step, such times would lie far in the future. So the
// attempt gets the present time and is not registered, and its row is not
// tracked.
func (s *Tracker) Begin() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := micros(time.Now())
	if now < s.last-maxClockStepBack.Microseconds() {
		for s.find(fromMicros(now)) != nil {
			now++
		}
		return fromMicros(now)
	}

	s.last = max(now, s.last+1)
	s.attempts = append(s.attempts, &attempt{created: s.last})
	return fromMicros(s.last)
}

// find returns the attempt that began at this time, or nil. The caller holds
// the mutex.
func (s *Tracker) find(began time.Time) *attempt {
	if i, ok := s.index(micros(began)); ok {
		return s.attempts[i]
	}
	return nil
}

func (s *Tracker) index(created int64) (i int, ok bool) {
	return slices.BinarySearchFunc(s.attempts, created, func(a *attempt, created int64) int {
		return cmp.Compare(a.created, created)
	})
}

// Track reports whether the attempt's row can be tracked. If so, the row must
// be written as tracked, or not at all.
func (s *Tracker) Track(began time.Time, id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	a := s.find(began)
	switch {
	case a == nil || a.ended || a.handedOver:
		return false
	case a.tracked:
		return true
	case s.stopped:
		return false
	case a.created < s.mark && !a.excepted, a.created >= s.ceiling:
		return false
	case s.tracked[id] != nil || len(s.attempts) > maxTrackedAttempts:
		return false
	}

	a.tracked = true
	a.id = id
	s.tracked[id] = a
	return true
}

// Explicit stops the tracking of an attempt whose row was not written as
// tracked after all. The row itself will say whether its message is pending.
func (s *Tracker) Explicit(began time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	a := s.find(began)
	if a == nil || a.ended || a.handedOver {
		return
	}

	if a.tracked {
		a.tracked = false
		delete(s.tracked, a.id)
	}
}

// EndAttempt implements txn.Store.
func (s *Tracker) EndAttempt(began time.Time, committed bool) {
	if committed {
		s.HandOver(began)
	} else {
		s.Untrack(began)
	}
}

// Untrack ends an attempt that has no tracked row, and will never have one.
func (s *Tracker) Untrack(began time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if a := s.find(began); a != nil && !a.handedOver {
		s.end(a)
	}
}

// end marks an attempt as ended, and forgets it unless its message is visible. The
// caller holds the mutex.
func (s *Tracker) end(a *attempt) {
	a.ended = true
	if a.visible != 0 {
		return
	}

	if a.tracked {
		delete(s.tracked, a.id)
	}
	if i, ok := s.index(a.created); ok {
		s.attempts = slices.Delete(s.attempts, i, i+1)
	}
}

// HandOver ends an attempt whose row may exist, and whose message is not known
// to be visible. It returns at once. A tracked row becomes pending as soon as
// the database can be written, and then another part of the service delivers
// it.
func (s *Tracker) HandOver(began time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handOver(s.find(began))
}

// HandOverRow is HandOver by transaction id. It ignores rows that this process
// does not track. Call it also for a row that has just become explicitly
// pending or delivered: a database crash could undo that change alone, whereas
// a handover is written in the same transaction as the watermark that relies on
// it.
func (s *Tracker) HandOverRow(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handOver(s.tracked[id])
}

// handOver hands over an attempt, if it is not nil. The caller holds the mutex.
func (s *Tracker) handOver(a *attempt) {
	switch {
	case a == nil || a.ended || a.handedOver:
	case a.tracked:
		a.handedOver = true
		s.handOvers = append(s.handOvers, a)
		pause.Wake(s.wake)
	default:
		s.end(a)
	}
}

// Delivered records when the message of a tracked row became visible. It returns
// false if the row may be explicitly pending, and so needs a delivered mark:
// this process does not track the row, or has handed it over, or its first
// lease has ended, so that another process may have claimed it.
func (s *Tracker) Delivered(id string, at time.Time, lease time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	a := s.tracked[id]
	if a == nil || a.handedOver {
		return false
	}

	if !a.ended {
		a.visible = micros(at)
		a.ended = true
		pause.Wake(s.wake)
	}

	return at.Before(fromMicros(a.created).Add(lease))
}

// VisibleAt returns when the message of a tracked row became visible. It
// returns zero if this process does not know, or has already flushed that time
// to the database.
func (s *Tracker) VisibleAt(id string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()

	if a := s.tracked[id]; a != nil && a.visible != 0 {
		return fromMicros(a.visible)
	}
	return time.Time{}
}

// AllVisible returns all times that VisibleAt knows, by id.
func (s *Tracker) AllVisible() map[string]time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()

	visible := make(map[string]time.Time)
	for id, a := range s.tracked {
		if a.visible != 0 {
			visible[id] = fromMicros(a.visible)
		}
	}
	return visible
}

// oldest returns the start time of the oldest attempt under way, or the present
// if there is none, in microseconds.
func (s *Tracker) oldest() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, a := range s.attempts {
		if !a.ended {
			return a.created
		}
	}
	return max(micros(time.Now()), s.last+1)
}

// snapshot is the content of one flush.
type snapshot struct {
	now                             int64 // time of the snapshot
	visible, passed, ended, ceiling int64 // see Watermark
	handOvers                       []*attempt
	exceptions                      []time.Time
	times                           []byte     // when messages became visible, see appendTimes; empty: none did
	late                            []*attempt // exceptions that have become visible
}

// watermark converts the snapshot to the form in which it is written.
func (w snapshot) watermark(durable bool) Watermark {
	m := Watermark{
		VisibleBefore: fromMicros(w.visible),
		PassedBefore:  fromMicros(w.passed),
		Exceptions:    w.exceptions,
		EndedBefore:   fromMicros(w.ended),
		Ceiling:       fromMicros(w.ceiling),
		Times:         w.times,
		Durable:       durable,
	}

	for _, a := range w.handOvers {
		m.HandOver = append(m.HandOver, a.id)
	}
	for _, a := range w.late {
		m.Late = append(m.Late, Late{CreatedAt: fromMicros(a.created), VisibleAt: fromMicros(a.visible)})
	}

	return m
}

// snapshot returns what has to be written now. After this call, no attempt
// begins before its watermark, and no further row before the watermark is
// tracked, except for exceptions. Rows that this flush hands over do not hold
// the watermark back. Once tracking has stopped and no tracked row is under
// way, the watermark equals the ceiling, so nobody has to look for rows of this
// process later.
func (s *Tracker) snapshot() snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := max(micros(time.Now()), s.last+1)
	s.last = now - 1
	s.lastCeiling = max(now+ceilingLead.Microseconds(), s.lastCeiling+1)

	w := snapshot{
		now:       now,
		visible:   now,
		ended:     now,
		ceiling:   s.lastCeiling,
		handOvers: s.handOvers[:min(len(s.handOvers), handOverBatchSize)],
	}
	if s.stopped {
		w.visible = w.ceiling
	}
	w.passed = w.visible

	handedOver := make(map[*attempt]bool, len(w.handOvers))
	for _, a := range w.handOvers {
		handedOver[a] = true
	}

	before := int64(0)
	for _, a := range s.attempts {
		switch {
		case !a.ended && !handedOver[a]:
			w.ended = min(w.ended, a.created)
			s.hold(&w, a)
		case a.visible == 0 || a.created >= w.passed:
		case a.excepted:
			w.late = append(w.late, a)
		default:
			w.times = appendTimes(w.times, before, a.created, a.visible)
			before = a.created
		}
	}

	s.mark = max(s.mark, w.passed)
	return w
}

// hold decides how an attempt under way affects the watermark. The attempt
// holds it back until exceptionAge, and then becomes an exception, if the limit
// allows. An attempt that is still untracked after maxUntrackedHold does
// neither, so its row will be explicit. snapshot passes the attempts oldest
// first, so the oldest become the exceptions. An attempt stays an exception as
// long as it may write a tracked row. The caller holds the mutex.
func (s *Tracker) hold(w *snapshot, a *attempt) {
	age := w.now - a.created
	if age >= exceptionAge.Microseconds() && len(w.exceptions) < s.exceptionLimit {
		a.excepted = true
	}

	switch {
	case !a.tracked && (s.stopped || age >= maxUntrackedHold.Microseconds()):
		a.excepted = false
		return
	case a.excepted:
		w.exceptions = append(w.exceptions, fromMicros(a.created))
	default:
		w.passed = min(w.passed, a.created)
	}

	w.visible = min(w.visible, a.created)
}

// markWritten records that a snapshot is in the database.
func (s *Tracker) markWritten(w snapshot) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.ceiling = w.ceiling

	for _, a := range w.handOvers {
		if !a.ended {
			s.end(a)
		}
	}
	s.handOvers = slices.Clone(s.handOvers[len(w.handOvers):])

	// Exceptions that became visible after the snapshot stay, because the
	// database still names them.
	for _, a := range w.late {
		a.excepted = false
	}

	s.behind = false
	s.attempts = slices.DeleteFunc(s.attempts, func(a *attempt) bool {
		done := a.visible != 0 && !a.excepted && a.created < w.passed
		if done {
			delete(s.tracked, a.id)
		}
		if a.visible != 0 && !done {
			s.behind = true
		}
		return done
	})
}

// isBehind reports whether there are visible messages that the last watermark
// has not passed.
func (s *Tracker) isBehind() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.behind
}

// stop ends the tracking of new rows, because the process ends.
func (s *Tracker) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
}

// hasHandOvers reports whether there are rows to hand over.
func (s *Tracker) hasHandOvers() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.handOvers) > 0
}
