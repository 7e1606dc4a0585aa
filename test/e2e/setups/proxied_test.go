//go:build full || long

package setups

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestBehindProxy: half messages, outbox messages and published messages reach
// consumers through a RocketMQ proxy, in order and in the chosen queue, while a
// replica and the proxy are killed.
func TestBehindProxy(t *testing.T) {
	t.Parallel()
	e, proxy := e2e.NewProxiedEnv(t)
	e2e.WithCountedKinds(e)
	e.Config = e.WriteConfig(fmt.Sprintf(e2e.CountedKinds+"topics: {%[1]s: {ordered: true}}\n", e.Topic, e2e.CountSQL))
	setting := "TXSVC_PROXY=" + proxy.GRPC
	replicas := e.Replicas(2, setting)
	e.AwaitTopic()

	var created, published int
	var both sync.WaitGroup
	both.Go(func() { created = e2e.Load(t, replicas, []string{"half", "outbox", "unordered"}, 7, 1500) })
	both.Go(func() { published = e2e.PublishNumbered(e, 4, 100, 5) })
	e2e.AwaitVisible(e, 100)

	beside := pauseWhileSending(e, proxy, replicas)
	e2e.AwaitVisible(e, 300)

	replicas[0].Kill()
	proxy.Kill()
	e2e.ReloadService(replicas[1]) // it keeps the known queues
	replicas[1].MustPost("/v1/transactions", e2e.CountedRequest("unordered", "reloaded", "key"), http.StatusCreated)
	if err := proxy.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	both.Wait()
	created += beside + e2e.Load(t, replicas[1:], []string{"half", "outbox", "unordered"}, 7, 300)
	if got := e.CheckInOrder(time.Minute); got < created+published || created == 0 {
		t.Errorf("%d transactions are committed and visible, %d and %d were answered so", got, created, published)
	}

	for _, path := range []string{
		"/v1/transactions/reloaded/consumers", "/v1/topics/" + e.Topic + "/usage", "/v1/dead-letters",
		"/v1/consumer-groups",
	} {
		e2e.WantPage(replicas[1], path, `"groups":\[\],"complete":false,"detail":"a proxy does not show`)
	}
	sendMessagesBehindProxy(e, replicas[1])
}

// pauseWhileSending pauses the proxy until a message has got no answer. That
// needs a message on its way, because a replica sends none while its query for
// the route gets no answer. If the pause has missed all messages, the next one
// comes under a new load. The result is the number of answers 201 to these
// loads.
func pauseWhileSending(e *servicetest.Env, proxy *rig.Proxy, replicas []*servicetest.Service) int {
	e.T.Helper()
	const unconfirmed = `txsvc_deliveries_total{path="relay",result="unconfirmed"`
	var loading sync.WaitGroup
	var created atomic.Int64
	await.Success(e.T, 2*time.Minute, func() error {
		before := len(e.Visible())
		loading.Go(func() { created.Add(int64(e2e.Load(e.T, replicas, []string{"outbox", "unordered"}, 7, 200))) })
		e2e.AwaitVisible(e, before+1)

		proxy.Pause()
		defer proxy.Resume()
		return await.Poll(10*time.Second, func() error {
			if replicas[0].Metric(unconfirmed)+replicas[1].Metric(unconfirmed) == 0 {
				return errors.New("no message is without an answer")
			}
			return nil
		})
	})

	loading.Wait()
	return int(created.Load())
}

// sendMessagesBehindProxy sends messages without a transaction in all modes, and
// some that a proxy refuses.
func sendMessagesBehindProxy(e *servicetest.Env, s *servicetest.Service) {
	e.T.Helper()
	for i, fields := range []string{
		`"body": 1`, `"batch": [{"body": 1}, {"body": 2}]`, `"body": 1, "mode": "async"`,
		`"body": 1, "mode": "oneway"`,
	} {
		a, err := e2e.SendMessage(e, s, fmt.Sprint("customer ", i), fields)
		if err != nil || a.HTTPStatus >= http.StatusBadRequest {
			e.T.Fatalf("%s: got %+v, %v", fields, a, err)
		}

		await.Success(e.T, servicetest.RecoverLimit, func() error {
			found, err := e.MQ.Reader().QueryByUniqKey(e.T.Context(), a.Queue.Broker, e.Topic, a.MessageIDs[0],
				time.Time{}, time.Time{})
			if err != nil || len(found) != 1 || int(found[0].QueueID) != a.Queue.ID {
				return fmt.Errorf("%s: got %v, %v, want one message in queue %v as answered",
					fields, found, err, a.Queue)
			}
			return nil
		})
	}

	for fields, pointer := range map[string]string{
		`"body": 1, "tag": "a|b"`:                         "/tag",
		`"body": 1, "properties": {"p": "a\tb"}`:          "/properties",
		`"body": 1, "delay_level": 1`:                     "/delay_level",
		`"body": 1, "deliver_at": "2999-01-01T00:00:00Z"`: "/deliver_at",
	} {
		a, err := s.Post("/v1/messages", fmt.Sprintf(`{"topic": %q, "shard_key": "k", %s}`, e.Topic, fields))
		if err != nil || a.HTTPStatus != http.StatusBadRequest || !strings.Contains(a.Raw, `"pointer":"`+pointer) {
			e.T.Errorf("%s: got %s, %v, want 400 for %s", fields, a.Raw, err, pointer)
		}
	}

	a := s.MustPost("/v1/transactions", `{"kind": "half", "shard_key": "k", "tag": "a|b", "payload": {}}`,
		http.StatusBadRequest)
	if !strings.Contains(a.Raw, `"pointer":"/tag"`) {
		e.T.Errorf("got %s, want 400 for /tag, before anything is committed", a.Raw)
	}
}
