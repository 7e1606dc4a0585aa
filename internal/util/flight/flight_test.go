package flight

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallOutlastsItsFirstCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Calls[string]
		var calls atomic.Int32
		call := func(ctx context.Context) (string, error) {
			calls.Add(1)
			time.Sleep(time.Minute)
			return "route", ctx.Err()
		}

		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := g.Do(impatient, "orders", call); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("first caller: got %v, want its deadline", err)
		}

		got, err := g.Do(t.Context(), "orders", call)
		if got != "route" || err != nil || calls.Load() != 1 {
			t.Errorf("second caller: got %q (%v) after %d calls, want the route after 1", got, err, calls.Load())
		}
	})
}

func TestEndedContextBeginsNoCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()

		var g Calls[int]
		var calls atomic.Int32
		_, err := g.Do(ctx, "orders", func(context.Context) (int, error) { return int(calls.Add(1)), nil })
		synctest.Wait()

		if !errors.Is(err, context.Canceled) || calls.Load() != 0 {
			t.Errorf("got %v and %d calls, want the cancellation and no call", err, calls.Load())
		}
	})
}
