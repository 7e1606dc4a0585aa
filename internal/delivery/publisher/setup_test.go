package publisher

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/budget"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

type world = deliverytest.World

var timing = txn.DefaultTiming()

// setup returns a Publisher on the world, with a real courier that sends to the
// broker. Its loops do not run.
func setup(w *world, broker courier.Broker, change ...func(*Ports)) *Publisher {
	metrics := deliverytest.NewMetrics()
	log := slog.New(slog.DiscardHandler)
	sending := courier.Ports{Store: w, Broker: broker, Index: w, Router: w, Evidence: w, Health: w.Health(), Wake: w.Wake}

	ports := Ports{
		Broker:      broker,
		Router:      router{w},
		Courier:     courier.New(sending, timing, metrics, log),
		Scheduler:   worker.NewScheduler(),
		Backlogs:    worker.NewBacklogs(nil, timing),
		Budget:      new(budget.Time),
		LastRequest: time.Now,
		Wake:        w.Wake,
	}
	for _, f := range change {
		f(&ports)
	}

	return New(ports, timing, metrics, log)
}

// schedule lets the scheduler run during the test.
func schedule(t *testing.T, s *worker.Scheduler) {
	s.Start(t.Context())
	t.Cleanup(s.Wait)
}

// router adds the choice of queues to the world.
type router struct{ *world }

// Route follows the argument of the selector.
func (router) Route(_ context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error) {
	if string(in.Arg) == "no topic" {
		return txn.Route{}, txn.BrokerUnavailable(nil, "the topic does not exist")
	}

	if w, ok := d.Selector.(*spySelector); ok {
		w.asked = true
	}

	switch string(in.Arg) {
	case "lost":
		return txn.Route{}, txn.BrokerUnavailable(nil, "the lane has no queue")
	case "wrong":
		return txn.Route{}, &txn.Error{Code: txn.CodeInvalidRequest}
	case "elsewhere":
		return txn.Route{Queue: txn.Queue{Broker: "b", ID: 2}}, nil
	}

	return txn.Route{Queue: txn.Queue{Broker: "b", ID: 1}}, nil
}

func (r router) RouteKnown(ctx context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error) {
	return r.Route(ctx, d, in)
}
