package courier

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// distances delays the batches of each broker.
type distances struct {
	*world
	of map[string]time.Duration
}

func (d distances) SendBatch(ctx context.Context, messages []*txn.Message, writeBefore time.Time) error {
	time.Sleep(d.of[messages[0].Queue.Broker])
	return d.world.SendBatch(ctx, messages, writeBefore)
}

// fullBatches returns a full batch for broker a, and one for broker b.
func fullBatches() []txn.Claim {
	ids := make([]string, 2*MaxBatchCount)
	for i := range ids {
		ids[i] = strconv.Itoa(i)
	}

	claims := deliverytest.Claims(ids...)
	for i := range MaxBatchCount {
		claims[MaxBatchCount+i].Message.Queue.Broker = "b"
	}

	return claims
}

// TestBrokersAtADistance: each broker gets full batches. The caller waits for a far
// broker only if the other one is no nearer, and that does not change.
func TestBrokersAtADistance(t *testing.T) {
	const ms = time.Millisecond

	for name, tc := range map[string]struct {
		a, b        time.Duration
		wantLagging []string
	}{
		"both are near": {a: 2 * ms, b: ms},
		"one is far":    {a: 50 * ms, b: ms, wantLagging: []string{"a"}},
		"both are far":  {a: 90 * ms, b: 60 * ms},
		"both are slow": {a: 400 * ms, b: 300 * ms},
		"far, and slow": {a: 400 * ms, b: 60 * ms, wantLagging: []string{"a"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := new(world)
			d := setup(w, func(p *Ports) { p.Broker = distances{w, map[string]time.Duration{"a": tc.a, "b": tc.b}} })
			for range 3 {
				d.Send(t.Context(), fullBatches())
			}
			w.Calls()

			for round := range 20 {
				_, late := d.SendPromptly(t.Context(), fullBatches())
				lagging := d.LaggingBrokers()
				if !slices.Equal(lagging, tc.wantLagging) || (late != nil) != (len(tc.wantLagging) > 0) {
					t.Errorf("%s, round %d: got %q lagging, and late outcomes: %t; want %q",
						name, round, lagging, late != nil, tc.wantLagging)
				}
				if late != nil {
					late()
				}

				var sizes []int
				for _, call := range w.Calls() {
					sizes = append(sizes, strings.Count(call, " "))
				}
				if want := []int{MaxBatchCount, MaxBatchCount}; !slices.Equal(sizes, want) {
					t.Errorf("%s, round %d: got batches of %v, want %v", name, round, sizes, want)
				}
			}
		})
	}
}

// proxied has one real broker, and the name under which NORMAL topics wait.
type proxied struct{ distances }

func (proxied) Brokers() []string { return []string{"a", txn.AnyQueue.Broker} }

// The messages of NORMAL topics go to the same brokers as all others, so neither
// side lags behind the other, whichever takes longer.
func TestProxyIsNoOtherBroker(t *testing.T) {
	const ms = time.Millisecond

	for _, tc := range []struct{ fifo, normal time.Duration }{
		{fifo: 70 * ms, normal: 20 * ms},
		{fifo: 400 * ms, normal: 20 * ms},
		{fifo: 20 * ms, normal: 400 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := new(world)
			times := map[string]time.Duration{"a": tc.fifo, txn.AnyQueue.Broker: tc.normal}
			d := setup(w, func(p *Ports) { p.Broker = proxied{distances{w, times}} })

			for round := range 10 {
				claims := fullBatches()
				for i := range MaxBatchCount {
					claims[MaxBatchCount+i].Message.Queue = txn.AnyQueue
				}

				_, late := d.SendPromptly(t.Context(), claims)
				if lagging := d.LaggingBrokers(); len(lagging) > 0 || late != nil {
					t.Errorf("%+v, round %d: got %q lagging, and late outcomes: %t; want neither",
						tc, round, lagging, late != nil)
				}
				if late != nil {
					late()
				}
			}
		})
	}
}
