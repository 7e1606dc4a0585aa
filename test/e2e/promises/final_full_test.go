//go:build full || long

package promises

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestFinalAfterTheProcessDied: a check-back about an orphaned half message
// arrives before the id is posted again. It leaves an abandoned row, which a
// new attempt replaces.
func TestFinalAfterTheProcessDied(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	e2e.LeaveOrphan(e, "order-1")

	s := e.Start().Ready()
	e2e.AwaitAbandoned(s, "order-1")

	a := s.MustPost("/v1/orders", servicetest.Order("order-1", "k"), http.StatusCreated)
	if a.State != "committed" || a.Replayed {
		t.Errorf("the new attempt: got %s, replayed %t, want committed, false", a.State, a.Replayed)
	}

	e2e.SettleAfterCheckbacks(e, "order-1")
	e.Committed()
}

// TestTwoServicesInOneGroup: by mistake, another service uses the same group.
// It has the same kinds and topics, but another database. It ignores our half
// messages and reports them, and our own service decides about them.
func TestTwoServicesInOneGroup(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	other := servicetest.NewEnvOn(t, stacktest.NewMigrated(t), e.Nameservers)
	other.Group = e.Group
	other.Topic = e.Topic
	other.Config = e.Config

	ours := e.Start().Ready()
	theirs := other.Start().Ready()

	const orphans = 5
	dying := e.Start(fmt.Sprintf("TXSVC_FAILPOINT=half-sent@%d", orphans)).Ready()
	e2e.PostOrders(dying, "orphan-", orphans)
	dying.AwaitDeath()
	await.Success(t, time.Minute, func() error {
		decided := ours.Metric(`txsvc_checkbacks_total{answer="rollback"`)
		foreign := theirs.Metric(`txsvc_checkbacks_total{answer="foreign"`)
		if decided < orphans || foreign < 1 {
			return fmt.Errorf("%v of our orphans are rolled back, and %v check-backs left unanswered by the other service",
				decided, foreign)
		}
		return nil
	})

	release := e.Hold("paused")
	defer release()
	done := make(chan servicetest.Answer, 1)
	go func() {
		a, err := ours.Post("/v1/transactions", e2e.SlowRequest("tx-paused", "paused"))
		if err != nil {
			t.Error(err)
		}
		done <- a
	}()

	asked := theirs.Metric(`txsvc_checkbacks_total{answer="foreign"`)
	await.Success(t, time.Minute, func() error {
		if got := theirs.Metric(`txsvc_checkbacks_total{answer="foreign"`); got == asked {
			return errors.New("the other service was not asked about a local transaction that is running")
		}
		return nil
	})
	theirs.AwaitDegraded("producer_group", "another service or database")

	release()
	if a := <-done; a.State != "committed" {
		t.Errorf("got %s, want a committed transaction", a.Raw)
	}
	e2e.SettleAfterCheckbacks(e, "tx-paused")

	for answer, want := range map[string]float64{"rollback": 0, "commit": 0} {
		if got := theirs.Metric(`txsvc_checkbacks_total{answer="` + answer + `"`); got != want {
			t.Errorf("the other service answered %s to %v check-backs, want %v", answer, got, want)
		}
	}

	var rows int
	err := other.DB.QueryRow(t.Context(), `SELECT count(*) FROM txsvc.transactions`).Scan(&rows)
	if err != nil || rows != 0 {
		t.Errorf("the other service wrote %d rows (%v), want none", rows, err)
	}

	if got := strings.Count(theirs.Log.String(), "half messages of another service"); got != 1 {
		t.Errorf("it was told %d times, want once", got)
	}
	if got := ours.Metric(`txsvc_checkbacks_total{answer="foreign"`); got != 0 {
		t.Errorf("our service took %v of its own half messages for foreign ones", got)
	}
}
