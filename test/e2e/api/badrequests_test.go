package api

import (
	"net/http"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/refusals"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestRefused: each bad request gets its exact answer, and leaves no row, no
// half message and no message.
func TestRefused(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(refusals.Config(e.Topic))
	s := e.Start().Ready()
	from := e2e.CountHalves(e)

	for _, c := range refusals.All(e.Topic) {
		request, err := c.Request(t.Context(), s.URL)
		if err != nil {
			t.Fatal(err)
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatalf("%s: %v", c.Name, err)
		}
		if err := c.CheckResponse(response); err != nil {
			t.Errorf("%s: %v", c.Name, err)
		}
		response.Body.Close()
	}

	var rows int
	if err := e.DB.QueryRow(t.Context(), `SELECT count(*) FROM txsvc.transactions`).Scan(&rows); err != nil || rows > 0 {
		t.Errorf("got %d rows (%v), want none", rows, err)
	}
	if halves := e2e.HalvesSince(e, from); len(halves) > 0 {
		t.Errorf("got %d half messages, want none", len(halves))
	}
	if visible := e.Visible(); len(visible) > 0 {
		t.Errorf("got %d visible messages, want none", len(visible))
	}

	// A valid request does leave a half message, which shows that the checks
	// above can fail.
	s.MustPost("/v1/orders", servicetest.Order("", "k"), http.StatusCreated)
	await.True(t, servicetest.ReadyTimeout, "the half message in its queue", func() bool {
		return len(e2e.HalvesSince(e, from)) > 0
	})
	if got := len(e2e.HalvesSince(e, from)); got != 1 {
		t.Errorf("got %d half messages after a good request, want 1", got)
	}
	e.CheckOrders(servicetest.RecoverLimit)
}
