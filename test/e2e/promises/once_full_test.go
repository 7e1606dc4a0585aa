//go:build full || long

package promises

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestOnceWhenBrokerDiesAfterCommit: the broker does not answer END_TRANSACTION. When
// it is back, each message is delivered once.
func TestOnceWhenBrokerDiesAfterCommit(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	s := e.Start().Ready()

	const load = 200
	var wg sync.WaitGroup
	var mu sync.Mutex
	created := 0
	killed := false
	for i := range load {
		wg.Go(func() {
			a, err := s.Post("/v1/orders", servicetest.Order(fmt.Sprint("order-", i), fmt.Sprint(i)))
			if err != nil {
				t.Error(err)
				return
			}

			mu.Lock()
			defer mu.Unlock()
			if a.HTTPStatus == http.StatusCreated {
				created++
			}
			if created >= load/4 && !killed {
				killed = true
				stack.Broker(0).Kill()
			}
		})
	}
	wg.Wait()

	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Ready()
	if got := e.CheckOrders(30 * time.Second); got < created {
		t.Errorf("%d transactions are committed, %d were answered so", got, created)
	}
}

// TestOnceWhenBrokerIsPaused: when a paused broker wakes up, it executes the
// END_TRANSACTIONs in its sockets. The service must not have sent any of them
// twice.
func TestOnceWhenBrokerIsPaused(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	e.UseDeadlines()

	// No request may fail before the pause, although the burst opens dozens of
	// database connections, and the broker may have just started.
	e.Timing.ConnectTimeout = patient.Timeout
	e.Timing.SendTimeout = patient.Timeout
	s := e.Start().Ready()

	const load = 64
	release := e.Hold("all")
	defer release()
	var wg sync.WaitGroup
	for i := range load {
		wg.Go(func() {
			a, err := s.Post("/v1/transactions", e2e.SlowRequest(fmt.Sprint("order-", i), "all"))
			if err != nil || a.HTTPStatus != http.StatusCreated || a.State != "committed" {
				t.Errorf("got %d %s (%v), want a committed transaction", a.HTTPStatus, a.Raw, err)
			}
		})
	}

	await.Success(t, 10*time.Second, func() error { // all half messages are stored, and all local transactions wait
		var waiting int
		if err := e.DB.QueryRow(context.Background(),
			`SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted
			AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`).Scan(&waiting); err != nil {
			return err
		}

		if got := s.Metric(`txsvc_stage_seconds_count{kind="slow",stage="half"}`); got < load || waiting == 0 {
			return fmt.Errorf("%v half messages, %d waiting", got, waiting)
		}
		return nil
	})

	stack.Broker(0).Pause()
	release()
	wg.Wait()
	stack.Broker(0).Resume()

	if got := e.Check(40*time.Second, servicetest.Scope{Rows: `true`}); got != load {
		t.Errorf("%d transactions are committed, want %d", got, load)
	}
}

// TestOnceWhenReplicaIsPaused: a replica is paused with committed transactions.
// It wakes up after another replica has delivered them.
func TestOnceWhenReplicaIsPaused(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.UseDeadlines()
	pausing := e.Start().Ready()
	other := e.Start().Ready()

	release := e.Hold("k")
	defer release()
	var wg sync.WaitGroup
	const load = 8
	for i := range load {
		wg.Go(func() {
			a, err := pausing.Post("/v1/transactions", e2e.SlowRequest(fmt.Sprint("tx-", i), "k"))
			if err != nil || a.State != "committed" {
				t.Errorf("got %s (%v), want a committed transaction", a.Raw, err)
			}
		})
	}

	await.Success(t, 10*time.Second, func() error {
		var waiting int
		err := e.DB.QueryRow(t.Context(), `SELECT count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event_type = 'Lock'`).Scan(&waiting)
		if err != nil || waiting < load {
			return fmt.Errorf("%d of %d local transactions wait (%v)", waiting, load, err)
		}
		return nil
	})

	pausing.Signal(syscall.SIGSTOP)
	release() // the waiting local transactions now commit one by one, while their replica is paused
	await.Success(t, servicetest.RecoverLimit, func() error {
		var pending, delivered int
		err := e.DB.QueryRow(t.Context(), `SELECT count(*) FILTER (WHERE delivery = 'pending'),
			count(*) FILTER (WHERE delivery = 'delivered')
			FROM txsvc.current`).Scan(&pending, &delivered)
		if err != nil || pending > 0 || delivered != load {
			return fmt.Errorf("%d pending, %d delivered (%v)", pending, delivered, err)
		}
		return nil
	})

	// The broker's regular check-back may come before the dispatcher.
	await.Success(t, servicetest.RecoverLimit, func() error {
		const delivered = `txsvc_deliveries_total{path=%q,result="delivered"`
		if got := other.Metric(fmt.Sprintf(delivered, "resolver")) +
			other.Metric(fmt.Sprintf(delivered, "checkback")); got != load {
			return fmt.Errorf("the other replica delivered %v, want %d", got, load)
		}
		return nil
	})

	pausing.Signal(syscall.SIGCONT)
	wg.Wait()
	if got := e.Check(servicetest.RecoverLimit, servicetest.Scope{Rows: `true`}); got != load {
		t.Errorf("%d transactions are committed, want %d", got, load)
	}
}
