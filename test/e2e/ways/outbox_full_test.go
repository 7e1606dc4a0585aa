//go:build full || long

package ways

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestFallback: the broker is killed and restarted, and later paused. Requests
// commit all the time. Their messages follow once, in the order of their keys.
// A paused broker does not refuse anything, but it delays only the first
// requests.
func TestFallback(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{BrokerConfig: servicetest.Impatient})
	e.UseDeadlines()
	e2e.WithCountedKinds(e)
	replicas := e.Replicas(2)

	const each = 100
	created := e2e.Load(t, replicas, []string{"fallback"}, 5, each)

	stack.Broker(0).Kill()
	created += e2e.Load(t, replicas, []string{"fallback"}, 5, each)
	a := replicas[0].MustPost("/v1/transactions", e2e.CountedRequest("half", "half-1", "key-1"),
		http.StatusServiceUnavailable)
	if a.Code != "broker_unavailable" {
		t.Errorf("without fallback: got %s", a.Raw)
	}
	if got := replicas[0].Metric("txsvc_in_flight "); got != 0 {
		t.Errorf("%v requests are in flight", got)
	}

	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	replicas[0].Ready()
	created += e2e.Load(t, replicas, []string{"fallback", "half"}, 5, each)

	stack.Broker(0).Pause()
	created += e2e.Load(t, replicas[:1], []string{"fallback"}, 40, 40)
	if got, took := e2e.TimedLoad(t, replicas[:1], []string{"fallback"}, 40, 40); got != 40 ||
		slices.Max(took) >= txn.DefaultTiming().SendTimeout {
		t.Errorf("%d of 40 requests were answered 201, in %s; the broker is known to be silent", got, took)
	}
	created += 40
	stack.Broker(0).Resume()

	if got := e.CheckInOrder(60 * time.Second); got != created || created < 2*each+80 {
		t.Errorf("%d transactions are committed, %d of %d were answered so", got, created, 3*each+80)
	}
}

// TestUndeliverable: a message that the broker refuses is parked, and its
// transaction says so. Other messages are delivered. Those behind it in its
// key wait until it is delivered.
func TestUndeliverable(t *testing.T) {
	t.Parallel()
	e, _ := servicetest.NewPrivateEnv(t, devstack.Options{BrokerConfig: map[string]string{"maxMessageSize": "65536"}})
	e.Config = e.WriteConfig(strings.ReplaceAll(fmt.Sprintf(sizedKinds, e.Topic), "\t", "  "))
	s := e.Start().Ready()

	post := func(kind, id, key string, size int) {
		t.Helper()
		body := fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %q, "payload": {"size": %d}}`, kind, id, key, size)
		await.Success(t, servicetest.RecoverLimit, func() error { // on a loaded machine, some requests may time out
			if a, err := s.Post("/v1/transactions", body); err != nil || a.HTTPStatus != http.StatusCreated {
				return fmt.Errorf("%s: got %s (%v)", id, a.Raw, err)
			}
			return nil
		})
	}

	var wg sync.WaitGroup
	for c := range 8 { // some of these messages share a batch with the oversized ones
		wg.Go(func() {
			for i := range 5 {
				post([]string{"line", "free"}[i%2], fmt.Sprint("small-", c*5+i), fmt.Sprint("k-", i), 10)
			}
		})
	}

	post("line", "large-line", "k", 100_000)
	post("free", "large-free", "k", 100_000)
	post("line", "huge", "other", 4_000_000)
	post("line", "behind", "k", 10)
	wg.Wait()

	awaitParked := func(id string) {
		t.Helper()
		await.Success(t, servicetest.RecoverLimit, func() error {
			a, err := s.Get(id)
			if err != nil || a.Delivery != "pending" || !strings.Contains(a.Raw, `"error":{"code":"undeliverable"`) {
				return fmt.Errorf("%s: got %s (%v)", id, a.Raw, err)
			}
			return nil
		})
	}

	for _, id := range []string{"large-line", "large-free", "huge"} {
		awaitParked(id)
	}
	for i := range 40 {
		s.AwaitDelivery(fmt.Sprint("small-", i))
	}

	await.Success(t, servicetest.RecoverLimit, func() error {
		if got := s.Metric("txsvc_delivery_parked"); got != 3 {
			return fmt.Errorf("txsvc_delivery_parked is %v, want 3", got)
		}
		return nil
	})

	redeliver := func(id string, status int) { s.MustPost("/v1/transactions/"+id+"/redeliver", "", status) }
	redeliver("large-line", http.StatusAccepted)
	awaitParked("large-line")
	a, err := s.Get("behind")
	saysWhy := strings.Contains(a.Raw, `"code":"delayed"`) && strings.Contains(a.Raw, "waits for an operator")
	if err != nil || a.Delivery != "pending" || !saysWhy {
		t.Errorf("behind: got %s (%v), want it to wait", a.Raw, err)
	}

	// An operator shortens the messages that cannot be delivered.
	const shorten = `UPDATE txsvc.transactions SET body = '{"n": 1}' WHERE id LIKE 'large-%' OR id = 'huge'`
	if _, err := e.DB.Exec(t.Context(), shorten); err != nil {
		t.Fatal(err)
	}

	a = s.MustPost("/v1/redeliveries", `{"dry_run": true, "reason": "how many?"}`, http.StatusOK)
	if !strings.Contains(a.Raw, `"count":3,"more":false`) {
		t.Errorf("the parked messages: got %s, want 3", a.Raw)
	}

	a = s.MustPost("/v1/redeliveries", `{"dry_run": false, "reason": "shorter now", "kind": "line"}`,
		http.StatusAccepted)
	if !strings.Contains(a.Raw, `"count":2,"more":false`) {
		t.Errorf("asked for two messages: got %s", a.Raw)
	}

	for range 2 {
		for _, id := range []string{"large-line", "large-free", "huge", "small-1"} {
			redeliver(id, http.StatusAccepted)
		}
	}
	redeliver("nobody", http.StatusNotFound)
	for _, id := range []string{"large-line", "large-free", "huge", "behind"} {
		s.AwaitDelivery(id)
	}

	if got := strings.Join(e2e.FetchHistory(s, "large-line"), "; "); strings.Count(got, "parked ") != 2 ||
		!strings.Contains(got, "redelivered shorter now") {
		t.Errorf("the history of a message that was parked twice is %s", got)
	}
	if got := e2e.FetchHistory(s, "small-1"); len(got) > 0 {
		t.Errorf("the history of another message is %q", got)
	}

	if got := e.CheckInOrder(servicetest.RecoverLimit); got != 44 {
		t.Errorf("%d transactions are delivered, want 44", got)
	}
	line := []remoting.Message{e.AwaitOneMessage("large-line"), e.AwaitOneMessage("behind")}
	if line[0].QueueOffset > line[1].QueueOffset {
		t.Error("what was behind the large message is visible before it")
	}
}

const sizedKinds = `
kinds:
	line: {topic: %[1]s, ordered: true, delivery: outbox, body: result, result_limit: 4MiB, local: {sql: "SELECT 1 AS n, repeat('x', (@payload->>'size')::int) AS filling"}}
	free: {topic: %[1]s, delivery: outbox, body: result, result_limit: 4MiB, local: {sql: "SELECT 1 AS n, repeat('x', (@payload->>'size')::int) AS filling"}}
`

// TestBadTopic: messages for a missing topic wait, and their transactions say
// so. Messages for other topics are delivered. When the topic exists, the
// waiting ones are delivered, too.
func TestBadTopic(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	s := e.Start().Ready()

	_, err := e.DB.Exec(context.Background(),
		`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker, queue_id,
			selector, reason, uniq_key, commit_log_offset, queue_offset, body, created_at, decided_at, lease_until, outbox)
		SELECT 'lost-' || n, 'k', 'committed', 'pending', 'k', $1, '', 'broker-a', 0, '', '',
		upper(md5(n::text)), -1, -1, '{}', now(), now(), now(), true
		FROM generate_series(1, 1000) AS n`, e.Topic+"-never")
	if err != nil {
		t.Fatal(err)
	}

	e2e.Load(t, []*servicetest.Service{s}, []string{"unordered", "outbox"}, 5, 100)
	await.Success(t, servicetest.RecoverLimit, func() error {
		a, err := s.Get("lost-1")
		if err != nil || !strings.Contains(a.Raw, `"error":{"code":"delayed"`) ||
			!strings.Contains(a.Raw, "does not exist") {
			return fmt.Errorf("got %s (%v)", a.Raw, err)
		}
		return nil
	})

	awaitNone := func(topic string, limit time.Duration) {
		t.Helper()
		await.Success(t, limit, func() error {
			var pending int
			err := e.DB.QueryRow(context.Background(),
				`SELECT count(*) FROM txsvc.current WHERE delivery = 'pending' AND topic = $1`, topic).Scan(&pending)
			if err != nil || pending > 0 {
				return fmt.Errorf("%d messages to %s are pending (%v)", pending, topic, err)
			}
			return nil
		})
	}

	awaitNone(e.Topic, servicetest.RecoverLimit)
	if err := e.MQ.Admin().CreateTopic(t.Context(), e.Topic+"-never", servicetest.Queues); err != nil {
		t.Fatal(err)
	}
	s.MustPost("/v1/transactions/lost-1/redeliver", "", http.StatusAccepted)
	awaitNone(e.Topic+"-never", servicetest.RecoverLimit)
}
