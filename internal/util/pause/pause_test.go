package pause

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestFor(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		for _, tc := range []struct {
			timeout, d, want time.Duration
			continues        bool
		}{
			{time.Minute, time.Second, time.Second, true},
			{time.Second, time.Minute, time.Second, false},
			{0, 0, 0, false},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), tc.timeout)
			began := time.Now()
			continues := For(ctx, tc.d)
			cancel()

			if took := time.Since(began); continues != tc.continues || took != tc.want {
				t.Errorf("%s in a context of %s: got %t after %s, want %t after %s",
					tc.d, tc.timeout, continues, took, tc.continues, tc.want)
			}
		}
	})
}

func TestAbout(t *testing.T) {
	t.Parallel()
	for range 1000 {
		if got := Jitter(time.Second); got < 500*time.Millisecond || got >= 1500*time.Millisecond {
			t.Fatalf("got %s, want between 0.5 s and 1.5 s", got)
		}
	}
}

func TestEvery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()

		wake := make(chan struct{}, 1)
		start := time.Now()
		time.AfterFunc(1200*time.Millisecond, func() { Wake(wake) })

		var got []time.Duration
		Every(ctx, time.Second, wake, func(context.Context) { got = append(got, time.Since(start)) })

		want := []time.Duration{0, time.Second, 1200 * time.Millisecond, 2200 * time.Millisecond}
		if !slices.Equal(got, want) {
			t.Errorf("got calls at %v, want %v", got, want)
		}
	})
}

func TestStaggeredLoopsDriftApart(t *testing.T) {
	const replicas, interval = 200, 5 * time.Second

	var startsBySecond [5]int
	for range replicas {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*interval)
			defer cancel()

			start := time.Now()
			var got []time.Duration
			Staggered(ctx, RandomPart, Periodic(interval, func(context.Context) { got = append(got, time.Since(start)) }))

			if len(got) != 3 || got[0] != 0 || got[1] >= interval || got[2]-got[1] != interval {
				t.Fatalf("got calls at %v, want one at once, one within the interval, and one an interval later", got)
			}
			startsBySecond[got[1]/time.Second]++
		})
	}

	if slices.Contains(startsBySecond[:], 0) {
		t.Errorf("got %v loops in each second of the interval, want some in each", startsBySecond)
	}
}

func TestBackoff(t *testing.T) {
	b := Backoff{First: time.Second, Max: 5 * time.Second}
	for earlier, want := range map[int]time.Duration{
		-1:      b.First,
		0:       b.First,
		1:       2 * time.Second,
		2:       4 * time.Second,
		3:       b.Max,
		1 << 30: b.Max,
	} {
		if got := b.After(earlier); got != want {
			t.Errorf("after %d pauses: got %s, want %s", earlier, got, want)
		}
	}
}
