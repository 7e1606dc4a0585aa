//go:build full || long

package promises

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestIdempotentWithoutALookup: another replica runs no SQL for a repeated request,
// and its half message neither stays open nor becomes visible.
func TestIdempotentWithoutALookup(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Exec(`CREATE SEQUENCE public.runs`)
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  count:
    path: /v1/orders
    topic: %s
    local: {sql: "SELECT nextval('public.runs')"}
`, e.Topic))
	replicas := e.Replicas(2)
	request := servicetest.Order("order-1", "k")

	first := replicas[0].MustPost("/v1/orders", request, http.StatusCreated)
	again := replicas[1].MustPost("/v1/orders", request, http.StatusCreated)

	if !again.Replayed || again.MessageID != first.MessageID {
		t.Errorf("got %s, want a replay of %s", again.Raw, first.Raw)
	}
	if got := e.Value(`SELECT last_value FROM public.runs`); got != 1 {
		t.Errorf("got %d runs, want 1", got)
	}
	e2e.SettleAfterCheckbacks(e, "order-1")
}
