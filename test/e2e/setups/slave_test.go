//go:build full || long

package setups

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

const slaveKinds = `
topics:
  %[1]s: {}
  %[1]s-plain: {}
kinds:
  refused: {topic: %[1]s, local: {sql: "%[2]s"}}
%[3]s`

const fallbackKind = `  fallback: {topic: %[1]s, fallback: outbox, local: {sql: "%[2]s"}}
`

// TestSlaveAway: a master waits for its slave, which is down. The master still
// answers, but does not store messages as safely as configured. Kinds with a
// fallback stop using half messages at once. Other kinds are refused with the
// broker's reason. Only the breaker sends a trial half message from time to
// time.
func TestSlaveAway(t *testing.T) {
	t.Parallel()
	config := map[string]string{
		"brokerRole":        "SYNC_MASTER",
		"inSyncReplicas":    "2",
		"minInSyncReplicas": "2",
		"slaveTimeout":      "2000",
	}
	maps.Copy(config, servicetest.Impatient)
	e, stack := servicetest.NewPrivateEnv(t, devstack.Options{Slaves: true, BrokerConfig: config})

	// The master answers after slaveTimeout. The service must wait for that
	// answer, even if the master is late.
	e.UseDeadlines()
	e.Timing.SendTimeout = patient.Timeout
	e.Timing.ConnectTimeout = patient.Timeout

	e2e.WithCountedKinds(e)

	if err := e.MQ.Admin().CreateTopic(t.Context(), e.Topic+"-plain", servicetest.Queues); err != nil {
		t.Fatal(err)
	}

	const sql = "INSERT INTO counters (key, n) VALUES (@shard_key, 1) " +
		"ON CONFLICT (key) DO UPDATE SET n = counters.n + 1 RETURNING n"
	kinds := func(more string) string {
		return e.WriteConfig(fmt.Sprintf(slaveKinds, e.Topic, sql, fmt.Sprintf(more+"%.0[1]s%.0[2]s", e.Topic, sql)))
	}
	e.Config = kinds(fallbackKind)

	s := e.Start()
	await.Success(t, time.Minute, func() error { // wait until the slave has connected to its master
		if a, err := s.Post("/v1/transactions", e2e.CountedRequest("refused", "refused-0", "k")); err != nil ||
			a.Delivery != "delivered" {
			return fmt.Errorf("got %s (%v)", a.Raw, err)
		}
		return nil
	})
	s.Ready()
	created := 1 + e2e.Load(t, []*servicetest.Service{s}, []string{"refused", "fallback"}, 10, 50)

	stack.Slave(0).Kill()
	// These requests wait for the slave, and open the breaker.
	created += e2e.Load(t, []*servicetest.Service{s}, []string{"fallback"}, 10, 24)

	trials := s.Metric("txsvc_broker_breaker_trials_total")
	fallbacks := s.Metric("txsvc_fallbacks_total")
	before := e2e.CountHalves(e)
	const without = 400
	got := e2e.Load(t, []*servicetest.Service{s}, []string{"fallback"}, 10, without)
	created += got
	assertRefusedByMaster(s, `{"kind": "refused", "id": "away-1", "shard_key": "k", "payload": {}}`)
	fallbacks = s.Metric("txsvc_fallbacks_total") - fallbacks
	if got != without || fallbacks != without {
		t.Errorf("of %d requests %d were answered 201, %v went on without half messages", without, got, fallbacks)
	}

	tried := 0
	e2e.PullAll(e, "RMQ_SYS_TRANS_HALF_TOPIC", before, e2e.CountHalves(e), func(m remoting.Message) {
		if m.Properties.Get(remoting.PropCheckTimes) == "" { // skip the copies that the broker stores for check-backs
			tried++
		}
	})
	// One trial may have been in progress.
	trials = s.Metric("txsvc_broker_breaker_trials_total") - trials
	if float64(tried) > trials+1 {
		t.Errorf("%d half messages were sent, %v by the service itself: requests should not try", tried, trials)
	}

	if status, text := s.Page("/readyz"); status != http.StatusOK || !strings.Contains(text, "FLUSH_SLAVE_TIMEOUT") {
		t.Errorf("/readyz: got %d %s, want 200 with what the broker says", status, text)
	}
	if open := s.Metric(`txsvc_broker_breaker_open{broker="broker-a"}`); open != 1 {
		t.Errorf("the breaker's metric is %v, want 1", open)
	}

	a := s.MustPost("/v1/messages", fmt.Sprintf(`{"topic": "%s-plain", "shard_key": "k", "body": {}}`, e.Topic),
		http.StatusCreated)
	if !strings.Contains(a.Raw, `"FLUSH_SLAVE_TIMEOUT"`) {
		t.Errorf("a message without a transaction: got %s", a.Raw)
	}

	e.Config = kinds("")
	strict := e.Start() // this replica has no kind with a fallback
	assertRefusedByMaster(strict, `{"kind": "refused", "id": "away-2", "shard_key": "k", "payload": {}}`)
	strict.AwaitNotReady("FLUSH_SLAVE_TIMEOUT")

	if err := stack.Slave(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	await.Success(t, time.Minute, func() error {
		if open := s.Metric(`txsvc_broker_breaker_open{broker="broker-a"}`); open != 0 {
			return fmt.Errorf("the breaker's metric is %v", open)
		}
		return nil
	})
	strict.Ready()

	// A slave that has just started may need longer than slaveTimeout.
	for _, id := range []string{"away-1", "away-2"} {
		body := fmt.Sprintf(`{"kind": "refused", "id": %q, "shard_key": "k", "payload": {}}`, id)
		e2e.AwaitCreated(s, "/v1/transactions", body, "FLUSH_SLAVE_TIMEOUT")
	}
	created += 2 + e2e.Load(t, []*servicetest.Service{s, strict}, []string{"refused"}, 10, 50)
	if got := e.CheckInOrder(time.Minute); got != created {
		t.Errorf("%d transactions are committed, %d were answered so", got, created)
	}
}

// assertRefusedByMaster posts a transaction, and expects 503 with the broker's
// reason.
func assertRefusedByMaster(s *servicetest.Service, body string) {
	s.T.Helper()
	a := s.MustPost("/v1/transactions", body, http.StatusServiceUnavailable)
	const want = "FLUSH_SLAVE_TIMEOUT (no slave confirmed it in time); nothing was changed"
	if a.Code != "broker_unavailable" || !strings.Contains(a.Detail, want) {
		s.T.Errorf("got %s", a.Raw)
	}
}
