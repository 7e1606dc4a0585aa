package gate_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn/gate"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// The requests of a stuck kind do not take the last slots from another kind.
func TestGateKeepsSlotsForOtherSorts(t *testing.T) {
	g := gate.New(gate.Config{MaxInFlight: 64},
		metrics.NewGate(instruments.In(prometheus.NewRegistry()), "test_", "requests"))
	stuck := g.NewClass()
	other := g.NewClass()

	admitted := 0
	for range 64 {
		if _, err := g.Enter(t.Context(), stuck); err == nil {
			admitted++
		}
	}

	if _, err := g.Enter(t.Context(), other); err != nil || admitted != 56 {
		t.Errorf("got %d requests of the first sort, and %v for the other; want 56 and no error", admitted, err)
	}
}
