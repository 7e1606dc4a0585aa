package e2e

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
)

const (
	inFlight     = 25               // transactions that have reached the failpoint when the process dies
	recoverLimit = 25 * time.Second // how long a restarted, ready service may take to deliver all messages, without new requests
)

// TestKilledAt kills the process with SIGKILL when inFlight transactions have reached a failpoint, a named place in the code. The
// test restarts the process, sends no requests, and counts the messages that consumers see.
func TestKilledAt(t *testing.T) {
	t.Parallel()
	native := transports[:1]
	for _, tc := range []struct {
		point      string
		committed  bool     // the transactions at this point have committed
		transports []string // the transport "library" only sends half messages, so later points test "native" alone
	}{
		{"half-sent", false, transports},
		{"local", false, native},
		{"committed", true, transports},
		{"end-sent", true, native},
		{"end-answered", true, native},
	} {
		for _, transport := range tc.transports {
			t.Run(tc.point+"/"+transport, func(t *testing.T) {
				t.Parallel()
				open := newEnv
				if !tc.committed { // only a check-back ends these half messages
					open = newImpatientEnv
				}
				e := open(t)
				e.transport = transport
				if tc.point != "end-sent" { // one case has the real lease
					e.timing += shortLease
				}
				s := e.start(fmt.Sprintf("TXSVC_FAILPOINT=%s@%d", tc.point, inFlight)).ready()
				var wg sync.WaitGroup
				for i := range inFlight {
					wg.Go(func() {
						if a, err := s.post("/v1/orders", order(fmt.Sprintf("order-%d", i), fmt.Sprint(i))); err == nil {
							t.Errorf("got an answer from a process that died before it: %s", a.Raw)
						}
					})
				}
				wg.Wait()
				s.awaitDeath()
				want := 0
				if tc.committed {
					want = inFlight
				}
				await.Success(t, 30*time.Second, func() error { // sessions end when they notice that their client is gone
					if got := len(e.committed()); got != want {
						return fmt.Errorf("%d transactions are committed, want %d", got, want)
					}
					return nil
				})
				restarted := e.start().ready()
				if !tc.committed {
					await.True(t, time.Minute, "check-backs have fenced all half messages", func() bool { return len(e.states()) == inFlight })
					restarted.awaitMetric(`txsvc_checkbacks_total{answer="rollback"`, inFlight)
				}
				if got := e.settle(recoverLimit); got != want {
					t.Errorf("got %d committed transactions, want %d", got, want)
				}
				// Post the same ids again. Those that committed get their old answer, and the others begin a new attempt.
				for i := range inFlight {
					wg.Go(func() {
						a := restarted.mustPost("/v1/orders", order(fmt.Sprintf("order-%d", i), fmt.Sprint(i)), http.StatusCreated)
						if a.Replayed != tc.committed || a.State != "committed" {
							t.Errorf("the id again: got %s, replayed %t, want committed, %t", a.State, a.Replayed, tc.committed)
						}
					})
				}
				wg.Wait()
				if got := e.settle(recoverLimit); got != inFlight {
					t.Errorf("got %d committed transactions at the end, want %d", got, inFlight)
				}
			})
		}
	}
}
