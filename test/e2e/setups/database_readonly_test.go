//go:build full || long

package setups

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// During a failover, the database accepts no writes, and its sessions have been
// ended once. /readyz and the answers say so, and nothing is stored. When the
// database accepts writes again, the service recovers by itself: it delivers
// pending messages without a new request, and requests succeed. That also works
// with the smallest possible pool.
func TestReadOnlyDatabase(t *testing.T) {
	t.Parallel()
	for _, conns := range []int{4, 32} {
		t.Run(fmt.Sprint(conns, " connections"), func(t *testing.T) {
			t.Parallel()
			e := servicetest.NewEnv(t)
			e.DatabaseURL += fmt.Sprintf("&pool_max_conns=%d", conns)
			s := e.Start().Ready()
			postInParallel(s, 2*conns, "before", http.StatusCreated)
			e.CheckOrders(servicetest.RecoverLimit)

			e.Exec(`DO $$ BEGIN
				EXECUTE 'ALTER DATABASE ' || current_database() || ' SET default_transaction_read_only = on'; END $$`)
			e.Exec(`SELECT count(pg_terminate_backend(pid, 20000)) FROM pg_stat_activity
				WHERE datname = current_database() AND application_name = 'txsvc'`)
			s.AwaitNotReady("the database is read-only")
			postInParallel(s, 2*conns, "meanwhile", http.StatusServiceUnavailable)
			a := s.MustPost("/v1/orders", servicetest.Order("meanwhile-0", "k"), http.StatusServiceUnavailable)
			if a.Code != "database_unavailable" || a.Detail != "the database is read-only; nothing was changed" {
				t.Errorf("got %s, want database_unavailable and why", a.Raw)
			}

			// Make one transaction pending again.
			e.Exec(`UPDATE txsvc.transactions SET delivery = 'pending', delivered_at = NULL,
				lease_until = clock_timestamp() - interval '1 minute' WHERE id = 'before-0'`)
			e.Exec(`DO $$ BEGIN
				EXECUTE 'ALTER DATABASE ' || current_database() || ' RESET default_transaction_read_only'; END $$`)
			back := time.Now()
			assertInTime := startLimit(t, 15*time.Second, "the service to work as before (5 s on a quiet machine)")
			await.Success(t, servicetest.RecoverLimit, func() error {
				if got := e.Committed()["before-0"]; got != "delivered" {
					return fmt.Errorf("the pending transaction is %s", got)
				}
				return nil
			})
			t.Logf("the idle service delivered %s after the database had come back",
				time.Since(back).Round(time.Millisecond))

			s.Ready()
			postInParallel(s, 2*conns, "after", http.StatusCreated)
			assertInTime()

			if got := e.CheckOrders(servicetest.RecoverLimit); got != 4*conns {
				t.Errorf("%d transactions are committed, want those before and after: %d", got, 4*conns)
			}
		})
	}
}

// startLimit returns a function that fails the test if it is called after the
// limit. Like all limits of package await, it runs slower on a busy machine.
func startLimit(t *testing.T, limit time.Duration, what string) (assertInTime func()) {
	var reached atomic.Bool
	result := make(chan error, 1)
	go func() {
		result <- await.Poll(limit, func() error {
			if !reached.Load() {
				return errors.New("waiting for " + what)
			}
			return nil
		})
	}()

	return func() {
		t.Helper()
		reached.Store(true)
		if err := <-result; err != nil {
			t.Error(err)
		}
	}
}

// postInParallel posts n orders at once, and expects the same status for all.
func postInParallel(s *servicetest.Service, n int, prefix string, want int) {
	s.T.Helper()
	answers := make(chan string, n)
	for i := range n {
		go func() {
			a, err := s.Post("/v1/orders", servicetest.Order(fmt.Sprint(prefix, "-", i), fmt.Sprint(i)))
			if err == nil && a.HTTPStatus == want {
				answers <- ""
				return
			}
			answers <- fmt.Sprintf("%d %s (%v)", a.HTTPStatus, a.Raw, err)
		}()
	}

	for range n {
		if wrong := <-answers; wrong != "" {
			s.T.Errorf("%s: got %s, want %d", prefix, wrong, want)
		}
	}
}
