package setups

import (
	"net/http"
	"testing"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// Kubernetes starts the new replicas together with the migration's job. They wait,
// and migrate up does not take them for replicas of an earlier release.
func TestReplicaWaitsForUpgrade(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	e.ResetSchema(137)

	s := e.Start()
	s.AwaitNotReady("txsvc migrate up")
	s.MustPost("/v1/transactions", e2e.CountedRequest("unordered", "early", "k"), http.StatusServiceUnavailable)

	if err := migrations.Up(t.Context(), e.DatabaseURL, migrations.Core); err != nil {
		t.Fatal(err)
	}
	s.Ready().MustPost("/v1/transactions", e2e.CountedRequest("unordered", "early", "k"), http.StatusCreated)
	e.AwaitOneMessage("early")
}
