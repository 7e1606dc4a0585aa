//go:build full || long

package promises

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// pickUpTimeout is how long the service may take to notice that a topic has changed.
const pickUpTimeout = 30 * time.Second

// routingFixture is a stack with two brokers and two replicas: one with the native
// RocketMQ client, one with rocketmq-client-go. Each topic has a kind of the
// same name. If the name begins with "keep", the selector refuses keys that
// would move (on_change: refuse).
type routingFixture struct {
	*servicetest.Env
	stack    *devstack.Stack
	replicas []*servicetest.Service
	topics   []string

	mu   sync.Mutex
	seen map[string]servicetest.Queue // ids that were found in the right queue before that queue was removed
}

// recordSeen records messages in queues that will be removed, so that
// r.assertSettled does not miss them afterwards.
func (r *routingFixture) recordSeen(found map[string][]servicetest.Queue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, where := range found {
		r.seen[id] = where[0]
	}
}

// TestRoutedWhileTopicsChange changes topics and brokers step by step. After
// each step it reads the topics: each committed message is visible once, in the
// queue that its row names.
func TestRoutedWhileTopicsChange(t *testing.T) {
	t.Parallel()
	r := newRoutingFixture(t)

	steps := []struct {
		name string
		run  func(t *testing.T)
	}{
		{"replicas agree", r.replicasAgree},
		{"a broker is killed and comes back", r.brokerKilled},
		{"topics change", r.topicsChange},
		{"queues are removed under pending messages", r.pendingRemoved},
		{"a static topic is refused", r.staticRefused},
	}

	for _, step := range steps {
		if !t.Run(step.name, step.run) {
			t.FailNow()
		}
	}
}

func newRoutingFixture(t *testing.T) *routingFixture {
	t.Helper()
	// Needed to delete topics.
	stack := stacktest.Private(t, devstack.Options{
		Brokers:      2,
		BrokerConfig: map[string]string{"timerWheelEnable": "true"},
	})
	r := &routingFixture{
		Env:   servicetest.NewEnvOn(t, stacktest.NewMigrated(t), stack.Nameservers()),
		stack: stack,
		seen:  make(map[string]servicetest.Queue),
		topics: []string{
			"move", "keep", "grow", "keepgrow", "readonly", "shrink", "gone", "keepgone", "half",
			"lined", "boxed",
		},
	}

	var config strings.Builder
	config.WriteString("kinds:\n")
	for _, topic := range r.topics {
		r.create(t, topic, servicetest.Queues)
		onChange := "remap"
		if strings.HasPrefix(topic, "keep") {
			onChange = "refuse"
		}
		fmt.Fprintf(&config, "  %[1]s:\n    topic: %[1]s\n    selector: {type: hash, on_change: %[2]s}\n"+
			"    timeout: 20s\n    local: {sql: SELECT @id AS id}\n%[3]s",
			topic, onChange, map[string]string{
				"lined": "    ordered: true\n",
				"boxed": "    delivery: outbox\n",
			}[topic])
	}
	r.Config = r.WriteConfig(config.String())

	for _, transport := range e2e.Transports {
		r.Transport = transport // replicas that start later use the last transport
		r.replicas = append(r.replicas, r.Start().Ready())
	}
	return r
}

func (r *routingFixture) create(t *testing.T, topic string, queues int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), pickUpTimeout)
	defer cancel()
	if err := r.MQ.Admin().CreateTopic(ctx, topic, queues); err != nil {
		t.Fatal(err)
	}
}

// preview is an answer of POST /v1/routes/preview.
type preview struct {
	Status int
	Queue  servicetest.Queue
	Queues int
	Reason string
	Detail string
}

func previewRoute(s *servicetest.Service, topic, key string) preview {
	s.T.Helper()
	body := fmt.Sprintf(`{"topic": %q, "shard_key": %q}`, topic, key)
	response, err := http.Post(s.URL+"/v1/routes/preview", "application/json", strings.NewReader(body))
	if err != nil {
		s.T.Fatal(err)
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if err != nil {
		s.T.Fatal(err)
	}
	if err := servicetest.CheckContract(response, text); err != nil {
		s.T.Fatal(err)
	}

	p := preview{Status: response.StatusCode}
	if err := json.Unmarshal(text, &p); err != nil {
		s.T.Fatal(err)
	}
	return p
}

func keys(n int) []string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf("customer-%d", i)
	}
	return list
}

// sendRouted posts a transaction of the topic's kind.
func sendRouted(s *servicetest.Service, topic, key string) servicetest.Answer {
	s.T.Helper()
	a, err := s.Post("/v1/transactions", fmt.Sprintf(`{"kind": %q, "shard_key": %q, "payload": {"key": %[2]q}}`,
		topic, key))
	if err != nil {
		s.T.Fatal(err)
	}
	return a
}

// sendAll posts one transaction for each key, to the replicas in turn, several
// at a time.
func (r *routingFixture) sendAll(topic string, keys []string) map[string]servicetest.Answer {
	answers := make(map[string]servicetest.Answer, len(keys))
	var mu sync.Mutex
	slots := make(chan struct{}, 16)
	var wg sync.WaitGroup
	for i, key := range keys {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			a := sendRouted(r.replicas[i%len(r.replicas)], topic, key)
			mu.Lock()
			defer mu.Unlock()
			answers[key] = a
		})
	}
	wg.Wait()
	return answers
}

// awaitNoticed waits until check succeeds, and logs the time since start. The test
// fails if that time exceeds pickUpTimeout.
func awaitNoticed(t *testing.T, start time.Time, what string, check func() error) {
	t.Helper()
	await.Success(t, pickUpTimeout-time.Since(start), check)
	t.Logf("%s: noticed after %s", what, time.Since(start).Round(10*time.Millisecond))
}

// assertSettled is Env.Check for these topics. It does not look for messages in
// queues that have been removed since they were found there.
func (r *routingFixture) assertSettled(t *testing.T, topics ...string) {
	t.Helper()
	e := *r.Env
	e.T = t

	r.mu.Lock()
	seen := maps.Clone(r.seen)
	r.mu.Unlock()

	rows := "topic IN ('" + strings.Join(topics, "', '") + "')"
	t.Logf("%d transactions are committed", e.Check(servicetest.RecoverLimit+10*time.Second, servicetest.Scope{
		Rows:    rows,
		Line:    `coalesce(seq, 0)`,
		Topics:  topics,
		Removed: seen,
	}))
}

// read adds the queues of all visible messages in the topic, by transaction id.
func (r *routingFixture) read(topic string, into map[string][]servicetest.Queue) error {
	one := *r.Env
	one.Topic = topic
	found, err := one.ReadTopic()
	if remoting.IsCode(err, remoting.CodeTopicNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	for id, copies := range found {
		for _, m := range copies {
			// A message has only the address of its broker, so look up the name.
			into[id] = append(into[id], servicetest.Queue{Broker: r.brokerAt(m.StoreHost.String()), ID: int(m.QueueID)})
		}
	}
	return nil
}

func (r *routingFixture) brokerAt(addr string) string {
	for _, b := range r.MQ.Status().Brokers {
		if b.Addr == addr {
			return b.Name
		}
	}
	return addr
}

// replicasAgree: all replicas send a key to the same queue, and previews name
// this queue.
func (r *routingFixture) replicasAgree(t *testing.T) {
	const count = 1000
	for _, topic := range []string{"move", "keep"} {
		brokers := make(map[string]int)
		for _, key := range keys(count) {
			want := previewRoute(r.replicas[0], topic, key)
			if got := previewRoute(r.replicas[1], topic, key); got != want || got.Status != http.StatusOK ||
				got.Queues != 2*servicetest.Queues {
				t.Fatalf("%s in %s: replica 1 says %+v, replica 0 %+v", key, topic, got, want)
			}
			brokers[want.Queue.Broker]++
		}

		if brokers["broker-a"]+brokers["broker-b"] != count || min(brokers["broker-a"], brokers["broker-b"]) < count/3 {
			t.Errorf("%s: keys are spread over %v", topic, brokers)
		}

		for key, a := range r.sendAll(topic, keys(100)) {
			if want := previewRoute(r.replicas[0], topic, key); a.HTTPStatus != http.StatusCreated ||
				a.Queue != want.Queue {
				t.Errorf("%s in %s: got %d %s, want queue %v", key, topic, a.HTTPStatus, a.Raw, want.Queue)
			}
		}
	}

	key := keys(1)[0]
	want := previewRoute(r.replicas[0], "move", key)
	out := r.command(t, "route", "move", "--key", key)
	queueLine := fmt.Sprintf("queue     %s:%d\n", want.Queue.Broker, want.Queue.ID)
	if !strings.Contains(out, queueLine) || !strings.Contains(out, want.Reason) {
		t.Errorf("txsvc route printed:\n%s\nwant %+v", out, want)
	}

	r.assertSettled(t, "move", "keep")
}
