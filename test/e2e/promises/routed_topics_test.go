//go:build full || long

package promises

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// topicsChange changes several topics at the same time, because each change
// mostly waits until the replicas notice it. With t.Parallel, the changes would
// queue behind all other tests, while the brokers and replicas run idle.
func (r *routingFixture) topicsChange(t *testing.T) {
	var changing sync.WaitGroup
	defer changing.Wait()
	for name, change := range map[string]func(t *testing.T){
		"queues are added":                            r.queuesAdded,
		"a broker is made read-only":                  r.readOnly,
		"queues are removed in two steps, under load": r.queuesRemoved,
		"a topic is deleted and created again":        r.topicDeleted,
	} {
		changing.Go(func() { t.Run(name, change) })
	}
}

// topicState is an answer of GET /v1/topics/{topic}/queues.
type topicState struct {
	Queues []struct {
		Broker                       string
		ID                           int
		Writable, Readable, Accepted bool
	}
	Accepted *struct {
		Version int64
		Pause   int64 `json:"pause_ms"`
	}
}

func topicStateOf(s *servicetest.Service, t *testing.T, name string) (state topicState) {
	t.Helper()
	response, err := http.Get(s.URL + "/v1/topics/" + name + "/queues")
	if err != nil {
		t.Fatal(err)
	}

	a, err := servicetest.ReadAnswer(response)
	if err == nil {
		err = json.Unmarshal([]byte(a.Raw), &state)
	}
	if err != nil || a.HTTPStatus != http.StatusOK {
		t.Fatalf("queues of %s: %d %s (%v)", name, a.HTTPStatus, a.Raw, err)
	}
	return state
}

// queuesAdded: a selector that lets keys move uses new queues at once. A
// selector with on_change: refuse uses them only after an operator has accepted
// them.
func (r *routingFixture) queuesAdded(t *testing.T) {
	all := keys(100)
	before := r.previews(t, r.replicas[0], "keepgrow", all)

	start := time.Now()
	for _, topic := range []string{"grow", "keepgrow"} {
		for i := range 2 {
			r.change(t, topic, remoting.QueueData{
				Broker: devstack.BrokerName(i),
				Read:   servicetest.Queues + 2,
				Write:  servicetest.Queues + 2,
				Perm:   remoting.PermRead | remoting.PermWrite,
			})
		}
	}
	awaitNoticed(t, start, "queues added", func() error {
		for _, s := range r.replicas {
			if n := previewRoute(s, "grow", "k").Queues; n != 2*(servicetest.Queues+2) {
				return fmt.Errorf("%d queues to choose from", n)
			}
			if n := len(topicStateOf(s, t, "keepgrow").Queues); n != 2*(servicetest.Queues+2) {
				return fmt.Errorf("%d queues of keepgrow are known", n)
			}
		}
		return nil
	})

	inNewQueues := 0
	for key, a := range r.sendAll("grow", all) {
		if a.HTTPStatus != http.StatusCreated {
			t.Errorf("%s: got %d %s", key, a.HTTPStatus, a.Raw)
		}
		if a.Queue.ID >= servicetest.Queues {
			inNewQueues++
		}
	}
	if inNewQueues == 0 {
		t.Error("no key uses a new queue")
	}

	for key, a := range r.sendAll("keepgrow", all) {
		if a.HTTPStatus != http.StatusCreated || a.Queue != before[key] {
			t.Errorf("%s: got %d %s, want queue %v", key, a.HTTPStatus, a.Raw, before[key])
		}
	}
	for _, q := range topicStateOf(r.replicas[0], t, "keepgrow").Queues {
		if !q.Writable || !q.Readable || q.Accepted != (q.ID < servicetest.Queues) {
			t.Errorf("got %+v", q)
		}
	}

	r.acceptQueues(t, before)
	r.assertSettled(t, "grow", "keepgrow")
}

// readOnly: a broker's queues become read-only, and no more messages go there.
// The messages in them stay readable, including those that were being sent.
func (r *routingFixture) readOnly(t *testing.T) {
	all := keys(100)

	start := time.Now()
	r.change(t, "readonly", remoting.QueueData{
		Broker: "broker-b",
		Read:   servicetest.Queues,
		Write:  servicetest.Queues,
		Perm:   remoting.PermRead,
	})
	awaitNoticed(t, start, "read-only", func() error {
		for key, a := range r.sendAll("readonly", all) {
			if a.HTTPStatus != http.StatusCreated || a.Queue.Broker != "broker-a" {
				return fmt.Errorf("%s: got %d %s", key, a.HTTPStatus, a.Raw)
			}
		}
		return nil
	})

	for _, q := range topicStateOf(r.replicas[0], t, "readonly").Queues {
		if q.Writable != (q.Broker == "broker-a") || !q.Readable {
			t.Errorf("got %+v", q)
		}
	}
	r.assertSettled(t, "readonly")
}

func (r *routingFixture) change(t *testing.T, topic string, share remoting.QueueData) {
	t.Helper()
	if err := topictest.Change(t.Context(), r.MQ, topic, share); err != nil {
		t.Fatal(err)
	}
}

// queuesRemoved: an operator removes queues as RocketMQ requires it: first for
// writing, and, after they have been read, for reading. Under load, no message
// is lost and no request fails.
func (r *routingFixture) queuesRemoved(t *testing.T) {
	sending, stop := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	defer func() { // also after a failure
		stop()
		<-stopped
	}()

	round := make(chan struct{}) // a receive waits until the current round of requests is answered
	sent := 0

	go func() {
		defer close(stopped)
		for {
			for key, a := range r.sendAll("shrink", keys(50)) {
				sent++
				if a.HTTPStatus != http.StatusCreated {
					t.Errorf("%s: got %d %s", key, a.HTTPStatus, a.Raw)
				}
			}
			select {
			case <-sending.Done():
				return
			case round <- struct{}{}:
			default:
			}
		}
	}()

	const left = 1
	both := remoting.PermRead | remoting.PermWrite
	start := time.Now()
	for i := range 2 {
		r.change(t, "shrink", remoting.QueueData{
			Broker: devstack.BrokerName(i),
			Read:   servicetest.Queues,
			Write:  left,
			Perm:   both,
		})
	}
	awaitNoticed(t, start, "fewer queues to write", func() error {
		for _, s := range r.replicas {
			if n := previewRoute(s, "shrink", "k").Queues; n != 2*left {
				return fmt.Errorf("%d queues to choose from", n)
			}
		}
		return nil
	})

	<-round // requests that chose among the old queues have their rows now
	// First, everything that was routed before the change has to be delivered.
	// After that, the queues to be removed get no more messages.
	await.Success(t, servicetest.RecoverLimit, func() error {
		var pending int
		err := r.DB.QueryRow(context.Background(), `SELECT count(*) FROM txsvc.current
			WHERE delivery = 'pending' AND topic = 'shrink' AND queue_id >= $1`, left).Scan(&pending)
		if err == nil && pending > 0 {
			err = fmt.Errorf("%d messages are pending in the queues that go", pending)
		}
		return err
	})

	found := make(map[string][]servicetest.Queue)
	await.Success(t, 10*time.Second, func() error { // a message reaches its queue a moment after the broker's answer
		clear(found)
		if err := r.read("shrink", found); err != nil {
			return err
		}
		var missing int
		err := r.DB.QueryRow(t.Context(), `SELECT count(*) FROM txsvc.transactions
			WHERE state = 'committed' AND topic = 'shrink' AND queue_id >= $1 AND NOT id = ANY ($2)`,
			left, slices.AppendSeq([]string{}, maps.Keys(found))).Scan(&missing)
		if err == nil && missing > 0 {
			err = fmt.Errorf("%d messages are not visible in the queues that go", missing)
		}
		return err
	})

	start = time.Now()
	for i := range 2 {
		r.change(t, "shrink", remoting.QueueData{Broker: devstack.BrokerName(i), Read: left, Write: left, Perm: both})
	}
	awaitNoticed(t, start, "fewer queues to read", func() error {
		for _, s := range r.replicas {
			if n := len(topicStateOf(s, t, "shrink").Queues); n != 2*left {
				return fmt.Errorf("%d queues are known", n)
			}
		}
		return nil
	})

	stop()
	<-stopped
	for id, where := range found {
		if len(where) != 1 {
			t.Errorf("%s is visible in %v", id, where)
		}
	}

	r.recordSeen(found)
	t.Logf("%d transactions were sent while the queues were removed", sent)
	r.assertSettled(t, "shrink")
}

// topicDeleted: one replica notices a deleted topic without sending to it, and
// the other one because it sends. Both use the topic when it exists again.
func (r *routingFixture) topicDeleted(t *testing.T) {
	names := []string{"gone", "keepgone"}
	for _, topic := range names {
		for key, a := range r.sendAll(topic, keys(20)) {
			if a.HTTPStatus != http.StatusCreated {
				t.Errorf("%s: got %d %s", key, a.HTTPStatus, a.Raw)
			}
		}
	}
	r.assertSettled(t, names...)

	found := make(map[string][]servicetest.Queue)
	for _, topic := range names {
		if err := r.read(topic, found); err != nil {
			t.Fatal(err)
		}
	}

	start := time.Now()
	for _, topic := range names {
		if err := r.MQ.Admin().DeleteTopic(t.Context(), topic); err != nil {
			t.Fatal(err)
		}
	}
	r.recordSeen(found) // these messages are deleted together with their topic

	for topic, why := range map[string]string{"gone": "topic gone does not exist", "keepgone": "cannot be used now"} {
		for i := range 5 { // even the first request fails, because the broker refuses its half message
			if a := sendRouted(r.replicas[0], topic, fmt.Sprint(i)); a.HTTPStatus != http.StatusServiceUnavailable ||
				!strings.Contains(a.Detail, why) {
				t.Errorf("%s: got %d %s, want 503 with %q", topic, a.HTTPStatus, a.Raw, why)
			}
		}
	}

	awaitNoticed(t, start, "topic deleted, without traffic", func() error {
		response, err := http.Get(r.replicas[1].URL + "/readyz")
		if err != nil {
			return err
		}
		a, err := servicetest.ReadAnswer(response)
		if a.HTTPStatus != http.StatusServiceUnavailable || !strings.Contains(a.Raw, "topic gone does not exist") ||
			!strings.Contains(a.Raw, "topic keepgone does not exist") {
			return fmt.Errorf("/readyz: %d %s (%v)", a.HTTPStatus, a.Raw, err)
		}
		return nil
	})

	start = time.Now()
	for _, topic := range names {
		r.create(t, topic, servicetest.Queues)
	}
	awaitNoticed(t, start, "topic created again", func() error {
		for _, topic := range names {
			for key, a := range r.sendAll(topic, keys(20)) {
				if a.HTTPStatus != http.StatusCreated {
					return fmt.Errorf("%s: got %d %s", key, a.HTTPStatus, a.Raw)
				}
			}
		}
		return nil
	})

	r.assertSettled(t, names...)
}
