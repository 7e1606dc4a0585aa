package gate

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

func newTestGate(maxInFlight, minConcurrency int) (*Gate, *Class) {
	config := Config{
		MaxInFlight:    maxInFlight,
		MinConcurrency: minConcurrency,
		MaxWait:        txn.DefaultTiming().AdmissionTimeout,
		Noun:           "transactions",
	}
	g := New(config, metrics.NewGate(instruments.In(prometheus.NewRegistry()), "test_", config.Noun))
	return g, g.NewClass()
}

// backend serves a fixed number of requests at once, each in a fixed time.
// Other requests wait inside it.
type backend struct {
	servers     chan struct{}
	serviceTime time.Duration
}

func newBackend(servers int, serviceTime time.Duration) *backend {
	return &backend{make(chan struct{}, servers), serviceTime}
}

func (b *backend) serve() {
	b.servers <- struct{}{}
	time.Sleep(b.serviceTime)
	<-b.servers
}

func (b *backend) perSecond() float64 { return float64(cap(b.servers)) / b.serviceTime.Seconds() }

// results counts served and refused requests.
type results struct {
	mu      sync.Mutex
	took    []time.Duration // times of the served requests
	refused int
}

func (c *results) add(took time.Duration, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if err != nil {
		c.refused++
		return
	}
	c.took = append(c.took, took)
}

func (c *results) p99() time.Duration {
	slices.Sort(c.took)
	return c.took[len(c.took)*99/100]
}

// request passes the gate and calls serve.
func request(ctx context.Context, g *Gate, s *Class, serve func()) (time.Duration, error) {
	begin := time.Now()
	pass, err := g.Enter(ctx, s)
	if err != nil {
		return 0, err
	}

	serve()
	pass.Leave(true)
	return time.Since(begin), nil
}

// openLoop sends requests at a fixed rate, without waiting for earlier ones.
func openLoop(t *testing.T, g *Gate, s *Class, serve func(), perSecond float64, duration time.Duration) *results {
	var c results
	var all sync.WaitGroup
	begin := time.Now()
	for n := 0; time.Since(begin) < duration; n++ {
		all.Go(func() { c.add(request(t.Context(), g, s, serve)) })
		time.Sleep(time.Until(begin.Add(time.Duration(float64(n+1) / perSecond * float64(time.Second)))))
	}

	all.Wait()
	return &c
}

// closedLoop has clients that each send a request when the previous one is answered.
func closedLoop(t *testing.T, g *Gate, s *Class, serve func(), clients int, duration time.Duration) *results {
	var c results
	var all sync.WaitGroup
	end := time.Now().Add(duration)
	for range clients {
		all.Go(func() {
			for time.Now().Before(end) {
				took, err := request(t.Context(), g, s, serve)
				c.add(took, err)
				if err != nil {
					time.Sleep(time.Millisecond)
				}
			}
		})
	}

	all.Wait()
	return &c
}

func TestOverloadIsShed(t *testing.T) {
	t.Parallel()

	for _, times := range []float64{2, 10} {
		synctest.Test(t, func(t *testing.T) {
			g, s := newTestGate(1024, 32)
			b := newBackend(16, 5*time.Millisecond)
			calm := openLoop(t, g, s, b.serve, b.perSecond()/4, time.Second).p99()

			const duration = 5 * time.Second
			c := openLoop(t, g, s, b.serve, times*b.perSecond(), duration)
			want := .95 * b.perSecond() * duration.Seconds()
			if got := float64(len(c.took)); got < want {
				t.Errorf("%.0f times the capacity: served %.0f, want at least %.0f", times, got, want)
			}
			if got := c.p99(); times == 10 && got > 5*calm {
				t.Errorf("%.0f times the capacity: p99 %s, want at most 5 times the %s without load", times, got, calm)
			}
			if c.refused == 0 {
				t.Error("nothing was refused")
			}

			// The refusals end as soon as the load does.
			time.Sleep(calmPeriod)
			if c := closedLoop(t, g, s, b.serve, 256, time.Second); c.refused > 0 {
				t.Errorf("%d of 256 clients' requests were refused afterwards", c.refused)
			}
		})
	}
}

func TestManyClientsAreNotShed(t *testing.T) {
	t.Parallel()

	for _, clients := range []int{1, 32, 256} {
		synctest.Test(t, func(t *testing.T) {
			g, s := newTestGate(1024, 32)
			b := newBackend(16, 5*time.Millisecond)
			if c := closedLoop(t, g, s, b.serve, clients, 5*time.Second); c.refused > 0 {
				t.Errorf("%d clients: refused %d of %d", clients, c.refused, len(c.took)+c.refused)
			}
		})
	}
}

// TestPauseIsNotOverload: a stopped broker holds up all requests. Clients that
// wait for their answers are not refused, neither during the pause nor after
// it.
func TestPauseIsNotOverload(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		g, s := newTestGate(1024, 32)
		b := newBackend(16, 5*time.Millisecond)
		begin := time.Now()
		serve := func() {
			if since := time.Since(begin); since > 2*time.Second && since < 5*time.Second {
				time.Sleep(5*time.Second - since)
			}
			b.serve()
		}

		c := closedLoop(t, g, s, serve, 256, 10*time.Second)
		if c.refused > 0 {
			t.Errorf("refused %d", c.refused)
		}
		if want := .9 * 7 * b.perSecond(); float64(len(c.took)) < want {
			t.Errorf("served %d, want at least %.0f", len(c.took), want)
		}
	})
}

// TestStuckOnesHoldUpNoOthers: half of the requests wait for a stopped broker,
// and the others pass.
func TestStuckOnesHoldUpNoOthers(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		g, s := newTestGate(1024, 32)
		b := newBackend(16, 5*time.Millisecond)
		closedLoop(t, g, s, b.serve, 8, time.Second) // lets the gate learn how long requests take without load

		var stuck, others *results
		var both sync.WaitGroup
		both.Go(func() { stuck = openLoop(t, g, s, func() { time.Sleep(9 * time.Second) }, 100, 5*time.Second) })
		both.Go(func() { others = openLoop(t, g, s, b.serve, 100, 5*time.Second) })
		both.Wait()

		if stuck.refused > 0 || others.refused > 0 {
			t.Errorf("refused %d and %d", stuck.refused, others.refused)
		}
		if got := others.p99(); got > 10*time.Millisecond {
			t.Errorf("p99 of the others %s, want about 5 ms", got)
		}
	})
}

// TestSlowIsNotCrowded: if requests take long, but not because of one another,
// the limit rises.
func TestSlowIsNotCrowded(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		g, s := newTestGate(1024, 32)
		c := openLoop(t, g, s, func() { time.Sleep(60 * time.Millisecond) }, 3000, 10*time.Second) // 180 at once
		// Refused before the limit is high enough.
		if c.refused > 3500 {
			t.Errorf("refused %d of 30000", c.refused)
		}

		g.mu.Lock()
		defer g.mu.Unlock()
		if g.limit < 150 {
			t.Errorf("the limit is %.0f, want about 180", g.limit)
		}
	})
}

func TestGateRefuses(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		g, s := newTestGate(40, 2)
		enter := func(ctx context.Context) chan error {
			entered := make(chan error, 1)
			go func() {
				_, err := g.Enter(ctx, s)
				entered <- err
			}()
			synctest.Wait()
			return entered
		}

		first, err := g.Enter(t.Context(), s)
		if err != nil {
			t.Fatal(err)
		}
		if err := <-enter(t.Context()); err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithCancel(t.Context())
		gone := enter(ctx)
		waits := enter(t.Context())
		if g.Refusal() != nil {
			t.Error("refused, with room in the queue")
		}

		cancel()
		wantCode(t, <-gone, txn.CodeConflict)

		first.Leave(false)
		if err := <-waits; err != nil {
			t.Errorf("who waits is not let in: %v", err)
		}

		for range queueFactor * 2 {
			waits = enter(t.Context())
		}
		err = <-enter(t.Context())
		wantCode(t, err, txn.CodeOverloaded)
		wantCode(t, g.Refusal(), txn.CodeOverloaded)

		// The requests inside are now stuck, so the next two enter; the others
		// have waited too long.
		time.Sleep(3 * time.Second)
		if err := <-waits; txn.CodeOf(err) != txn.CodeOverloaded && err != nil {
			t.Errorf("got %v, want overloaded", err)
		}

		g.mu.Lock()
		defer g.mu.Unlock()
		if len(g.waiting) > 0 || g.sweepScheduled {
			t.Errorf("%d wait, looks %t", len(g.waiting), g.sweepScheduled)
		}
	})
}

// TestTrialIsShort: after the gate was shut, only a few requests may wait until
// it is known whether the gate can stay open.
func TestTrialIsShort(t *testing.T) {
	t.Parallel()

	g, s := newTestGate(1000, 2)
	now := time.Now()
	for range 2 {
		g.count(&Pass{gate: g, class: s, begin: now})
	}
	slots := func() (n int) {
		for ; g.refusal(now) == nil; n++ {
			g.waiting = append(g.waiting, &Pass{gate: g, class: s, begin: now, decided: make(chan struct{})})
		}
		return n
	}

	if got := slots(); got != 2*queueFactor {
		t.Errorf("%d wait, want %d", got, 2*queueFactor)
	}

	for range 2 * queueFactor {
		wantCode(t, g.refusal(now), txn.CodeOverloaded)
	}
	if got := slots(); got != 0 {
		t.Errorf("%d wait while it is shut, want none", got)
	}

	now = now.Add(firstPause / 2)
	wantCode(t, g.refusal(now), txn.CodeOverloaded) // a refusal, so that the gate does not forget the pause
	now = now.Add(firstPause / 2)
	if got := slots(); got != 2*trialQueueFactor {
		t.Errorf("%d wait in a trial, want %d", got, 2*trialQueueFactor)
	}
}

func wantCode(t *testing.T, err error, code txn.Code) {
	t.Helper()
	if err == nil || txn.CodeOf(err) != code {
		t.Errorf("got %v, want %s", err, code)
	}
}

// TestHasQueue: a full gate is not yet queueing. It is while a request waits, and for a
// moment after a refusal.
func TestHasQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, class := newTestGate(2, 1)
		want := func(when string, hasQueue bool) {
			t.Helper()
			synctest.Wait()
			if got := g.HasQueue(); got != hasQueue {
				t.Errorf("%s: got a queue: %t, want %t", when, got, hasQueue)
			}
		}

		first, _ := g.Enter(t.Context(), class)
		want("one works", false)

		go func() {
			second, _ := g.Enter(t.Context(), class)
			second.Leave(false)
		}()
		want("one waits", true)

		if g.Refusal() == nil {
			t.Fatal("got room for a third request, want a refusal")
		}
		first.Leave(false)
		want("after a refusal", true)

		time.Sleep(calmPeriod)
		want("later", false)
	})
}
