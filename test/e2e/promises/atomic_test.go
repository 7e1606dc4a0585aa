package promises

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestAtomicWhenKilledAt kills the process with SIGKILL when e2e.InFlight
// transactions have reached a failpoint, a named place in the code. The test
// restarts the process, sends no requests, and counts the messages that
// consumers see.
func TestAtomicWhenKilledAt(t *testing.T) {
	t.Parallel()
	native := e2e.Transports[:1]
	for _, tc := range []struct {
		point      string
		committed  bool     // the transactions at this point have committed
		transports []string // the transport "library" only sends half messages, so later points test "native" alone
	}{
		{"half-sent", false, e2e.Transports},
		{"local", false, native},
		{"committed", true, e2e.Transports},
		{"end-sent", true, native},
		{"end-answered", true, native},
	} {
		for _, transport := range tc.transports {
			t.Run(tc.point+"/"+transport, func(t *testing.T) {
				t.Parallel()
				open := servicetest.NewEnv
				if !tc.committed { // only a check-back ends these half messages
					open = servicetest.NewImpatientEnv
				}
				e := open(t)
				e.Transport = transport
				if tc.point != "end-sent" { // one case has the real lease
					e.ShortenLease()
				}

				s := e.Start(fmt.Sprintf("TXSVC_FAILPOINT=%s@%d", tc.point, e2e.InFlight)).Ready()
				var wg sync.WaitGroup
				for i := range e2e.InFlight {
					wg.Go(func() {
						order := servicetest.Order(fmt.Sprintf("order-%d", i), fmt.Sprint(i))
						if a, err := s.Post("/v1/orders", order); err == nil {
							t.Errorf("got an answer from a process that died before it: %s", a.Raw)
						}
					})
				}
				wg.Wait()
				s.AwaitDeath()

				want := 0
				if tc.committed {
					want = e2e.InFlight
				}
				// Sessions end when they notice that their client is gone.
				await.Success(t, 30*time.Second, func() error {
					if got := len(e.Committed()); got != want {
						return fmt.Errorf("%d transactions are committed, want %d", got, want)
					}
					return nil
				})

				restarted := e.Start().Ready()
				if !tc.committed {
					await.True(t, time.Minute, "check-backs have fenced all half messages", func() bool {
						return len(e2e.StatesByID(e)) == e2e.InFlight
					})
					restarted.AwaitMetric(`txsvc_checkbacks_total{answer="rollback"`, e2e.InFlight)
				}
				if got := e.CheckOrders(servicetest.RecoverLimit); got != want {
					t.Errorf("got %d committed transactions, want %d", got, want)
				}

				// Post the same ids again. Those that committed get their old
				// answer, and the others begin a new attempt.
				for i := range e2e.InFlight {
					wg.Go(func() {
						order := servicetest.Order(fmt.Sprintf("order-%d", i), fmt.Sprint(i))
						a := restarted.MustPost("/v1/orders", order, http.StatusCreated)
						if a.Replayed != tc.committed || a.State != "committed" {
							t.Errorf("the id again: got %s, replayed %t, want committed, %t",
								a.State, a.Replayed, tc.committed)
						}
					})
				}
				wg.Wait()

				if got := e.CheckOrders(servicetest.RecoverLimit); got != e2e.InFlight {
					t.Errorf("got %d committed transactions at the end, want %d", got, e2e.InFlight)
				}
			})
		}
	}
}
