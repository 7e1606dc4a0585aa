package e2e

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// InFlight is the number of transactions that have reached the failpoint when
// the process dies.
const InFlight = 25

// LeaveOrphan has a process die after it has stored the half message of an order.
func LeaveOrphan(e *servicetest.Env, id string) {
	e.T.Helper()
	dying := e.Start("TXSVC_FAILPOINT=half-sent@1").Ready()
	if a, err := dying.Post("/v1/orders", servicetest.Order(id, "k")); err == nil {
		e.T.Fatalf("got an answer from a dead process: %s", a.Raw)
	}
	dying.AwaitDeath()
}

// AwaitAbandoned waits until a check-back has left the row of an orphaned half
// message.
func AwaitAbandoned(s *servicetest.Service, id string) {
	s.T.Helper()
	await.Success(s.T, 20*time.Second, func() error {
		a, err := s.Get(id)
		if err != nil || a.State != "rolled_back" || !strings.Contains(a.Raw, "abandoned") {
			return fmt.Errorf("the orphan is not given up yet: %s (%v)", a.Raw, err)
		}
		return nil
	})
}

// DieAfterCommits starts a replica that dies after it has committed count
// transactions, and before it ends their half messages.
func DieAfterCommits(e *servicetest.Env, count int) {
	e.T.Helper()
	s := e.Start(fmt.Sprintf("TXSVC_FAILPOINT=committed@%d", count)).Ready()

	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() { _, _ = s.Post("/v1/orders", servicetest.Order(fmt.Sprint("order-", i), fmt.Sprint(i))) })
	}
	wg.Wait()

	s.AwaitDeath()
	if got := len(e.Committed()); got != count {
		e.T.Fatalf("%d transactions are committed, want %d", got, count)
	}
}

// StartAgain starts a server that the test has stopped or killed.
func StartAgain(t *testing.T, p *devstack.Process) {
	t.Helper()
	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
}
