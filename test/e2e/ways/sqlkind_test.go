package ways

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestSQLKind(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()
	o := s.MustPost("/v1/orders", servicetest.Order("", "k"), http.StatusCreated)

	payment := func(id, orderID string, amount int) string {
		return fmt.Sprintf(`{"kind": "payment.capture", "id": %q, "shard_key": "k", `+
			`"payload": {"order_id": %q, "amount_minor": %d, "currency": "EUR"}}`, id, orderID, amount)
	}

	a := s.MustPost("/v1/transactions", payment("pay-1", o.ID, 900), http.StatusCreated)
	var result struct {
		ID     string `json:"id"`
		Amount int    `json:"amount_minor"`
	}
	if err := json.Unmarshal(a.Result, &result); err != nil || result.ID != "pay-1" || result.Amount != 900 {
		t.Errorf("result: got %s (%v), want the inserted row", a.Result, err)
	}

	for range 2 { // the same id gets the same answer
		a := s.MustPost("/v1/transactions", payment("pay-2", o.ID, 0), http.StatusUnprocessableEntity)
		if a.Code != "rejected" || !strings.Contains(a.Raw, `"final":true`) {
			t.Errorf("check: got %s, want rejected and final", a.Raw)
		}
	}

	// A payment that arrives before its order is refused for now. The same
	// request succeeds after the order.
	early := payment("pay-3", "order-3", 1)
	a = s.MustPost("/v1/transactions", early, http.StatusUnprocessableEntity)
	if a.Code != "rejected" || !strings.Contains(a.Raw, `"final":false`) {
		t.Errorf("foreign key: got %s, want rejected and not final", a.Raw)
	}
	if a, err := s.Get("pay-3"); err != nil || a.Code != "not_found" {
		t.Errorf("a transaction that was refused for now: got %s (%v), want not_found", a.Raw, err)
	}

	s.MustPost("/v1/orders", servicetest.Order("order-3", "k"), http.StatusCreated)
	if a := s.MustPost("/v1/transactions", early, http.StatusCreated); a.State != "committed" {
		t.Errorf("the same payment after its order: got %s", a.Raw)
	}

	if got, _ := s.Get("pay-2"); got.State != "rolled_back" || got.Delivery != "none" {
		t.Errorf("a refused transaction: got %s, %s, want rolled_back, none", got.State, got.Delivery)
	}

	await.Success(t, 10*time.Second, func() error {
		if got := len(e.Visible()); got != 4 {
			return fmt.Errorf("%d visible transactions, want 4", got)
		}
		return nil
	})
}
