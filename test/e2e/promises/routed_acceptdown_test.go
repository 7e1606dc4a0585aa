package promises

import (
	"fmt"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestRoutedAcceptKeepsOrder: by default, txsvc route accept lets no key overtake
// its own messages. It drops no broker that is only down, and its pause covers
// the slowest kind.
func TestRoutedAcceptKeepsOrder(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(
		`kinds: {slow: {topic: %s, ordered: true, timeout: 1m, local: {sql: SELECT 1}}}`, e.Topic))

	env := []string{
		"TXSVC_DATABASE_URL=" + e.DatabaseURL, "TXSVC_NAMESERVERS=" + e.Nameservers[0], "TXSVC_CONFIG=" + e.Config,
	}
	accept := func() (string, error) { return servicetest.Command(t, env, "route", "accept", e.Topic) }

	// No name server lists broker-z, as if it were down. broker-a runs, and has lost a queue.
	e.Exec(`INSERT INTO txsvc.topic_queues (topic, queues) VALUES ('` + e.Topic + `', '{broker-a:77,broker-z:0}')`)

	out, err := accept()
	if err == nil || !strings.Contains(out, "start it, or run txsvc route gone broker-z") {
		t.Errorf("got %s (%v), want a refusal that names the cure", out, err)
	}
	if got := e.Value(`SELECT version FROM txsvc.topic_queues`); got != 1 {
		t.Errorf("got version %d after the refusal, want 1", got)
	}

	e.Exec(`INSERT INTO txsvc.retired_brokers (broker, reason) VALUES ('broker-z', 'its host is lost')`)

	const want = "accepted as version 2; in use in 1m25s"
	if out, err := accept(); err != nil || !strings.Contains(out, want) {
		t.Errorf("got %s (%v), want %q", out, err, want)
	}
}
