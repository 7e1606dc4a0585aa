// Package gate admits requests. It limits how many work at once, queues a short
// burst, and refuses the rest before any work is done for them.
package gate

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// The constants of a Gate. docs/internals/protocol.md#decisions explains its
// design, and docs/benchmark.md has measurements.
const (
	// Changes of the limit. A request's ratio is its time divided by the time
	// without load.
	minWindow       = 100 * time.Millisecond // shortest time between two changes
	minSamples      = 20                     // fewest requests in a window that allow a change
	raiseBelowRatio = 2.0                    // the limit may rise while the average ratio is below this
	lowerAboveRatio = 3.0                    // the limit falls when the average ratio is above this
	maxRatio        = 10.0                   // caps each ratio, so that a few lock waits do not skew the average
	stepDivisor     = 8                      // each change is an eighth of the limit
	baselineDrift   = 1.0001                 // growth of Class.baseline per window under load, so that old values fade

	// Stuck requests.
	sweepInterval   = 20 * time.Millisecond  // between two searches for stuck requests while others wait
	stuckFactor     = 8                      // a request counts as stuck after this multiple of the recent average
	minStuckAge     = 100 * time.Millisecond // lowest age at which a request counts as stuck
	initialStuckAge = time.Second            // age at which a request counts as stuck while there is no average yet

	// The size of the queue, as a multiple of the limit.
	queueFactor      = 8
	trialQueueFactor = 1    // during a trial: after a shut gate has opened again
	shutQueueFactor  = 0.25 // while the gate is shut

	// Pauses, in which the gate is shut.
	calmPeriod = time.Second // the gate forgets earlier pauses after this time without a refusal
	firstPause = time.Second // it doubles with each further pause
	maxPause   = 16 * time.Second
)

// Config has the limits of a Gate.
type Config struct {
	MaxInFlight int // upper bound on admitted and waiting requests together
	// Requests that may always work at once; 0: the same as MaxInFlight, so
	// that no request waits.
	MinConcurrency int
	MaxWait        time.Duration // longest wait of a request
	Noun           string        // plural noun for the refused requests, used in error messages
}

// Gate limits how many requests work at once. Other requests wait for a moment,
// and when there are too many, the gate refuses some before any work is done
// for them. It is safe for concurrent use.
//
// The limit moves between MinConcurrency and MaxInFlight. It follows from how
// long requests take, compared with their time without load. A request that
// takes many times as long as usual is stuck: it waits for something else, such
// as a stopped broker, and needs no capacity. Stuck requests do not count
// towards the limit, so they do not hold up others.
//
// Requests beyond the limit wait in a queue, first come first served. That is
// enough for a short burst, or for a client with many connections. When the
// queue is full, the gate refuses new requests. After it has refused as many as
// the queue holds, the load is no mere burst, and the gate is shut for a while:
// it refuses most waiting requests, and all new ones beyond a few, because a
// long wait makes each request slow and serves no more of them. Then the gate
// opens again. If the queue fills up once more, the next pause is longer.
type Gate struct {
	config  Config
	metrics *metrics.Gate

	mu             sync.Mutex
	limit          float64       // how many counted passes are allowed
	counted        []*Pass       // passes that count towards the limit
	inside         int           // all passes that have not left, counted or not
	waiting        []*Pass       // in the order in which they came
	sweepScheduled bool          // the timer that calls Gate.sweep is running
	lastStuckCheck time.Time     // last search for stuck requests
	shutUntil      time.Time     // the gate is shut until then
	excess         int           // requests refused since the queue became full
	lastArrival    time.Time     // time of the last call of Enter
	lastRefusal    time.Time     // time of the last refusal
	nextPause      time.Duration // length of the next time that the gate is shut

	// The current window: the period of measurements that ends with the next
	// adjustment of the limit.
	windowStart time.Time
	peak        int  // highest number of counted passes
	hasQueued   bool // a request had to wait
	classes     []*Class
}

// Class is a class of requests that take similar time, so that they can be
// compared with one another.
type Class struct {
	inside   int     // passes that have not left
	baseline float64 // seconds that a request takes without load; 0: not known
	recent   float64 // recent average in seconds
	ratios   float64 // sum over the window of each request's time divided by the time without load
	sum      float64 // sum of the times in the window, in seconds
	samples  int     // number of requests in the window
	excluded int     // samples that are not in ratios
}

// Pass is a request that a Gate has let in.
type Pass struct {
	gate     *Gate
	class    *Class
	begin    time.Time
	usual    time.Duration // Class.recent at the admission
	index    int           // in Gate.counted; -1: not counted
	excluded bool          // the request waited for something other than capacity, so it is left out of Class.ratios
	decided  chan struct{} // closed when a waiting request is admitted or refused
	err      error         // why the request was refused
}

// New returns an open Gate.
func New(config Config, metrics *metrics.Gate) *Gate {
	if config.MinConcurrency <= 0 || config.MinConcurrency > config.MaxInFlight {
		config.MinConcurrency = config.MaxInFlight
	}

	g := &Gate{config: config, limit: float64(config.MinConcurrency), nextPause: firstPause, metrics: metrics}
	g.metrics.Limit.Set(g.limit)
	return g
}

// NewClass returns a new class of comparable requests. It must be called before the
// first Enter.
func (g *Gate) NewClass() *Class {
	s := &Class{}
	g.classes = append(g.classes, s)
	return s
}

// Refusal returns the error with which Enter would refuse a request right now,
// or nil. Callers use it to save themselves work, such as reading a body. An
// error counts as a refused request.
func (g *Gate) Refusal() error {
	g.mu.Lock()
	defer g.mu.Unlock()

	return g.refusal(time.Now())
}

// Enter returns when the request is admitted; the caller must then call Leave.
// Errors are *Error with CodeOverloaded, or with CodeConflict when ctx has
// ended.
func (g *Gate) Enter(ctx context.Context, class *Class) (*Pass, error) {
	g.mu.Lock()
	p := &Pass{gate: g, class: class, begin: time.Now(), index: -1}
	g.lastArrival = p.begin

	err := g.refusal(p.begin)
	if err == nil && g.isCrowdedBy(class) {
		err = g.refuse(g.metrics.Full, p.begin)
	}
	if err != nil {
		g.mu.Unlock()
		return nil, err
	}

	if len(g.counted) >= int(g.limit) {
		g.uncountStuck(p.begin)
	}
	if len(g.waiting) == 0 && len(g.counted) < int(g.limit) {
		g.admit(p)
		g.mu.Unlock()
		return p, nil
	}

	p.decided = make(chan struct{})
	g.waiting = append(g.waiting, p)
	g.metrics.Waiting.Set(float64(len(g.waiting)))
	g.hasQueued = true
	g.scheduleSweep()
	g.mu.Unlock()

	select {
	case <-p.decided:
	case <-ctx.Done():
		if g.quit(p) {
			return nil, txn.Errorf(txn.CodeConflict, "the request was cancelled before it began; nothing was changed")
		}
		<-p.decided
	}

	if p.err != nil {
		return nil, p.err
	}
	return p, nil
}

// isCrowdedBy reports whether the class would take the last slots from the others.
func (g *Gate) isCrowdedBy(class *Class) bool {
	const minShared = 64 // a smaller limit is exact
	shared := len(g.classes) > 1 && g.config.MaxInFlight >= minShared

	return shared && !quota.IsFair(class.inside, g.config.MaxInFlight-g.inside, g.config.MaxInFlight)
}

// LastArrival returns when the last request arrived.
func (g *Gate) LastArrival() time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()

	return g.lastArrival
}

// HasQueue reports whether requests are waiting, or one was just refused. A shut
// gate has hardly a queue, but refuses requests instead.
func (g *Gate) HasQueue() bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	return len(g.waiting) > 0 || time.Since(g.lastRefusal) < calmPeriod
}

// Working returns the number of requests that count towards the limit.
func (g *Gate) Working() int {
	g.mu.Lock()
	defer g.mu.Unlock()

	return len(g.counted)
}

// quit removes a waiting pass. It returns false if the pass was already
// admitted or refused.
func (g *Gate) quit(p *Pass) bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	i := slices.Index(g.waiting, p)
	if i >= 0 {
		g.waiting = slices.Delete(g.waiting, i, i+1)
		g.metrics.Waiting.Set(float64(len(g.waiting)))
	}
	return i >= 0
}

// refusal returns the error for a request that arrives now, or nil if it may
// enter or wait.
func (g *Gate) refusal(now time.Time) error {
	if now.Sub(g.lastRefusal) >= calmPeriod {
		g.shutUntil = time.Time{}
		g.nextPause = firstPause
	}

	isShut := now.Before(g.shutUntil)
	queueSize := queueFactor * int(g.limit)
	if g.nextPause > firstPause { // just reopened: keep the queue short, in case the overload goes on
		queueSize = trialQueueFactor * int(g.limit)
	}
	if isShut {
		queueSize = int(shutQueueFactor * g.limit)
	}

	waiting := len(g.waiting)
	hasRoom := waiting == 0 && len(g.counted) < int(g.limit)
	switch {
	case g.inside+waiting >= g.config.MaxInFlight:
		return g.refuse(g.metrics.Full, now)
	case hasRoom || waiting < queueSize:
		if 2*waiting <= queueSize {
			g.excess = 0
		}
		return nil
	case !isShut:
		g.excess++
		if g.excess > queueSize || g.nextPause > firstPause { // the overload lasts longer than a burst
			g.shutGate(now)
		}
	}

	return g.refuse(g.metrics.Shed, now)
}

// shutGate shuts the gate for a while. It refuses the requests that have waited
// longest, and keeps as many as may wait at a shut gate.
func (g *Gate) shutGate(now time.Time) {
	g.shutUntil = now.Add(g.nextPause)
	g.excess = 0
	g.nextPause = min(2*g.nextPause, maxPause)

	g.refuseWaiting(max(0, len(g.waiting)-int(shutQueueFactor*g.limit)), g.metrics.Shed, now)
}

// refuseWaiting refuses the first n waiting requests.
func (g *Gate) refuseWaiting(n int, reason metrics.Counter, now time.Time) {
	for _, p := range g.waiting[:n] {
		p.err = g.refuse(reason, now)
		close(p.decided)
	}

	g.waiting = slices.Delete(g.waiting, 0, n)
	g.metrics.Waiting.Set(float64(len(g.waiting)))
}

func (g *Gate) refuse(reason metrics.Counter, now time.Time) error {
	g.lastRefusal = now
	reason.Inc()

	return &txn.Error{
		Code: txn.CodeOverloaded,
		Detail: "more " + g.config.Noun +
			" are arriving or in flight than this service can handle; nothing was changed",
		RetryAfter: txn.RetrySoon,
	}
}

func (g *Gate) admit(p *Pass) {
	p.begin = time.Now()
	p.usual = time.Duration(p.class.recent * float64(time.Second))
	g.inside++
	p.class.inside++
	g.count(p)

	if p.decided != nil {
		close(p.decided)
	}
}

func (g *Gate) count(p *Pass) {
	p.index = len(g.counted)
	g.counted = append(g.counted, p)
	g.peak = max(g.peak, len(g.counted))
}

func (g *Gate) uncount(p *Pass) {
	last := len(g.counted) - 1
	moved := g.counted[last]
	g.counted[p.index] = moved
	moved.index = p.index

	g.counted[last] = nil
	g.counted = g.counted[:last]
	p.index = -1
}

// admitWaiting admits waiting requests while there is room.
func (g *Gate) admitWaiting() {
	n := min(len(g.waiting), max(0, int(g.limit)-len(g.counted)))
	if n == 0 {
		return
	}

	for _, p := range g.waiting[:n] {
		g.admit(p)
	}

	g.waiting = slices.Delete(g.waiting, 0, n)
	g.metrics.Waiting.Set(float64(len(g.waiting)))
}

// UsualTime returns how long the requests of the pass's class have taken lately, or
// 0 if that is not known.
func (p *Pass) UsualTime() time.Duration { return p.usual }

// Leave ends a pass. measure says whether the request did all the work that is
// usual for its class, so that its time can be compared.
func (p *Pass) Leave(measure bool) {
	g := p.gate
	now := time.Now()

	g.mu.Lock()
	defer g.mu.Unlock()

	g.inside--
	p.class.inside--
	if p.index >= 0 {
		g.uncount(p)
	}

	if measure {
		p.class.measure(now.Sub(p.begin).Seconds(), p.excluded)
	}
	g.adjust(now)
	g.admitWaiting()
}

// Suspend stops counting the request towards the limit until Resume. Call it before
// waiting for another request. p may be nil.
func (p *Pass) Suspend() {
	if p == nil {
		return
	}

	p.gate.mu.Lock()
	defer p.gate.mu.Unlock()

	p.excluded = true
	if p.index >= 0 {
		p.gate.uncount(p)
		p.gate.admitWaiting()
	}
}

// Resume ends Suspend. The pass counts at once, even beyond the limit, because
// others wait for what this request holds.
func (p *Pass) Resume() {
	if p == nil {
		return
	}

	p.gate.mu.Lock()
	defer p.gate.mu.Unlock()

	p.gate.count(p)
}

func (c *Class) measure(took float64, excluded bool) {
	c.sum += took
	c.samples++

	if excluded || c.baseline == 0 {
		c.excluded++
		return
	}
	c.ratios += min(took/c.baseline, maxRatio)
}

// adjust ends a window that has lasted long enough, and changes the limit by
// its measurements.
func (g *Gate) adjust(now time.Time) {
	if now.Sub(g.windowStart) < minWindow {
		return
	}

	samples := 0
	measured := 0
	ratios := 0.0
	for _, s := range g.classes {
		samples += s.samples
		measured += s.samples - s.excluded
		ratios += s.ratios
	}
	if samples < minSamples {
		return
	}

	switch {
	case measured == 0:
	case ratios < raiseBelowRatio*float64(measured) && g.hasQueued:
		g.limit = min(g.limit+g.limit/stepDivisor, float64(g.config.MaxInFlight))
	case ratios > lowerAboveRatio*float64(measured):
		g.limit = max(g.limit-g.limit/stepDivisor, float64(g.config.MinConcurrency))
	}
	g.metrics.Limit.Set(float64(int(g.limit)))

	calm := !g.hasQueued && 2*g.peak <= int(g.limit)
	for _, s := range g.classes {
		s.updateAverages(calm)
	}

	g.windowStart = now
	g.peak = len(g.counted)
	g.hasQueued = len(g.waiting) > 0
}

// updateAverages updates s.baseline and s.recent at the end of a window. Without load
// (calm), s.baseline follows the window's mean. Under load, it may fall towards
// the mean, but rises only by baselineDrift.
func (c *Class) updateAverages(calm bool) {
	if c.samples == 0 {
		return
	}

	mean := c.sum / float64(c.samples)
	switch {
	case c.recent == 0:
		c.baseline = mean
		c.recent = mean
	case calm:
		c.baseline += (mean - c.baseline) / 4
	default:
		c.baseline = min(c.baseline*baselineDrift, max(mean, c.baseline/2))
	}
	c.recent += (mean - c.recent) / 2

	c.ratios = 0
	c.sum = 0
	c.samples = 0
	c.excluded = 0
}

// scheduleSweep schedules a call of g.sweep, unless one is already scheduled.
func (g *Gate) scheduleSweep() {
	if !g.sweepScheduled {
		g.sweepScheduled = true
		time.AfterFunc(sweepInterval, g.sweep)
	}
}

// uncountStuck stops counting stuck passes, unless it did so a moment ago.
func (g *Gate) uncountStuck(now time.Time) {
	if now.Sub(g.lastStuckCheck) < sweepInterval {
		return
	}
	g.lastStuckCheck = now

	for _, p := range slices.Backward(g.counted) { // backwards, because uncount moves the last pass into the gap
		if now.Sub(p.begin) > p.class.stuckAfter() {
			p.excluded = true
			g.uncount(p)
		}
	}

	g.admitWaiting()
}

// sweep refuses requests that have waited too long, and calls itself again while
// others wait.
func (g *Gate) sweep() {
	g.mu.Lock()
	defer g.mu.Unlock()

	now := time.Now()
	g.uncountStuck(now)

	late := 0
	for late < len(g.waiting) && now.Sub(g.waiting[late].begin) >= g.config.MaxWait {
		late++
	}
	g.refuseWaiting(late, g.metrics.Late, now)

	g.sweepScheduled = false
	if len(g.waiting) > 0 {
		g.scheduleSweep()
	}
}

// stuckAfter is the age at which a request counts as stuck. It grows with the
// recent average, so requests that are all slow because of load are not stuck.
func (c *Class) stuckAfter() time.Duration {
	if c.recent == 0 {
		return initialStuckAge
	}
	return max(minStuckAge, time.Duration(stuckFactor*c.recent*float64(time.Second)))
}
