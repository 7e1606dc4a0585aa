package e2e

import (
	"fmt"
	"net/http"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestOneIDAtTwoReplicas: the same request reaches two replicas at once, many times. There is always one transaction and one
// message.
func TestOneIDAtTwoReplicas(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	replicas := []*servicetest.Service{e.Start().Ready(), e.Start().Ready()}
	const ids, each = 20, 6
	var wg sync.WaitGroup
	var mu sync.Mutex
	messages := make(map[string]map[string]bool)
	for i := range ids {
		for n := range each {
			wg.Go(func() {
				a := replicas[n%2].MustPost("/v1/orders", servicetest.Order(fmt.Sprint("order-", i), "k"), http.StatusCreated)
				mu.Lock()
				defer mu.Unlock()
				if messages[a.ID] == nil {
					messages[a.ID] = make(map[string]bool)
				}
				messages[a.ID][a.MessageID] = true
			})
		}
	}
	wg.Wait()
	for id, answered := range messages {
		if len(answered) != 1 {
			t.Errorf("%s was answered with %d different messages, want 1", id, len(answered))
		}
	}
	if got := e.Settle(servicetest.RecoverLimit); got != ids {
		t.Errorf("%d transactions are committed, want %d", got, ids)
	}
}

// TestSurvivorDelivers: a replica dies with committed transactions. The other replica delivers their messages without a restart.
func TestSurvivorDelivers(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Start().Ready()
	dieCommitted(e, inFlight)
	if got := e.Settle(servicetest.RecoverLimit); got != inFlight {
		t.Errorf("%d transactions are committed, want %d", got, inFlight)
	}
}

// TestPausedReplica: a replica is paused with committed transactions. It wakes up after another replica has delivered them.
func TestPausedReplica(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	pausing, other := e.Start().Ready(), e.Start().Ready()
	release := e.Hold("k")
	defer release()
	var wg sync.WaitGroup
	const load = 8
	for i := range load {
		wg.Go(func() {
			a, err := pausing.Post("/v1/transactions", slow(fmt.Sprint("tx-", i), "k"))
			if err != nil || a.State != "committed" {
				t.Errorf("got %s (%v), want a committed transaction", a.Raw, err)
			}
		})
	}
	await.Success(t, 10*time.Second, func() error {
		var waiting int
		err := e.DB.QueryRow(t.Context(), `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`).Scan(&waiting)
		if err != nil || waiting < load {
			return fmt.Errorf("%d of %d local transactions wait (%v)", waiting, load, err)
		}
		return nil
	})
	pausing.Signal(syscall.SIGSTOP)
	release() // the waiting local transactions now commit one by one, while their replica is paused
	await.Success(t, servicetest.RecoverLimit, func() error {
		var pending, delivered int
		err := e.DB.QueryRow(t.Context(), `SELECT count(*) FILTER (WHERE delivery = 'pending'), count(*) FILTER (WHERE delivery = 'delivered')
			FROM txsvc.current`).Scan(&pending, &delivered)
		if err != nil || pending > 0 || delivered != load {
			return fmt.Errorf("%d pending, %d delivered (%v)", pending, delivered, err)
		}
		return nil
	})
	await.Success(t, servicetest.RecoverLimit, func() error { // the broker's regular check-back may come before the resolver
		const delivered = `txsvc_deliveries_total{path=%q,result="delivered"`
		if got := other.Metric(fmt.Sprintf(delivered, "resolver")) + other.Metric(fmt.Sprintf(delivered, "checkback")); got != load {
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

// TestOverloaded: requests beyond the limit are refused at once, with the reason.
func TestOverloaded(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start("TXSVC_MAX_IN_FLIGHT=1").Ready()
	release := e.Hold("k")
	defer release()
	done := s.Posting(slow("tx-1", "k"))
	await.Success(t, 10*time.Second, func() error {
		if s.Metric(`txsvc_in_flight `) != 1 {
			return fmt.Errorf("not in flight yet")
		}
		return nil
	})
	s.Unavailable(servicetest.Order("", "other"), "overloaded")
	release()
	if a := <-done; a.HTTPStatus != http.StatusCreated {
		t.Errorf("got %d %s, want 201", a.HTTPStatus, a.Raw)
	}
	s.MustPost("/v1/orders", servicetest.Order("", "other"), http.StatusCreated)
}
