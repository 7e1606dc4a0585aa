package courier

import (
	"log/slog"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

type world = deliverytest.World

var timing = txn.DefaultTiming()

// setup returns a Courier on the world.
func setup(w *world, change ...func(*Ports)) *Courier {
	ports := Ports{Store: w, Broker: w, Index: w, Router: w, Evidence: w, Health: w.Health(), Wake: w.Wake}
	for _, f := range change {
		f(&ports)
	}

	return New(ports, timing, deliverytest.NewMetrics(), slog.New(slog.DiscardHandler))
}

func suspected(t *testing.T, d *Courier) float64 {
	var m dto.Metric
	if err := d.metrics.DuplicatesSuspected.(prometheus.Counter).Write(&m); err != nil {
		t.Fatal(err)
	}
	return m.GetCounter().GetValue()
}
