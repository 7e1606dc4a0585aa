package sessions_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/url"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func newPool(t *testing.T, url string) *sessions.Pool {
	t.Helper()

	pool, err := sessions.NewPool(t.Context(), url, patient.Timing(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)

	return pool
}

// use takes a connection, and returns it at once.
func use(ctx context.Context, pool *sessions.Pool) error {
	conn, err := pool.Acquire(ctx)
	if err == nil {
		conn.Release()
	}
	return err
}

// A server that refuses logins gets at most four a second, however many callers ask.
func TestRefusedLoginsArePaced(t *testing.T) {
	t.Parallel()

	for name, refuse := range map[string]func(u *url.URL, p *pgtest.Proxy){
		"wrong password":    func(u *url.URL, _ *pgtest.Proxy) { u.User = url.UserPassword(u.User.Username(), "wrong") },
		"no such database":  func(u *url.URL, _ *pgtest.Proxy) { u.Path = "/missing" },
		"wrong setting":     func(u *url.URL, _ *pgtest.Proxy) { u.RawQuery += "&jit=maybe" },
		"read-only":         func(u *url.URL, _ *pgtest.Proxy) { u.RawQuery += "&default_transaction_read_only=on" },
		"closed by a proxy": func(_ *url.URL, p *pgtest.Proxy) { p.SetDown(true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := pgtest.NewProxy(t)
			u, err := url.Parse(p.Through(stacktest.NewDatabase(t)))
			if err != nil {
				t.Fatal(err)
			}
			refuse(u, p)
			pool := newPool(t, u.String())

			refusal := use(t.Context(), pool)
			if refusal == nil {
				t.Fatal("got a connection, want a refusal")
			}

			before := p.Connections()
			began := time.Now()
			var callers sync.WaitGroup
			for range 20 {
				callers.Go(func() {
					for range 50 {
						_, dialErr := sessions.Dial(t.Context(), pool)
						for _, err := range []error{use(t.Context(), pool), dialErr} {
							if err == nil {
								t.Errorf("got a connection, want %v", refusal)
							}
						}
					}
				})
			}
			callers.Wait()

			// After a broken login, pgx opens a second connection to cancel it.
			logins := 2 + int(4*time.Since(began).Seconds())
			if got, want := p.Connections()-before, 2*logins; got > want {
				t.Errorf("got %d connections, want at most %d", got, want)
			}
		})
	}
}

// When the server accepts logins again, the first try opens the way for all callers.
func TestLoginsResume(t *testing.T) {
	t.Parallel()
	p := pgtest.NewProxy(t)
	pool := newPool(t, p.Through(stacktest.NewDatabase(t)))

	p.SetDown(true)
	if err := use(t.Context(), pool); err == nil {
		t.Fatal("got a connection, want a refusal")
	}
	p.SetDown(false)

	// The other callers come while the first login is under way, or just after it.
	var callers sync.WaitGroup
	callers.Go(func() {
		if err := await.Poll(pgtest.Patience, func() error { return use(t.Context(), pool) }); err != nil {
			t.Error(err)
		}
	})
	for p.Requests() == 0 && !t.Failed() {
		runtime.Gosched()
	}

	for range 8 {
		callers.Go(func() {
			if err := use(t.Context(), pool); err != nil {
				t.Errorf("got %v, want a connection", err)
			}
		})
	}
	callers.Wait()
}

// A caller that waits for another's look for a pooler can give up. Otherwise a stop
// would wait for the timeouts of all logins, one after the other.
func TestWaitForSilentServerEnds(t *testing.T) {
	t.Parallel()
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	pool := newPool(t, "postgres://txsvc@"+silent.Addr().String()+"/shop?sslmode=disable&connect_timeout=3600")

	var first sync.WaitGroup
	t.Cleanup(first.Wait)
	first.Go(func() { _ = use(t.Context(), pool) })
	accepted, err := silent.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	second := make(chan error, 1)
	go func() {
		_, err := sessions.Dial(ended, pool)
		second <- err
	}()

	if err := pgtest.Wait(t, "the second caller", second); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the caller's cancellation", err)
	}
}
