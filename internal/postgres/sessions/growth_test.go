package sessions

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

func TestDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d demand
		for _, tc := range []struct {
			perSecond int
			wantLow   bool
		}{{20, true}, {200, false}, {20, true}} {
			for range 4 * tc.perSecond {
				d.add()
				time.Sleep(time.Second / time.Duration(tc.perSecond))
			}

			if got := d.isLow(); got != tc.wantLow {
				t.Errorf("at %d uses a second: got low: %t, want %t", tc.perSecond, got, tc.wantLow)
			}
		}
	})
}

// TestCallersWaitWhileThePoolGrows: during a short stall, they open no connection each.
// During a long one they do, because the connections in use may never come back.
func TestCallersWaitWhileThePoolGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers = 20
		p, dials := newStalledPool(t, callers)

		ctx, cancel := context.WithCancel(t.Context())
		var calls sync.WaitGroup
		defer calls.Wait()
		defer cancel()

		for range callers {
			calls.Go(func() { _, _ = p.AcquireNow(ctx) })
			synctest.Wait()
		}

		time.Sleep(maxGrowthWait - time.Millisecond)
		if got := dials.Load(); got != 2 {
			t.Errorf("got %d connections under way, want the first and one more", got)
		}

		time.Sleep(2 * time.Millisecond)
		if got := dials.Load(); got != callers {
			t.Errorf("got %d connections under way after the wait, want %d", got, callers)
		}
	})
}

// newStalledPool returns a pool whose server never answers, and the number of its dials.
func newStalledPool(t *testing.T, size int32) (*Pool, *atomic.Int32) {
	t.Helper()

	config, err := pgxpool.ParseConfig("postgres://txsvc@127.0.0.1/txsvc?sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}

	var dials atomic.Int32
	config.MaxConns = size
	config.ConnConfig.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil }
	config.ConnConfig.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		dials.Add(1)
		<-ctx.Done()
		return nil, ctx.Err()
	}

	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)

	return &Pool{Pool: pool, size: size, turn: make(chan struct{}, 1)}, &dials
}
