package flow

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// brokerCalls returns the recorded calls to the broker.
func (w *world) brokerCalls() []string {
	return slices.DeleteFunc(w.takeRecords(), func(record string) bool { return !strings.Contains(record, " key-") })
}

func (w *world) wantBrokerCalls(want ...string) {
	w.t.Helper()
	if got := w.brokerCalls(); !slices.Equal(got, want) {
		w.t.Errorf("got the broker calls %q, want %q", got, want)
	}
}

func TestLateRequestStoresNoHalfMessage(t *testing.T) {
	for _, kind := range []string{"plain", "ordered", "fallback", "external"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.late = true

			if _, err := w.submit(kind, "tx-1"); err != nil {
				t.Errorf("%s: got %v, want it accepted", kind, err)
			}
			w.wantBrokerCalls()
		})
	}
}

func TestKindWithoutFallbackRefusesWhileBrokerIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.silent = true
		notStored(unsent(txn.ReasonSuspended), 0)(w)

		_, err := w.submit("ordered", "tx-1")
		wantCode(t, err, txn.CodeBrokerUnavailable)
	})
}

// The broker sees the first body of a new size before the commit, so that it can
// refuse it.
func TestLateRequestWithLargeBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.late = true
		r := newRequest("plain", "")
		r.Payload = json.RawMessage(`"` + strings.Repeat("x", smallBodySize) + `"`)

		for _, want := range [][]string{{"half key-1", "commit key-1"}, nil} {
			if _, err := w.service.Submit(t.Context(), r); err != nil {
				t.Fatal(err)
			}
			w.wantBrokerCalls(want...)
		}
	})
}

// Another holder of the row may still need the half message.
func TestHalfMessageStaysWithLostLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.leaseLost = true
		w.readable = func() bool { return false }

		got, err := w.submit("plain", "tx-1")
		wantState(t, got, err, txn.StateCommitted, txn.DeliveryPending)
		w.wantBrokerCalls("half key-1")
	})
}

// One key gets 500 requests a second. With a fallback, none is refused, however
// the broker is slow, and half messages return afterwards.
func TestSlowBrokerRefusesNothing(t *testing.T) {
	for name, delay := range map[string]struct{ half, end time.Duration }{
		"a half message hangs":   {half: time.Second},
		"a commit hangs":         {end: time.Second},
		"the broker is far away": {half: 60 * time.Millisecond, end: 60 * time.Millisecond},
		"all calls are slow":     {half: 20 * time.Millisecond, end: 20 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.service.kinds["fallback"].kind.Ordered = true
				var broker string
				var first sync.Once
				w.sendHalf = func(_ context.Context, m txn.Message) (txn.Half, error) {
					first.Do(func() { broker = m.Queue.Broker })
					time.Sleep(delay.half)
					return txn.Half{UniqKey: m.UniqKey}, nil
				}
				w.end = func(context.Context, txn.Decision, time.Time) error {
					time.Sleep(delay.end)
					return nil
				}

				var refused atomic.Int32
				var requests sync.WaitGroup
				for range 1000 {
					requests.Go(func() {
						if _, err := w.submit("fallback", ""); err != nil {
							refused.Add(1)
						}
					})
					time.Sleep(2 * time.Millisecond)
				}
				requests.Wait()

				if got := refused.Load(); got != 0 {
					t.Errorf("got %d refusals, want none", got)
				}

				// The outbox sends the late messages, and the broker answers at once.
				for range 3 {
					w.service.config.Health.BeginCall(broker)(true)
				}

				got, err := w.submit("fallback", "")
				wantState(t, got, err, txn.StateCommitted, txn.DeliveryDelivered)
			})
		})
	}
}

// A request that holds its key lock does not wait for earlier messages if they
// are known to be late, or if the request is late itself and has a fallback.
func TestNoWaitBehindLateMessages(t *testing.T) {
	for kind, meanwhile := range map[string]func(*world){
		"ordered":  func(w *world) { w.late = true },
		"fallback": func(w *world) { time.Sleep(w.timing.FallbackAfter) },
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.service.kinds[kind].kind.Ordered = true
			w.run = func(a *txn.Attempt) txn.Outcome {
				meanwhile(w)
				o := w.commit(a)
				o.Head = false
				return o
			}

			got, err := w.submit(kind, "tx-1")
			wantState(t, got, err, txn.StateCommitted, txn.DeliveryPending)
			w.wantBrokerCalls("half key-1", "rollback key-1")
		})
	}
}

// TestHoldStopsACommittedHalfMessage: the hold begins after the half message is stored.
func TestHoldStopsACommittedHalfMessage(t *testing.T) {
	for _, kind := range []string{"plain", "ordered", "fallback"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.held = true
			w.end = func(_ context.Context, d txn.Decision, _ time.Time) error {
				if d == txn.DecisionCommit {
					t.Errorf("%s: got a commit at the broker during the hold", kind)
				}
				return nil
			}

			got, err := w.submit(kind, "tx-1")
			wantState(t, got, err, txn.StateCommitted, txn.DeliveryPending)
		})
	}
}

// TestFarBrokerKeepsItsHalfMessages: replies take longer than Timing.FallbackAfter,
// but no longer than usual.
func TestFarBrokerKeepsItsHalfMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const distance = 60 * time.Millisecond

		w := newWorld(t)
		w.sendHalf = func(_ context.Context, m txn.Message) (txn.Half, error) {
			time.Sleep(distance)
			return txn.Half{UniqKey: m.UniqKey}, nil
		}
		w.end = func(context.Context, txn.Decision, time.Time) error {
			time.Sleep(distance)
			return nil
		}

		for range 2 { // these show the usual time
			got, err := w.submit("fallback", "")
			wantState(t, got, err, txn.StateCommitted, txn.DeliveryDelivered)
		}

		var delivered atomic.Int32
		var requests sync.WaitGroup
		for range 100 {
			requests.Go(func() {
				if got, err := w.submit("fallback", ""); err == nil && got.Delivery == txn.DeliveryDelivered {
					delivered.Add(1)
				}
			})
			time.Sleep(5 * time.Millisecond)
		}
		requests.Wait()

		if got := delivered.Load(); got != 100 {
			t.Errorf("got %d delivered messages, want 100", got)
		}
	})
}
