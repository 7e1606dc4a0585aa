//go:build full || long

package promises

import (
	"context"
	"fmt"
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestTruthfulWhenSuspendedInCommit: a replica is paused during its COMMIT,
// until another replica has delivered the message. When the paused replica
// continues, its wait for the COMMIT's reply may time out. It must still answer
// that this request has committed.
func TestTruthfulWhenSuspendedInCommit(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.UseDeadlines()
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  slow:
    topic: %s
    timeout: 5s
    local:
      sql: SELECT pg_advisory_xact_lock(hashtext(@shard_key))
`, e.Topic))

	stopped := e.Start().Ready()
	e.Start().Ready()

	release := e.Hold("k")
	defer release()
	answered := make(chan servicetest.Answer, 1)
	go func() {
		a, err := stopped.Post("/v1/transactions", e2e.SlowRequest("tx-1", "k"))
		if err != nil {
			t.Error(err)
		}
		answered <- a
	}()

	await.Success(t, 10*time.Second, func() error {
		var waiting int
		err := e.DB.QueryRow(context.Background(),
			`SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted
			AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`).Scan(&waiting)
		if err != nil || waiting != 1 {
			return fmt.Errorf("%d local transactions wait (%v)", waiting, err)
		}
		return nil
	})

	stopped.Signal(syscall.SIGSTOP)
	release()
	await.Success(t, 2*servicetest.RecoverLimit, func() error {
		var delivery string
		err := e.DB.QueryRow(context.Background(),
			`SELECT delivery FROM txsvc.current WHERE id = 'tx-1'`).Scan(&delivery)
		if err != nil || delivery != "delivered" {
			return fmt.Errorf("the delivery is %q (%v)", delivery, err)
		}
		return nil
	})

	stopped.Signal(syscall.SIGCONT)
	a := <-answered
	// a.Delivery is not checked: it depends on whether the replica could still
	// read the reply to its COMMIT.
	if a.HTTPStatus != http.StatusCreated || a.State != "committed" || a.Replayed {
		t.Errorf("got %d %s, want a committed transaction that is no replay", a.HTTPStatus, a.Raw)
	}
	e.AwaitOneMessage("tx-1")
}
