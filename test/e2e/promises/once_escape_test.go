//go:build full || long

package promises

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestOnceWhenHalfMessagesEscape: a master dies with committed half messages, and its
// slave passes them on to another broker. Each message still appears once, in
// the queue that was chosen.
func TestOnceWhenHalfMessagesEscape(t *testing.T) {
	t.Parallel()
	config := map[string]string{
		"enableSlaveActingMaster": "true", "enableRemoteEscape": "true", "skipPreOnline": "true",
		"brokerRole": "SYNC_MASTER", "inSyncReplicas": "2", "totalReplicas": "2",
	}
	maps.Copy(config, servicetest.Impatient)
	e, stack := servicetest.NewPrivateEnv(t, devstack.Options{Brokers: 2, Slaves: true, BrokerConfig: config})
	e.Config = e.WriteConfig(fmt.Sprintf(`kinds: {external: {topic: %s, local: {external: {expires_after: 1h}}}}`,
		e.Topic))
	s := e.Start().Ready()

	const count = 10
	for i := range count {
		await.True(t, time.Minute, "a prepared transaction", func() bool { // the slaves may not be connected yet
			a, _ := s.Post("/v1/transactions", e2e.CountedRequest("external", fmt.Sprint(i), fmt.Sprint("key-", i)))
			return a.State == "prepared"
		})
	}

	stack.Broker(0).Kill()
	for i := range count {
		if a, err := s.Post(fmt.Sprintf("/v1/transactions/%d/commit", i), "{}"); err != nil || a.State != "committed" {
			t.Fatalf("got %s (%v), want a commit", a.Raw, err)
		}
	}
	await.True(t, 2*time.Minute, "broker-b asks about a half message of broker-a", func() bool {
		return e.Value(`SELECT count(*) FROM txsvc.history h JOIN txsvc.transactions t ON t.id = h.transaction_id
			WHERE t.broker = 'broker-a' AND h.detail IN ('commit', 'rollback')`) > 0
	})

	e2e.StartAgain(t, stack.Broker(0))
	if got := e.CheckExternal(2 * time.Minute); got != count {
		t.Errorf("got %d messages, want %d", got, count)
	}
}
