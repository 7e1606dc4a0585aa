package worker

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

const ms = time.Millisecond

// step sends 1,000 messages. It takes 20 ms in the database, and waits for its broker.
func step(t *testing.T, b *Backlogs, brokerTime time.Duration) {
	permit, err := b.Admit(t.Context())
	if err != nil {
		t.Error(err)
		return
	}
	defer permit.End()

	time.Sleep(10 * ms)
	permit.EndRead(1000, 0)
	time.Sleep(brokerTime)
	permit.Store(1000, func() { time.Sleep(10 * ms) })
}

// TestRest measures the rest after one step.
func TestRest(t *testing.T) {
	for name, tc := range map[string]struct {
		queueFor   time.Duration // from the start of the step
		addedPerMS int           // rows
		brokerTime time.Duration
		want       time.Duration
	}{
		"no request waits":             {addedPerMS: 1},
		"the queue empties":            {queueFor: 30 * ms, addedPerMS: 1, want: 10 * ms},
		"the queue stays":              {queueFor: time.Hour, addedPerMS: 1, want: 60 * ms},
		"the broker is far":            {queueFor: time.Hour, brokerTime: time.Second, want: 60 * ms},
		"new rows would soon overtake": {queueFor: time.Hour, addedPerMS: 20, want: 14 * ms},
		"new rows are ahead":           {queueFor: time.Hour, addedPerMS: 50},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			b := NewBacklogs(func() bool { return time.Since(start) < tc.queueFor }, txn.DefaultTiming())
			deliverytest.RunInBackground(t, func(ctx context.Context) {
				for wait := ms / 2; pause.For(ctx, wait); wait = ms {
					for range tc.addedPerMS {
						b.AddRow()
					}
				}
			})
			step(t, b, tc.brokerTime)

			began := time.Now()
			permit, err := b.Admit(t.Context())
			if got := time.Since(began); got != tc.want || err != nil {
				t.Errorf("%s: got a rest of %s and the error %v, want %s and none", name, got, err, tc.want)
			}
			permit.End()
		})
	}
}

// However many backlogs there are, few use the database at a time.
func TestBacklogsShareTheDatabase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBacklogs(nil, txn.DefaultTiming())
		var reading, storing atomic.Int32
		query := func(running *atomic.Int32) {
			if got := running.Add(1); got > backlogSlots {
				t.Errorf("got %d queries at a time, want at most %d", got, backlogSlots)
			}
			time.Sleep(10 * ms)
			running.Add(-1)
		}

		var steps sync.WaitGroup
		answered := make(chan struct{})
		for range 20 {
			steps.Go(func() {
				permit, _ := b.Admit(t.Context())
				defer permit.End()

				query(&reading)
				permit.EndRead(1000, 0)
				<-answered
				permit.Store(1000, func() { query(&storing) })
			})
		}

		time.Sleep(time.Second)
		if got, want := b.memory.Held(), int64(20*1000*messageOverhead); got != want {
			t.Errorf("got %d bytes that wait for the broker, want those of all steps, %d", got, want)
		}

		close(answered)
		steps.Wait()
		if got := b.memory.Held(); got != 0 {
			t.Errorf("got %d bytes still held, want 0", got)
		}
	})
}

// A stop ends the rest, and frees what the step had.
func TestStopDuringARest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBacklogs(func() bool { return true }, txn.DefaultTiming())
		step(t, b, 0)

		ctx, cancel := context.WithTimeout(t.Context(), 5*ms)
		defer cancel()

		_, err := b.Admit(ctx)
		if !errors.Is(err, context.DeadlineExceeded) || b.memory.Held() > 0 || len(b.reading) > 0 {
			t.Errorf("got %v, %d bytes and %d slots, want the context's error and nothing held",
				err, b.memory.Held(), len(b.reading))
		}
	})
}
