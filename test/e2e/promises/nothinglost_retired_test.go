//go:build full || long

package promises

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// retiredKinds has one kind of each sort. They share a topic.
const retiredKinds = `
kinds:
  half: {topic: %[1]s, local: {sql: SELECT pg_sleep(0.01)}}
  ordered: {topic: %[1]s, ordered: true, local: {sql: SELECT pg_sleep(0.01)}}
  fallback: {topic: %[1]s, fallback: outbox, local: {sql: SELECT 1}}
  outbox: {topic: %[1]s, delivery: outbox, local: {sql: SELECT 1}}
  outbox.ordered: {topic: %[1]s, delivery: outbox, ordered: true, local: {sql: SELECT 1}}
  ext: {topic: %[1]s, local: {external: {expires_after: 1h}}}
  ext.ordered: {topic: %[1]s, ordered: true, local: {external: {expires_after: 1h}}}
`

// retiredBroker is a stack with two brokers and two replicas. The second broker dies
// for good.
type retiredBroker struct {
	*servicetest.Env
	stack    *devstack.Stack
	replicas []*servicetest.Service
}

// TestBrokerRetired: a broker dies under load. An operator retires it, which
// sends its pending messages to other queues, in the order of each key. Later
// the broker comes back and sends check-backs. They must not make any more
// messages visible, and the service must have reported each duplicate as
// suspected.
func TestBrokerRetired(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{Brokers: 2, BrokerConfig: map[string]string{
		"transactionTimeOut": "3000", "transactionCheckInterval": "1000", "transactionCheckMax": "1000",
	}})
	g := &retiredBroker{Env: servicetest.NewEnvOn(t, stacktest.NewMigrated(t), stack.Nameservers()), stack: stack}
	g.Config = g.WriteConfig(fmt.Sprintf(retiredKinds, g.Topic))
	for range 2 {
		g.replicas = append(g.replicas, g.Start().Ready())
	}

	prepared := append(e2e.PrepareAll(g.replicas[0], "ext", 16), e2e.PrepareAll(g.replicas[1], "ext.ordered", 16)...)
	g.killUnderLoad(t)

	g.assertLeadsToCommand(t)
	g.declareGone(t)
	for _, id := range prepared {
		g.replicas[0].MustPost("/v1/transactions/"+id+"/commit", `{}`, http.StatusOK)
	}

	g.awaitMoved(t)
	if got := g.Check(servicetest.RecoverLimit, servicetest.Scope{
		Rows: `broker = 'broker-a'`,
		Line: `coalesce(seq, 0)`,
	}); got < len(prepared) {
		t.Errorf("%d messages are on the broker that is left, want at least the %d prepared ones", got, len(prepared))
	}
	before := e2e.StatesByID(g.Env)

	if err := stack.Broker(1).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, s := range g.replicas {
		await.Success(t, servicetest.ReadyTimeout, func() error {
			if _, text := s.Page("/readyz"); !strings.Contains(text, "the broker answers, but was declared gone for good") {
				return fmt.Errorf("/readyz does not say that the broker is back: %s", text)
			}
			return nil
		})
	}

	g.awaitCheckbacks(t)
	g.assertNoGhosts(t, before)

	out := g.route(t, "back", "broker-b", "--reason", "found again")
	if !strings.Contains(out, "the queues of broker-b are used again") {
		t.Errorf("it printed %s", out)
	}
	await.Success(t, pickUpTimeout, func() error {
		for _, s := range g.replicas {
			if n := previewRoute(s, g.Topic, "k").Queues; n != 2*servicetest.Queues {
				return fmt.Errorf("%d queues to choose from, want those of both brokers", n)
			}
		}
		return nil
	})
}

// killUnderLoad posts transactions, and kills the second broker after two
// seconds. The load goes on for two more seconds, and until a message waits for
// that broker.
func (g *retiredBroker) killUnderLoad(t *testing.T) {
	t.Helper()
	stop := make(chan struct{})
	var clients sync.WaitGroup
	defer clients.Wait()
	defer close(stop)

	for i := range 24 {
		clients.Go(func() {
			kind := []string{"half", "ordered", "fallback", "outbox", "outbox.ordered", "half"}[i%6]
			for n := 0; ; n++ {
				select {
				case <-stop:
					return
				default:
				}

				body := fmt.Sprintf(`{"kind": %q, "shard_key": "%d", "payload": {"n": %d}}`, kind, (i+n)%16, n)
				if _, err := g.replicas[n%2].Post("/v1/transactions", body); err != nil {
					t.Error(err)
				}
			}
		})
	}

	const phase = 2 * time.Second // the length of the load before and after the kill
	time.Sleep(phase)
	g.stack.Broker(1).Kill()
	time.Sleep(phase)

	await.True(t, servicetest.ReadyTimeout, "a message that waits for broker-b", func() bool {
		return g.Value(`SELECT count(*) FROM txsvc.current WHERE delivery = 'pending' AND broker = 'broker-b'`) > 0
	})
}

// assertLeadsToCommand checks that /readyz and the pending rows point an
// operator to `txsvc route gone`, and that the metrics count stranded messages.
func (g *retiredBroker) assertLeadsToCommand(t *testing.T) {
	t.Helper()
	const command = "txsvc route gone broker-b"
	await.Success(t, pickUpTimeout, func() error {
		_, ready := g.replicas[0].Page("/readyz")
		var namingCommand int
		if err := g.DB.QueryRow(t.Context(),
			`SELECT count(*) FROM txsvc.transactions WHERE delivery = 'pending' AND last_error LIKE '%' || $1`,
			command).Scan(&namingCommand); err != nil {
			return err
		}

		if !strings.Contains(ready, command) || namingCommand == 0 ||
			g.replicas[0].Metric(`txsvc_delivery_stranded{broker="broker-b"}`) == 0 {
			return fmt.Errorf("%d rows name the command; /readyz: %s", namingCommand, ready)
		}
		return nil
	})
}

func (g *retiredBroker) route(t *testing.T, args ...string) string {
	t.Helper()
	out, err := servicetest.Command(t, []string{"TXSVC_URL=" + g.replicas[0].URL},
		append([]string{"route"}, args...)...)
	if err != nil {
		t.Fatalf("txsvc route %v: %v: %s", args, err, out)
	}
	return out
}

func (g *retiredBroker) declareGone(t *testing.T) {
	t.Helper()
	if out, err := servicetest.Command(t, []string{"TXSVC_URL=" + g.replicas[0].URL}, "route", "gone", "broker-a",
		"--reason", "a mistake"); err == nil || !strings.Contains(out, "broker broker-a answers") {
		t.Errorf("a broker that answers: got %v: %s", err, out)
	}

	out := g.route(t, "gone", "broker-b", "--reason", "its host is lost", "--dry-run")
	if !strings.Contains(out, "wait for broker-b, and go to other queues") ||
		!strings.Contains(out, "the accepted queues are broker-a:0-3") {
		t.Errorf("--dry-run printed %s", out)
	}

	t.Log(g.route(t, "gone", "broker-b", "--reason", "its host is lost"))
	var reason string
	err := g.DB.QueryRow(t.Context(), `SELECT reason FROM txsvc.audit
		WHERE target = 'broker-b' AND outcome = 'done' ORDER BY id DESC LIMIT 1`).Scan(&reason)
	if err != nil || reason != "its host is lost" {
		t.Errorf("the audit record has the reason %q, %v", reason, err)
	}
}

func (g *retiredBroker) awaitMoved(t *testing.T) {
	t.Helper()
	await.Success(t, servicetest.RecoverLimit, func() error {
		var pending, prepared int
		err := g.DB.QueryRow(t.Context(), `SELECT count(*) FILTER (WHERE delivery = 'pending'),
			count(*) FILTER (WHERE state = 'prepared') FROM txsvc.current`).Scan(&pending, &prepared)
		if err == nil && pending+prepared > 0 {
			err = fmt.Errorf("%d messages are pending, %d prepared", pending, prepared)
		}
		return err
	})
}

// awaitCheckbacks waits until the restarted broker stops sending check-backs,
// that is, until txsvc_checkbacks_total stops growing.
func (g *retiredBroker) awaitCheckbacks(t *testing.T) {
	t.Helper()
	last := -1.0
	since := time.Now()
	await.True(t, time.Minute, "check-backs, and their end", func() bool {
		sum := 0.0
		for _, s := range g.replicas {
			sum += s.Metric("txsvc_checkbacks_total")
		}
		if sum != last {
			last = sum
			since = time.Now()
		}
		return sum > 0 && time.Since(since) > 8*time.Second
	})
}

// assertNoGhosts reads both brokers, and checks that the service has reported
// each duplicate message as suspected.
func (g *retiredBroker) assertNoGhosts(t *testing.T, states map[string]string) {
	t.Helper()
	visible, err := g.ReadTopic()
	if err != nil {
		t.Fatal(err)
	}

	var copies []string
	for id, found := range visible {
		if states[id] != "committed delivered" {
			t.Errorf("%s is visible, and not committed", id)
		}
		for range len(found) - 1 {
			copies = append(copies, id)
		}
	}

	suspected := 0.0
	for _, s := range g.replicas {
		suspected += s.Metric("txsvc_duplicates_suspected_total")
	}

	for id, state := range states {
		if state == "committed delivered" && len(visible[id]) == 0 {
			t.Errorf("%s is committed, and not visible", id)
		}
	}

	slices.Sort(copies)
	if float64(len(copies)) > suspected {
		t.Errorf("%d copies, %v suspected: %v", len(copies), suspected, copies)
	}
	t.Logf("%d copies are visible, %v were suspected", len(copies), suspected)
}
