package flow

import (
	"context"
	"encoding/json"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
	"github.com/txsvc/txsvc/internal/txn/metrics"
)

// BenchmarkSubmit measures Submit for a request of the usual size. Routing,
// broker and store are fakes that return at once.
func BenchmarkSubmit(b *testing.B) {
	kind := &txn.Kind{Name: "order.create", Destination: txn.Destination{Topic: "orders"}, Timeout: 5 * time.Second}
	config := Config{MaxInFlight: 1, Timing: txn.DefaultTiming(), Health: health.NewBoard(txn.DefaultTiming())}
	service := NewService(config, []*txn.Kind{kind}, instantPorts{}, instantPorts{}, instantPorts{}, unusedDeliveries{},
		metrics.New(instruments.In(prometheus.NewRegistry())), slog.New(slog.DiscardHandler))
	request := txn.Request{
		Kind:     kind.Name,
		ShardKey: "acme",
		Payload: json.RawMessage(`{"customer":"acme","currency":"EUR","reference":"PO-17",` +
			`"items":[{"sku":"A-1","quantity":2,"amount_minor":1250},{"sku":"B-7","quantity":1,"amount_minor":990}]}`),
	}

	b.ReportAllocs()
	for b.Loop() {
		if _, err := service.Submit(b.Context(), request); err != nil {
			b.Fatal(err)
		}
	}
}

// instantPorts is a fake Routing, Broker and Store whose methods return at
// once. It has only those that an ordinary request calls.
type instantPorts struct {
	txn.Routing
	txn.Store
}

// unusedDeliveries implements Deliveries. An ordinary request only asks whether
// its message has to wait.
type unusedDeliveries struct{ txn.Deliveries }

func (unusedDeliveries) IsHeld(txn.Waiting, txn.Lease) bool { return false }
func (unusedDeliveries) Outlook(txn.Waiting) txn.Outlook    { return txn.OutlookPrompt }

var committed = &txn.Transaction{
	State:    txn.StateCommitted,
	Delivery: txn.DeliveryPending,
	Route:    txn.Route{Queue: testQueue},
}

func (instantPorts) Route(context.Context, txn.Destination, txn.SelectorInput) (txn.Route, error) {
	return txn.Route{Queue: testQueue}, nil
}
func (instantPorts) Readable(string, txn.Queue) bool                              { return true }
func (instantPorts) NewUniqKey() string                                           { return "key" }
func (instantPorts) SendHalf(context.Context, txn.Message) (txn.Half, error)      { return txn.Half{}, nil }
func (instantPorts) End(context.Context, txn.Half, txn.Decision, time.Time) error { return nil }
func (instantPorts) MarkDelivered(string, time.Time, bool)                        {}
func (instantPorts) Begin() time.Time                                             { return time.Now() }
func (instantPorts) EndAttempt(time.Time, bool)                                   {}
func (instantPorts) Run(context.Context, *txn.Attempt) txn.Outcome {
	t := *committed
	return txn.Outcome{Transaction: &t, Lease: txn.Lease{WriteBefore: time.Now().Add(time.Second)}}
}
