//go:build full || long

package ways

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// publishRange publishes the messages with the ids m<from> to m<to>, for
// CheckInOrder. key is an SQL expression on their number n.
func publishRange(e *servicetest.Env, key string, from, to int, more string) {
	e.T.Helper()
	e.Exec(fmt.Sprintf(`%s; INSERT INTO numbers SELECT txsvc.publish('%s', %s, 'x', id => 'm' || n%s), n
		FROM generate_series(%d, %d) AS n`,
		servicetest.CreateNumbers, e.Topic, key, more, from, to))
}

// TestPublishBeforeTopic: messages wait for a topic that does not exist yet,
// and /readyz and doctor say so. When the topic is there, they become visible
// by themselves and in order.
func TestPublishBeforeTopic(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Topic += "-late"
	s := e2e.WithPublishing(e, true).Start()
	e.AwaitTopic()
	s.Stop()

	publishRange(e, `'key-' || n % 3`, 1, 40, "")
	e.Exec(`UPDATE txsvc.transactions SET created_at = created_at - interval '1 hour';
		UPDATE txsvc.published SET created_at = created_at - interval '1 hour'`)

	s = e.Start()
	e2e.AwaitReadiness(s, http.StatusServiceUnavailable, `"name":"published:`+e.Topic+`","ok":false`)
	if _, findings := e2e.RunDoctor(e); !e2e.HasFinding(findings, "problem", "topic:"+e.Topic, "have waited") ||
		!e2e.HasFinding(findings, "problem", "topic:"+e.Topic, "does not exist") {
		t.Errorf("doctor: got %+v, want the missing topic and its messages", findings)
	}

	if err := e.MQ.Admin().CreateTopic(t.Context(), e.Topic, servicetest.Queues); err != nil {
		t.Fatal(err)
	}
	if got := e.CheckInOrder(time.Minute); got != 40 {
		t.Errorf("got %d messages, want 40", got)
	}
	e2e.AwaitReadiness(s, http.StatusOK, `"status":"ready"`)
}

// TestPublishWhileBrokerIsAway: the service starts while the only broker is
// away, so it knows no queue. Old messages are not parked, and become visible
// by themselves and in order when the broker is back.
func TestPublishWhileBrokerIsAway(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	e2e.WithPublishing(e, true).Start().Ready().Stop()

	stack.Broker(0).Kill()
	publishRange(e, `'key-' || n % 3`, 1, 20, "")
	e.Exec(`UPDATE txsvc.published SET created_at = created_at - interval '1 hour'`)

	s := e.Start()
	e2e.AwaitReadiness(s, http.StatusServiceUnavailable, `"name":"broker","ok":false`)
	<-time.After(e.Timing.MaxBackoff + 5*time.Second) // the outage is longer than any pause of a delivery

	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := e.CheckInOrder(time.Minute); got != 20 {
		t.Errorf("got %d messages, want 20", got)
	}
	e2e.AwaitReadiness(s, http.StatusOK, `"status":"ready"`)
}

// TestPublishToEmptyLane: more messages than a batch holds wait for a lane
// without queues. They are not parked, hold up no other lane, and become
// visible when the lane has a queue.
func TestPublishToEmptyLane(t *testing.T) {
	t.Parallel()
	const waiting = 8100
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s: {selector: {type: lanes, by: selector_arg, "+
		"lanes: {later: {queues: [%d]}, default: {queues: [0]}}}}}\n", e.Topic, servicetest.Queues))
	s := e.Start().Ready()
	e.AwaitTopic()

	e.Exec(fmt.Sprintf(`%s; INSERT INTO numbers SELECT txsvc.publish('%s', 'k', 'x', selector_arg => '"later"'), n
		FROM generate_series(1, %d) AS n`, servicetest.CreateNumbers, e.Topic, waiting))
	publishRange(e, `'k'`, 0, 0, "")
	s.AwaitDelivery("m0")
	s.AwaitDegraded("published:"+e.Topic, "the lane later has no usable queue")

	share := remoting.QueueData{
		Broker: "broker-a",
		Read:   servicetest.Queues + 1,
		Write:  servicetest.Queues + 1,
		Perm:   remoting.PermRead | remoting.PermWrite,
	}
	if err := topictest.Change(t.Context(), e.MQ, e.Topic, share); err != nil {
		t.Fatal(err)
	}
	if got := e.CheckInOrder(2 * time.Minute); got != waiting+1 {
		t.Errorf("got %d messages, want %d", got, waiting+1)
	}
}

// TestParkedIsShown: /readyz and doctor show a message that its selector
// refuses. A message that names an absent broker only waits.
func TestParkedIsShown(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s: {selector: {type: queue}}}\n", e.Topic))
	s := e.Start().Ready()
	e.AwaitTopic()

	publishRange(e, `'k'`, 1, 2,
		`, selector_arg => CASE n WHEN 1 THEN '{"broker": "away", "id": 0}' ELSE '"no queue"' END::jsonb`)
	s.AwaitDegraded("parked", "redelivery: 1")
	s.AwaitDegraded("published:"+e.Topic, "no usable queue")
	if _, findings := e2e.RunDoctor(e); !e2e.HasFinding(findings, "problem", "parked", "redelivery: 1") {
		t.Errorf("doctor: got %+v, want one parked message", findings)
	}
}
