//go:build full || long

package setups

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// threeWays has a kind whose transactions send their key's next number in three
// ordered messages with different keys: their own message, a published one and
// a further one.
const threeWays = `
topics: {%[1]s: {ordered: true}}
kinds:
  three:
    topic: %[1]s
    ordered: true
    delivery: outbox
    body: result
    messages: [{topic: %[1]s, shard_key: /payload/further, body: /result}]
    local:
      sql: |
        WITH next AS (%[2]s)
        SELECT n, txsvc.publish('%[1]s', 'published-' || @shard_key, jsonb_build_object('n', n)) AS id FROM next
`

// TestBrokersRestartBehindProxy: under load, a master is killed while its slave
// stays, another master loses its slave and then restarts in order, and a
// replica starts while a broker is away. Each key stays in its queue and in
// order.
func TestBrokersRestartBehindProxy(t *testing.T) {
	t.Parallel()
	const keys = 16
	stack, databaseURL := stacktest.Lent(t, devstack.Options{Brokers: 2, Slaves: true})
	e, proxy := e2e.NewProxiedEnvOn(t, stack, databaseURL)
	e2e.WithCountedKinds(e)
	e.Config = e.WriteConfig(fmt.Sprintf(threeWays, e.Topic, e2e.CountSQL))

	// No request may fail, even while a starting broker slows the database down.
	e.Timing.AdmissionTimeout = patient.Timeout
	e.Timing.ConnectTimeout = patient.Timeout
	e.Timing.LocalTimeout = patient.Timeout

	setting := "TXSVC_PROXY=" + proxy.GRPC
	s := e.Start(setting).Ready()
	e.AwaitTopic()
	awaitHealth(s, fmt.Sprintf(`"%d queues"`, 2*servicetest.Queues))

	requests := e2e.StartStream(t, []*servicetest.Service{s}, 20, func(n int) string {
		return fmt.Sprintf(`{"kind": "three", "id": "n-%d", "shard_key": "key-%d", `+
			`"payload": {"further": "further-%[2]d"}}`, n, n%keys)
	})
	e2e.AwaitVisible(e, 3*keys)

	restart := func(i int) {
		t.Helper()
		if err := stack.Broker(i).Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		awaitHealth(s, fmt.Sprintf(`"%d queues; changed`, 2*servicetest.Queues))
	}

	stack.Slave(1).Kill()
	stack.Broker(0).Kill()
	awaitHealth(s, "missing broker-a")
	e.Start(setting).Ready()
	restart(0)

	if err := stack.Broker(1).Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	awaitHealth(s, "missing broker-b")
	restart(1)

	requests.End()
	if seen := requests.Between(time.Time{}, time.Now()); seen.Count(http.StatusCreated) != len(seen) {
		t.Errorf("got %s, want 201 for all", seen)
	}

	got := e.Check(3*time.Minute, servicetest.Scope{Rows: `true`})
	want := 3 * e.Value(`SELECT sum(n) FROM counters`)
	if got != want {
		t.Errorf("got %d messages, want %d", got, want)
	}
	checkNumbers(e)
}

// TestBrokersSwapBehindProxy: a replica starts while one broker is away. Then the
// other broker dies, and the first one returns. The replica holds the dead
// broker's messages back, so that the proxy cannot store them on the wrong one.
func TestBrokersSwapBehindProxy(t *testing.T) {
	t.Parallel()
	const keys = 16
	stack, databaseURL := stacktest.Lent(t, devstack.Options{Brokers: 2})
	e, proxy := e2e.NewProxiedEnvOn(t, stack, databaseURL)
	e2e.WithCountedKinds(e)
	e.Config = e.WriteConfig(fmt.Sprintf(e2e.CountedKinds+"topics: {%[1]s: {ordered: true}}\n", e.Topic, e2e.CountSQL))

	postAll := func(s *servicetest.Service, round string) {
		t.Helper()
		for key := range keys {
			request := e2e.CountedRequest("outbox", fmt.Sprint(round, key), fmt.Sprint("key-", key))
			s.MustPost("/v1/transactions", request, http.StatusCreated)
		}
	}

	setting := "TXSVC_PROXY=" + proxy.GRPC
	first := e.Start(setting).Ready()
	e.AwaitTopic()
	awaitHealth(first, fmt.Sprintf(`"%d queues"`, 2*servicetest.Queues))
	postAll(first, "before-")
	e.CheckInOrder(time.Minute)

	stack.Broker(0).Kill()
	awaitHealth(first, "missing broker-a")
	first.Kill()
	second := e.Start(setting).Ready()

	// Without the name server, the proxy goes on listing the dead broker.
	stack.Namesrv().Pause()
	defer stack.Namesrv().Resume()
	stack.Broker(1).Kill()
	postAll(second, "after-")
	awaitHealth(second, "the proxy recently failed to connect to the broker")
	stack.Namesrv().Resume()

	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	awaitHealth(second, "missing broker-b")
	if err := stack.Broker(1).Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	if got := e.Check(3*time.Minute, servicetest.Scope{Rows: `true`}); got != 2*keys {
		t.Errorf("got %d messages, want %d", got, 2*keys)
	}
	checkNumbers(e)
}

// awaitHealth waits until the answer of /readyz contains the text.
func awaitHealth(s *servicetest.Service, text string) {
	s.T.Helper()
	await.Success(s.T, time.Minute, func() error {
		response, err := http.Get(s.URL + "/readyz")
		if err != nil {
			return err
		}
		if a, _ := servicetest.DecodeAnswer(response); !strings.Contains(a.Raw, text) {
			return fmt.Errorf("got %s, want %s in it", a.Raw, text)
		}
		return nil
	})
}

// checkNumbers checks that all messages of a key are in one queue, and that
// their first copies have the numbers 1, 2, 3 and so on.
func checkNumbers(e *servicetest.Env) {
	e.T.Helper()
	lines := make(map[string][]remoting.Message)
	for _, copies := range e.Visible() {
		key := copies[0].Properties.Get(remoting.PropShardingKey)
		lines[key] = append(lines[key], copies...)
	}

	for key, line := range lines {
		slices.SortFunc(line, func(a, b remoting.Message) int { return int(a.QueueOffset - b.QueueOffset) })
		last := 0
		for _, m := range line {
			var body struct{ N int }
			err := json.Unmarshal(m.Body, &body)
			sameQueue := m.StoreHost == line[0].StoreHost && m.QueueID == line[0].QueueID
			if err != nil || body.N > last+1 || !sameQueue {
				e.T.Errorf("%s: got %s in queue %d of %s (%v), want at most number %d in queue %d of %s",
					key, m.Body, m.QueueID, m.StoreHost, err, last+1, line[0].QueueID, line[0].StoreHost)
				break
			}
			last = max(last, body.N)
		}
	}
}
