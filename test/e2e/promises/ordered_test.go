package promises

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestOrderedOverReplicas: three replicas handle requests for the same few keys
// at once.
func TestOrderedOverReplicas(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))

	const requests = 600
	created := e2e.Load(t, e.Replicas(3), []string{"half", "outbox", "fallback"}, 5, requests)

	// On a loaded machine, some requests may time out.
	if got := e.CheckInOrder(2 * time.Minute); got != created || created < requests*9/10 {
		t.Errorf("%d of %d transactions are committed, %d were answered so", got, requests, created)
	}
}
