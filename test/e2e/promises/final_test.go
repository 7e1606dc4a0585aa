package promises

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestFinalNotWhileTransactionRuns: while a local transaction is
// paused, the service does not answer "rollback", however often the broker
// asks. The transaction commits when it continues.
func TestFinalNotWhileTransactionRuns(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	s := e.Start().Ready()

	release := e.Hold("paused")
	defer release()
	done := make(chan servicetest.Answer, 1)
	go func() {
		a, err := s.Post("/v1/transactions", e2e.SlowRequest("tx-paused", "paused"))
		if err != nil {
			t.Error(err)
		}
		done <- a
	}()

	await.Success(t, 15*time.Second, func() error {
		if got := s.Metric(`txsvc_checkbacks_total{answer="unknown"`); got < 2 {
			return fmt.Errorf("%v check-backs were answered unknown", got)
		}
		return nil
	})
	if got := s.Metric(`txsvc_checkbacks_total{answer="rollback"`); got != 0 {
		t.Errorf("%v check-backs were answered rollback while the local transaction was running", got)
	}

	release()
	a := <-done
	if a.HTTPStatus != http.StatusCreated || a.State != "committed" {
		t.Fatalf("got %d %s, want a committed transaction", a.HTTPStatus, a.Raw)
	}

	e2e.SettleAfterCheckbacks(e, "tx-paused")
}

// TestFinalForOrphanedHalfMessage: the process dies after it has stored a half
// message. Then the same id is posted again. The row names the second half
// message, so the check-back about the first is answered "rollback".
func TestFinalForOrphanedHalfMessage(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	e2e.LeaveOrphan(e, "order-1")

	s := e.Start().Ready()
	first := s.MustPost("/v1/orders", servicetest.Order("order-1", "k"), http.StatusCreated)

	await.Success(t, 20*time.Second, func() error {
		if got := s.Metric(`txsvc_checkbacks_total{answer="rollback"`); got < 1 {
			return fmt.Errorf("the orphan was not asked about yet")
		}
		return nil
	})
	e2e.SettleAfterCheckbacks(e, "order-1")
	e.Committed()

	copies := e.Visible()["order-1"]
	if len(copies) != 1 || copies[0].UniqKey() != first.MessageID {
		t.Errorf("got %d visible messages, want the one of the second attempt", len(copies))
	}
}

// TestCheckbackOfForeignHalfMessage: the service ignores half messages of
// another producer in its group.
func TestCheckbackOfForeignHalfMessage(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	s := e.Start().Ready()

	foreign, err := remoting.New(remoting.Config{
		Nameservers: e.Nameservers, Group: e.Group,
		DialTimeout: patient.Timeout, ReplyTimeout: patient.Timeout,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := foreign.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	route, err := foreign.RefreshRoute(t.Context(), e.Topic)
	if err != nil {
		t.Fatal(err)
	}
	_, err = foreign.Sender().Send(t.Context(), route.Queues[0].Broker, &remoting.SendRequest{
		Topic: e.Topic,
		Half:  true,
		Body:  []byte("x"),
	})
	if err != nil {
		t.Fatal(err)
	}

	if err := foreign.Close(t.Context()); err != nil {
		t.Fatal(err)
	}

	await.Success(t, 30*time.Second, func() error {
		if got := s.Metric(`txsvc_checkbacks_total{answer="foreign"`); got < 2 {
			return fmt.Errorf("asked %v times", got)
		}
		return nil
	})
	if got := e.Visible(); len(got) != 0 {
		t.Errorf("got %d visible messages, want none", len(got))
	}
}
