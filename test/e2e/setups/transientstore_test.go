//go:build full || long

package setups

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestTransientStorePool: with transientStorePoolEnable, the broker cannot read
// a half message for a moment after storing it. The answers still say
// delivered, and refused transactions are rolled back at once, unless the
// machine stalls for more than a second.
func TestTransientStorePool(t *testing.T) {
	t.Parallel()
	e, _ := servicetest.NewPrivateEnv(t, devstack.Options{BrokerConfig: map[string]string{
		"transientStorePoolEnable": "true", "transientStorePoolSize": "3", "mappedFileSizeCommitLog": "16777216",
	}})
	s := e.Start().Ready()

	const count = 20
	delivered := 0
	// One after the other, so that the broker has written nothing else to its
	// file before each of them.
	for i := range count {
		delivered += e2e.PostOrders(s, fmt.Sprintf("order-%d-", i), 1)
		s.MustPost("/v1/transactions", fmt.Sprintf(`{"kind": "payment.capture", "id": "no-%d", "shard_key": "k",
			"payload": {"order_id": "none", "amount_minor": -1, "currency": "EUR"}}`, i),
			http.StatusUnprocessableEntity)
	}

	if delivered < count*3/4 {
		t.Errorf("%d of %d answers say delivered", delivered, count)
	}
	if got := strings.Count(s.Log.String(), "rollback not confirmed"); got > count/4 {
		t.Errorf("%d of %d rollbacks were not confirmed", got, count)
	}
	if got := e.CheckOrders(servicetest.RecoverLimit); got != count {
		t.Errorf("%d transactions are committed, want %d", got, count)
	}
}
