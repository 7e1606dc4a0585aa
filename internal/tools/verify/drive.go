package verify

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// driver posts the transactions of a plan.
type driver struct {
	plan    *plan
	load    *Load
	client  *client
	targets *targets
	journal *journal
	latency []*histogram // by kind
	begin   func(kind string) (ended func())

	next    atomic.Uint32 // number of the next transaction
	ended   atomic.Uint32
	stopErr atomic.Pointer[error]
	stop    context.CancelFunc
}

// errAnchors means that the service did not commit all of the orders to which
// other transactions refer.
var errAnchors = errors.New("some of the initial orders, which later transactions refer to, did not commit")

// run posts transactions until the count, the duration or ctx ends. Then it
// finishes those that have begun. It retries them for up to RetryFor, or not at
// all if ctx has ended.
func (d *driver) run(ctx context.Context) error {
	ctx, d.stop = context.WithCancel(ctx)
	defer d.stop()

	if d.plan.anchors > 0 {
		d.runWorkers(ctx, d.plan.anchors, time.Time{})
		if err := d.stopError(); err != nil {
			return err
		}

		for n := range d.plan.anchors {
			if !d.journal.hasFlags(n, answeredCommitted) && ctx.Err() == nil {
				return fmt.Errorf("%w: %s", errAnchors, d.plan.id(n))
			}
		}
	}

	last := uint32(maxCount)
	if d.load.Count > 0 {
		last = max(uint32(d.load.Count), d.plan.anchors)
	}
	until := time.Time{}
	if d.load.Duration > 0 {
		until = time.Now().Add(d.load.Duration)
	}

	d.runWorkers(ctx, last, until)
	return d.stopError()
}

func (d *driver) stopError() error {
	if err := d.stopErr.Load(); err != nil {
		return *err
	}
	return nil
}

// runWorkers posts the transactions with numbers below last, Concurrency at a
// time. It stops early at the given time, if that is not zero, or when ctx
// ends.
func (d *driver) runWorkers(ctx context.Context, last uint32, until time.Time) {
	var group sync.WaitGroup
	begin := time.Now()
	first := d.next.Load()

	for range d.load.Concurrency {
		group.Go(func() {
			for ctx.Err() == nil {
				n := d.next.Add(1) - 1
				if n >= last || !d.awaitStart(ctx, begin, n-first) {
					return
				}
				if !until.IsZero() && time.Now().After(until) {
					return
				}

				d.transact(ctx, n)
				d.ended.Add(1)
			}
		})
	}

	group.Wait()
	d.next.Store(min(d.next.Load(), last))
}

// awaitStart waits until Load.Rate allows the transaction with this index to
// start. It returns false if ctx ends during the wait.
func (d *driver) awaitStart(ctx context.Context, begin time.Time, index uint32) bool {
	if d.load.Rate == 0 {
		return true
	}

	at := begin.Add(time.Duration(float64(index) / d.load.Rate * float64(time.Second)))
	if wait := time.Until(at); wait > 0 {
		return pause.For(ctx, wait)
	}
	return true
}

// transact sends a transaction in the way that the plan has chosen for it.
func (d *driver) transact(ctx context.Context, n uint32) {
	t := d.plan.transaction(n)

	ended := d.begin(d.plan.kinds[t.kind].Name)
	defer ended()

	switch t.behavior {
	case behaviorDuplicate:
		var group sync.WaitGroup
		for range 2 {
			group.Go(func() { d.postUntilFinal(ctx, t, Post) })
		}
		group.Wait()
	case behaviorHangUp:
		d.hangUp(ctx, t)
	case behaviorMismatch:
		if d.postUntilFinal(ctx, t, Post) == Committed {
			d.postUntilFinal(ctx, t, Other)
		}
	case behaviorRepeat:
		d.postUntilFinal(ctx, t, Post)
		d.postUntilFinal(ctx, t, Post)
	case behaviorRejected:
		d.postUntilFinal(ctx, t, Post)
		if t.repeatsRequest() {
			d.postUntilFinal(ctx, t, Post)
		}
	case behaviorAsk:
		d.postUntilFinal(ctx, t, Post)
		d.ask(ctx, t)
	default:
		d.postUntilFinal(ctx, t, Post)
	}
}

// maxHangUpDelay is the longest time between the request and the hang-up. An
// answer takes about as long.
const maxHangUpDelay = 20 * time.Millisecond

// hangUp hangs up before the answer. Half of these clients later repeat the
// request with the same id.
func (d *driver) hangUp(ctx context.Context, t transaction) {
	delay := time.Duration(t.randomBits >> 16 % uint64(maxHangUpDelay))
	a := d.postOnce(ctx, t, Post, delay)

	if a.Class != HungUp || !t.repeatsRequest() {
		d.stopIfInvalid(t, &a)
		if a.isFinal() {
			return
		}
		if a.Class == HungUp {
			d.journal.recordGaveUp(t.n) // the client does not want the answer
			return
		}
	}

	d.postUntilFinal(ctx, t, Post)
}

// postUntilFinal repeats the request until it gets a final answer, as a good client
// should: each time with the next replica, and with growing pauses. After the
// answer "unknown" it sometimes sends a GET, too.
func (d *driver) postUntilFinal(ctx context.Context, t transaction, purpose Purpose) Class {
	begin := time.Now()
	for attempt := 0; ; attempt++ {
		a := d.postOnce(ctx, t, purpose, -1)
		if a.isFinal() {
			if purpose == Post && a.Class == Committed {
				d.latency[t.kind].add(a.Latency)
			}
			d.stopIfInvalid(t, &a)
			return a.Class
		}

		if time.Since(begin) > d.load.RetryFor || !pause.For(ctx, pause.Jitter(backoff.After(attempt))) {
			if purpose == Post {
				d.journal.recordGaveUp(t.n)
			}
			return a.Class
		}

		if a.Class == Unknown && rand.N(2) == 0 {
			d.ask(ctx, t)
		}
	}
}

// postOnce sends one request, and records it and its answer in the journal.
func (d *driver) postOnce(ctx context.Context, t transaction, purpose Purpose, hangUp time.Duration) Answer {
	to := d.pickTarget()
	clock := d.journal.recordRequest(t.n, purpose, to.index)
	a := d.client.post(context.WithoutCancel(ctx), to, t, purpose, hangUp)
	d.journal.recordAnswer(t.n, &a, clock)
	return a
}

func (d *driver) pickTarget() *target {
	to := d.targets.pick()
	d.journal.recordTarget(to.index, to.url)
	return to
}

// ask sends one GET for the transaction, and records the request and its answer
// in the journal.
func (d *driver) ask(ctx context.Context, t transaction) Answer {
	to := d.pickTarget()
	clock := d.journal.recordRequest(t.n, Get, to.index)
	a, _ := d.client.get(context.WithoutCancel(ctx), to, d.plan.id(t.n))
	d.journal.recordAnswer(t.n, &a, clock)
	return a
}

// stopIfInvalid stops the load after a malformed answer, or if the service
// refuses a request as invalid: later requests would fail, too.
func (d *driver) stopIfInvalid(t transaction, a *Answer) {
	if a.Class != Refused && a.Class != Malformed {
		return
	}

	err := fmt.Errorf("kind %s: %s was answered %d %s", d.plan.kinds[t.kind].Name, d.plan.id(t.n), a.Status, a.Detail)
	if d.stopErr.CompareAndSwap(nil, &err) {
		d.stop()
	}
}
