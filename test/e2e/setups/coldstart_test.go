//go:build full || long

package setups

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// outageKinds are the kinds that commit while the broker is down.
const outageKinds = `
kinds:
  outbox: {topic: %[1]s, delivery: outbox, local: {sql: select 1 as n}}
  fallback: {topic: %[1]s, fallback: outbox, local: {sql: select 1 as n}}
  ordered: {topic: %[1]s, delivery: outbox, ordered: true, local: {sql: select 1 as n}}
  java: {topic: %[1]s, delivery: outbox, selector: {type: java_hash}, local: {sql: select 1 as n}}
`

// TestStartWhileBrokerIsDown: replicas start without the only broker, and
// without name servers. They commit outbox kinds like running replicas, and
// nothing calls the topic missing.
func TestStartWhileBrokerIsDown(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	e.Config = e.WriteConfig(fmt.Sprintf(outageKinds, e.Topic))

	queues := make(map[string]any) // by id
	post := func(s *servicetest.Service, replica string) {
		t.Helper()
		for _, kind := range []string{"outbox", "fallback", "ordered", "java"} {
			id := replica + "-" + kind
			queues[id] = s.MustPost("/v1/transactions", e2e.CountedRequest(kind, id, "key"), http.StatusCreated).Queue
			if got, want := queues[id], queues["old-"+kind]; got != want {
				t.Errorf("%s: got queue %v, want %v", id, got, want)
			}
		}
	}

	old := e.Start().Ready()
	post(old, "old")
	e.AwaitDelivered()
	await.True(t, servicetest.RecoverLimit, "the queues are saved", func() bool {
		return e.Value(`SELECT count(*) FROM txsvc.known_queues WHERE java_queues <> '{}'`) == 1
	})

	stack.Broker(0).Kill()
	unknown := "it is unknown whether topic " + e.Topic + " exists, because "
	e2e.AwaitReadiness(old, http.StatusServiceUnavailable, unknown+"broker broker-a is not available")
	post(old, "older")
	old.Stop()

	isolated := e.Start("TXSVC_NAMESERVERS=" + servicetest.FreeAddress(t))
	post(isolated, "isolated")
	isolated.Stop()

	s := e.Start()
	post(s, "new")
	e2e.AwaitReadiness(s, http.StatusServiceUnavailable, unknown+"no broker is available")
	if _, got := e2e.RunDoctor(e); !e2e.HasFinding(got, "problem", "topic:"+e.Topic, unknown) {
		t.Errorf("doctor: got %+v, want %q", got, unknown)
	}

	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := e.Check(2*time.Minute, servicetest.Scope{Rows: `true`}); got != 16 {
		t.Errorf("got %d messages, want 16", got)
	}
}

// TestReasonOfRemovedTopic: a message for a topic that the configuration no
// longer has says why it waits.
func TestReasonOfRemovedTopic(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Exec(`INSERT INTO txsvc.topics (name, ordered, selector) VALUES ('old', false, 'hash');
		SELECT txsvc.publish('old', 'k', 'body', id => 'left')`)
	s := e.Start().Ready()

	const want = "topic old is not in this service's configuration"
	for _, path := range []string{"/v1/transactions/left", "/v1/transactions?delivery=pending"} {
		if _, got := s.Page(path); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %q", path, got, want)
		}
	}
}
