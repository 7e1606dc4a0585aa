package sessions

import (
	"context"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/util/pause"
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

// askAtOnce lets callers ask for a connection each, until the test ends. They never
// release it, like requests that wait for a lock.
func askAtOnce(t *testing.T, p *Pool, callers int, timeout time.Duration) {
	var calls sync.WaitGroup
	t.Cleanup(calls.Wait)

	for range callers {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()

			if conn, err := p.AcquireNow(ctx); err == nil {
				<-t.Context().Done()
				conn.Release()
			}
		})
		synctest.Wait()
	}
}

func TestGrowth(t *testing.T) {
	const callers = 20
	const ms = time.Millisecond

	for name, tc := range map[string]struct {
		login, timeout time.Duration
		wantDials      map[time.Duration]int32 // by the time since the calls
	}{
		"a stalled server gets few logins": {
			time.Hour, time.Minute, map[time.Duration]int32{249 * ms: 2, 1999 * ms: 3, 2001 * ms: callers},
		},
		"callers keep half of their time": {
			time.Hour, 100 * ms, map[time.Duration]int32{49 * ms: 2, 51 * ms: callers},
		},
		"sessions warm up, until the callers have waited for long": {
			20 * ms, time.Minute, map[time.Duration]int32{99 * ms: 2, 249 * ms: 4, 420 * ms: callers},
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, dials := newSlowPool(t, callers, tc.login)
			began := time.Now()
			askAtOnce(t, p, callers, tc.timeout)

			for _, after := range slices.Sorted(maps.Keys(tc.wantDials)) {
				time.Sleep(after - time.Since(began))
				if got, want := dials.Load(), tc.wantDials[after]; got != want {
					t.Errorf("%s: got %d logins after %s, want %d", name, got, after, want)
				}
			}
		})
	}
}

// acceptLogin plays a server on a fake clock, which a real one cannot follow.
func acceptLogin(conn net.Conn) {
	defer conn.Close()

	server := pgproto3.NewBackend(conn, conn)
	_, _ = server.ReceiveStartupMessage()
	server.Send(&pgproto3.AuthenticationOk{})
	server.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	_ = server.Flush()

	_, _ = io.Copy(io.Discard, conn)
}

// newSlowPool returns a pool whose logins take the given time, and the number of its dials.
func newSlowPool(t *testing.T, size int32, login time.Duration) (*Pool, *atomic.Int32) {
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
		if !pause.For(ctx, login) {
			return nil, ctx.Err()
		}

		client, server := net.Pipe()
		go acceptLogin(server)
		return client, nil
	}

	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)

	return &Pool{Pool: pool, size: size, turn: make(chan struct{}, 1)}, &dials
}
