//go:build full || long

package api

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestHistory: a transaction's history has all unusual events. Transactions
// without problems have none.
func TestHistory(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	s := e.Start().Ready()

	// This broker asks so soon that it may not have recorded the commit yet.
	unusual := func(event string) bool { return !strings.HasPrefix(event, "checkback ") }
	s.MustPost("/v1/orders", servicetest.Order("usual", "k"), http.StatusCreated)
	if got := e2e.FetchHistory(s, "usual"); slices.ContainsFunc(got, unusual) {
		t.Errorf("the history of a transaction that went well is %q", got)
	}
	s.Stop()

	dying := e.Start("TXSVC_FAILPOINT=half-sent@1").Ready()
	_, _ = dying.Post("/v1/orders", servicetest.Order("orphan", "k"))
	dying.AwaitDeath()

	dying = e.Start("TXSVC_FAILPOINT=committed@1").Ready()
	_, _ = dying.Post("/v1/orders", servicetest.Order("left", "k"))
	dying.AwaitDeath()

	s = e.Start().Ready()
	e2e.AwaitHistory(s, "orphan", "fenced ")
	e2e.AwaitHistory(s, "orphan", "checkback rollback")
	s.AwaitDelivery("left")
	await.Success(t, servicetest.RecoverLimit, func() error {
		if got := e2e.FetchHistory(s, "left"); !slices.Contains(got, "delivered resolver") &&
			!slices.Contains(got, "delivered checkback") {
			return fmt.Errorf("the history of what a dead process left is %q", got)
		}
		return nil
	})

	if got := e2e.FetchHistory(s, "usual"); slices.ContainsFunc(got, unusual) {
		t.Errorf("the history of a transaction that went well is %q", got)
	}
	e.CheckOrders(servicetest.RecoverLimit)
}
