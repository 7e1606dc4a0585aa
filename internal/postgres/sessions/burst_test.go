package sessions

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Each caller of a burst begins its login at once, so that none waits for another's
// login at a distant server.
func TestBurstLogsInAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers = 20
		p, dials := newSlowPool(t, callers+1, 200*time.Millisecond)

		inUse, err := p.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer inUse.Release()

		var calls sync.WaitGroup
		for range callers {
			calls.Go(func() { _ = p.AcquireFunc(t.Context(), func(*pgxpool.Conn) error { return nil }) })
		}
		defer calls.Wait()

		synctest.Wait()
		if got := dials.Load() - 1; got != callers {
			t.Errorf("got %d logins at once, want %d", got, callers)
		}
	})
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

	return &Pool{Pool: pool, size: size}, &dials
}
