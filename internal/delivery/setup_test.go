package delivery

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/budget"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

type world = deliverytest.World

var timing = txn.DefaultTiming()

// unused has the methods of the ports that the world lacks. Its interfaces are
// nil, so a call panics.
type unused struct {
	Store
	Index
	Router
}

// fakePorts is the world with all methods of the ports.
type fakePorts struct {
	*world
	unused
}

// setup returns a Service on the world. Its loops do not run.
func setup(w *world, change ...func(*Ports)) *Service {
	fake := fakePorts{world: w}
	ports := Ports{
		Store:       fake,
		Broker:      fake,
		Health:      w.Health(),
		Index:       fake,
		Router:      fake,
		Budget:      new(budget.Time),
		LastRequest: time.Now,
		Tamper:      func(Evidence) Evidence { return w },
	}
	for _, f := range change {
		f(&ports)
	}

	s := New(ports, timing, deliverytest.NewMetrics(), prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	s.attempts.wake = w.Wake

	return s
}

// schedule lets the scheduler run during the test.
func schedule(t *testing.T, s *worker.Scheduler) {
	s.Start(t.Context())
	t.Cleanup(s.Wait)
}
