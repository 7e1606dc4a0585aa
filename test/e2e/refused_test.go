package e2e

import (
	"net/http"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/refusals"
)

// TestRefused: each bad request gets its exact answer, and leaves no row, no half message and no message.
func TestRefused(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	e.config = e.writeConfig(refusals.Config(e.topic))
	s := e.start().ready()
	from := e.halves()
	for _, c := range refusals.All(e.topic) {
		request, err := c.Request(t.Context(), s.url)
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
	if err := e.db.QueryRow(t.Context(), `SELECT count(*) FROM txsvc.transactions`).Scan(&rows); err != nil || rows > 0 {
		t.Errorf("got %d rows (%v), want none", rows, err)
	}
	if halves := e.halvesSince(from); len(halves) > 0 {
		t.Errorf("got %d half messages, want none", len(halves))
	}
	if visible := e.visible(); len(visible) > 0 {
		t.Errorf("got %d visible messages, want none", len(visible))
	}
	// A valid request does leave a half message, which shows that the checks above can fail.
	s.mustPost("/v1/orders", order("", "k"), http.StatusCreated)
	await.True(t, readyTimeout, "the half message in its queue", func() bool { return len(e.halvesSince(from)) > 0 })
	if got := len(e.halvesSince(from)); got != 1 {
		t.Errorf("got %d half messages after a good request, want 1", got)
	}
	e.settle(recoverLimit)
}

// halvesSince returns the half messages of transactions in the test's topic, including ended ones, that the broker has stored
// since an earlier call of e.halves returned offset.
func (e *env) halvesSince(offset int64) []remoting.Message {
	e.t.Helper()
	var found []remoting.Message
	e.pullAll("RMQ_SYS_TRANS_HALF_TOPIC", offset, e.halves(), func(m remoting.Message) {
		if m.Properties.Get("REAL_TOPIC") == e.topic && m.Properties.Get("TX_ID") != "" { // index probes have no TX_ID
			found = append(found, m)
		}
	})
	return found
}
