package ways

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestNothingLostWhenParticipantIsSilent: a participant has committed, and the
// service cannot learn a usable outcome until after the expiry. The late commit
// still publishes the message.
func TestNothingLostWhenParticipantIsSilent(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)

	down := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusBadGateway)
	}))
	defer down.Close()

	p := newParticipant(t)
	p.late = `"too late"`
	p.decide("committed", "invalid")

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  endless: {topic: %[1]s, local: {external: {}}}
  silent:
    topic: %[1]s
    local: {external: {check_url: %[2]s, secret: {env: TEST_SECRET}, expires_after: 1s, check_every: 1s}}
  answers:
    topic: %[1]s
    delivery: outbox
    schema: object.json
    local: {external: {check_url: %[3]s, secret: {env: TEST_SECRET}, expires_after: 1s, check_every: 1s}}
`, e.Topic, down.URL, p.URL))
	schema := filepath.Join(filepath.Dir(e.Config), "object.json")
	if err := os.WriteFile(schema, []byte(`{"type": "object"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	s := startExternal(e)

	endless := s.MustPost("/v1/transactions", e2e.PrepareRequest("endless", "endless", "k"), http.StatusCreated)
	if !strings.Contains(endless.Raw, `"expires_at":null`) {
		t.Errorf("got %s, want no expiry", endless.Raw)
	}
	s.MustPost("/v1/transactions", e2e.PrepareRequest("silent", "silent", "k"), http.StatusCreated)
	s.MustPost("/v1/transactions", e2e.PrepareRequest("answers", "invalid", "k"), http.StatusCreated)
	s.MustPost("/v1/transactions", e2e.PrepareRequest("answers", "unknown", "k"), http.StatusCreated)

	// The first question comes at the expiry, so a second one shows that the
	// first has not ended the transaction.
	await.Success(t, servicetest.RecoverLimit, func() error {
		var got string
		err := e.DB.QueryRow(t.Context(), `SELECT string_agg(id || ' ' || (asked > 1), ', ' ORDER BY id)
			FROM txsvc.prepared`).Scan(&got)
		if want := "endless false, invalid true, silent true"; err != nil || got != want {
			return fmt.Errorf("got the prepared transactions %q (%v), want %q", got, err, want)
		}
		return nil
	})
	s.AwaitMetric(`txsvc_prepared_overdue{kind="silent"`, 1)

	s.MustPost("/v1/transactions/unknown/commit", ``, http.StatusConflict)
	s.MustPost("/v1/transactions/endless/commit", ``, http.StatusOK)
	s.MustPost("/v1/transactions/silent/commit", ``, http.StatusOK)
	s.MustPost("/v1/transactions/invalid/commit", `{"payload": {"n": 2}, "reason": "corrected"}`, http.StatusOK)

	if got := e.CheckExternal(servicetest.RecoverLimit); got != 3 {
		t.Errorf("got %d committed transactions, want 3", got)
	}
	if got, want := string(e.AwaitOneMessage("invalid").Body), `{"n": 2}`; got != want {
		t.Errorf("got the body %s, want %s", got, want)
	}
}
