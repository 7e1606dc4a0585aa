//go:build full || long

package promises

import (
	"fmt"
	"os"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestLossWaits: the service sends nothing again after a loss of more than ten
// minutes, or to an empty store. It tells the operator, and delivers new
// messages.
func TestLossWaits(t *testing.T) {
	t.Parallel()
	stack, databaseURL := stacktest.Lent(t, smallLogFiles)
	r := newRepairFixture(t, stack, databaseURL)
	s := r.Start().Ready()
	r.mustPostOrdered(s, "kept")

	end := r.logEnd()
	r.mustPostOrdered(s, "old")
	s.Stop()

	// The run has answered for so long without the message.
	r.Exec(`UPDATE txsvc.brokers SET seen_at = now() + interval '15 minutes'`)
	r.awaitCompared(func() {
		r.cut(end)
		s = r.Start()
	})

	s.AwaitDegraded("repair:broker-a", "more than ten minutes")
	r.mustPostOrdered(s, "new")
	r.assertLosses("waiting")
	if got := r.Visible(); len(got) != 2 || got["old"] != nil {
		t.Errorf("got %d messages, want only kept and new", len(got))
	}

	r.awaitCompared(func() {
		r.stack.Broker(0).Kill()
		for _, name := range []string{"commitlog", "consumequeue", "index", "checkpoint", "abort"} {
			if err := os.RemoveAll(r.storePath(name)); err != nil {
				t.Fatal(err)
			}
		}
		r.startBroker()
	})
	r.assertLosses("waiting", "waiting empty")
	s.AwaitLog("empty store", 1)

	r.mustPostOrdered(s, "newest")
	got := len(r.Visible())
	waiting := s.AwaitMetric(`txsvc_losses_waiting{broker="broker-a"}`, 2)
	if got != 1 || waiting != 2 {
		t.Errorf("got %d messages and %v losses that wait, want 1 and 2", got, waiting)
	}
}

// TestNothingLostAfterClockWasSetBack: the database's times are from a clock that
// was 200 s ahead, and the broker's index finds nothing. A restart of the
// broker doubles no message, and a loss is repaired.
func TestNothingLostAfterClockWasSetBack(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{BrokerConfig: map[string]string{"messageIndexEnable": "false"}})
	r := newRepairFixture(t, stack, stacktest.NewMigrated(t))
	s := r.Start().Ready()

	const early = 3
	for i := range early {
		r.mustPostOrdered(s, fmt.Sprint("early-", i))
	}
	s.Stop()

	r.Exec(`UPDATE txsvc.transactions SET decided_at = decided_at + interval '200 s',
		delivered_at = delivered_at + interval '200 s'`)
	r.awaitCompared(func() {
		r.stack.Broker(0).Kill()
		r.startBroker()
		s = r.Start()
	})
	if got := r.CheckInOrder(servicetest.RecoverLimit); got != early {
		t.Errorf("got %d messages, want %d", got, early)
	}

	end := r.logEnd()
	r.mustPostOrdered(s, "lost")
	s.Stop()

	// The loss becomes older than the other messages, as if the next run had
	// stored those.
	r.Exec(`UPDATE txsvc.brokers SET seen_at = now() + interval '200 s', known_since = now() - interval '1 hour';
		UPDATE txsvc.transactions SET (created_at, decided_at, delivered_at) =
		(SELECT at, at, at FROM (SELECT now() - interval '3 min') AS t (at)) WHERE id = 'lost'`)
	r.awaitCompared(func() {
		r.cut(end)
		r.Start()
	})

	r.assertLosses("repaired 1")
	r.CheckInOrder(servicetest.RecoverLimit)
}

// TestNothingLostWhenReplicaDies: a replica dies with committed transactions.
// The other replica delivers their messages without a restart.
func TestNothingLostWhenReplicaDies(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Start().Ready()
	e2e.DieAfterCommits(e, e2e.InFlight)
	if got := e.CheckOrders(servicetest.RecoverLimit); got != e2e.InFlight {
		t.Errorf("%d transactions are committed, want %d", got, e2e.InFlight)
	}
}
