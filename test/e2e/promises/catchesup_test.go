package promises

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// blockKey leaves a message of key-0 in doubt: its replica dies before the reply to
// END_TRANSACTION arrives. Nobody can claim the row until unblock is called.
func blockKey(e *servicetest.Env) (unblock func()) {
	e.T.Helper()

	dying := e.Start("TXSVC_FAILPOINT=end-sent@1").Ready()
	_, _ = dying.Post("/v1/transactions", e2e.CountedRequest("half", "head", "key-0"))
	dying.AwaitDeath()

	e.Exec(`UPDATE txsvc.transactions SET lease_until = lease_until + interval '1 h', last_error = 'blocked'
		WHERE id = 'head'`)

	return func() {
		e.Exec(`UPDATE txsvc.transactions SET lease_until = lease_until - interval '1 h' WHERE id = 'head'`)
	}
}

// The requests behind a lost reply store no half messages that could only wait,
// and none of their messages is in doubt. Afterwards, half messages return.
func TestCatchesUpAfterLostReply(t *testing.T) {
	t.Parallel()
	const requests = 300

	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	e.ShortenLease()
	unblock := blockKey(e)
	s := e.Start().Ready()

	offset := e2e.CountHalves(e)
	if got := e2e.Load(t, []*servicetest.Service{s}, []string{"half"}, 1, requests); got != requests {
		t.Fatalf("got %d requests accepted, want %d", got, requests)
	}

	// The first request may have to find the backlog.
	withHalf := make(map[string]bool)
	for _, m := range e2e.HalvesSince(e, offset) {
		withHalf[m.Properties.Get("TX_ID")] = true
	}
	delete(withHalf, "head")
	if len(withHalf) > 1 {
		t.Errorf("got half messages of %d requests, want at most 1", len(withHalf))
	}
	if got := e.Value(`SELECT count(*) FROM txsvc.transactions WHERE outbox AND attempts = 0`); got != requests {
		t.Errorf("got %d rows that were never sent, want %d", got, requests)
	}

	other := s.MustPost("/v1/transactions", e2e.CountedRequest("half", "other", "key-1"), http.StatusCreated)
	if other.Delivery != "delivered" {
		t.Errorf("got %s for another key, want it delivered", other.Raw)
	}

	unblock()
	if got := e.CheckInOrder(servicetest.RecoverLimit); got != requests+2 {
		t.Errorf("got %d messages, want %d", got, requests+2)
	}

	await.True(t, servicetest.RecoverLimit, "a request that delivers its own message", func() bool {
		request := e2e.CountedRequest("half", fmt.Sprint("after-", e2e.RequestCounter.Add(1)), "key-0")
		return s.MustPost("/v1/transactions", request, http.StatusCreated).Delivery == "delivered"
	})
}
