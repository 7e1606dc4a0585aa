//go:build full || long

package promises

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// brokerKilled: a broker dies. Depending on the selector, its keys move or are
// refused with the reason. Other keys are not affected. When the broker is
// back, its keys go there again.
func (r *routingFixture) brokerKilled(t *testing.T) {
	all := keys(100)
	before := r.previews(t, r.replicas[0], "keep", all)

	start := time.Now()
	r.stack.Broker(1).Kill()
	r.awaitUnlisted(t, "broker-b")

	// The replicas need not know it yet: a failed send makes them ask.
	r.assertMoved(t, all)

	awaitNoticed(t, start, "broker killed", func() error {
		for _, s := range r.replicas {
			if p := previewRoute(s, "move", "k"); p.Queues != servicetest.Queues {
				return fmt.Errorf("%d queues to choose from", p.Queues)
			}
		}
		return nil
	})

	r.assertMoved(t, all)
	r.assertKept(t, before)

	// A replica that starts now also knows the accepted queues.
	r.replicas = append(r.replicas, r.Start().Ready())
	r.assertKept(t, before)

	for _, s := range r.replicas[:2] {
		e2e.AssertDegraded(s, t, "4 of 8 accepted queues can be used; missing broker-b:0-3; changed ")
		for _, topic := range []string{"move", "keep"} {
			if got := s.Metric(`txsvc_route_changes_total{topic="` + topic + `"}`); got != 1 {
				t.Errorf("%s: %v changes are counted, want 1", topic, got)
			}
		}

		const change = `"topic":"keep","before":"broker-a:0-3, broker-b:0-3","after":"broker-a:0-3"`
		if got := strings.Count(s.Log.String(), change); got != 1 {
			t.Errorf("the change was logged %d times, want once", got)
		}
	}

	if err := r.stack.Broker(1).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	start = time.Now() // the broker has registered, so replicas may know it already
	awaitNoticed(t, start, "broker back", func() error {
		for _, s := range r.replicas {
			if got := r.previews(t, s, "keep", all); !maps.Equal(got, before) ||
				previewRoute(s, "move", "k").Queues != 2*servicetest.Queues {
				return fmt.Errorf("keys are not where they were")
			}
		}
		return nil
	})

	for _, s := range r.replicas {
		s.Ready()
	}
	await.Success(t, pickUpTimeout+10*time.Second, func() error { // rocketmq-client-go looks for brokers every 30 s
		for key, a := range r.sendAll("keep", all) {
			if a.HTTPStatus != http.StatusCreated || a.Queue != before[key] {
				return fmt.Errorf("%s: got %d %s, want queue %v", key, a.HTTPStatus, a.Raw, before[key])
			}
		}
		return nil
	})

	r.replicas[2].Stop()
	r.replicas = r.replicas[:2]
	r.assertSettled(t, "move", "keep")
}

// awaitUnlisted waits until the name server has dropped the broker. Until then,
// no replica can know that the broker's keys may move.
func (r *routingFixture) awaitUnlisted(t *testing.T, broker string) {
	t.Helper()
	await.True(t, pickUpTimeout, "the name server has dropped "+broker, func() bool {
		masters, err := r.MQ.Masters(t.Context())
		return err == nil && !slices.Contains(masters, broker)
	})
}

// assertMoved checks that all keys that may move go to the remaining broker.
func (r *routingFixture) assertMoved(t *testing.T, keys []string) {
	t.Helper()
	for key, a := range r.sendAll("move", keys) {
		if a.HTTPStatus != http.StatusCreated || a.Queue.Broker != "broker-a" {
			t.Errorf("%s: got %d %s, want it in a queue of broker-a", key, a.HTTPStatus, a.Raw)
		}
	}
}

func (r *routingFixture) previews(
	t *testing.T, s *servicetest.Service, topic string, keys []string,
) map[string]servicetest.Queue {
	t.Helper()
	found := make(map[string]servicetest.Queue)
	for _, key := range keys {
		if p := previewRoute(s, topic, key); p.Status == http.StatusOK {
			found[key] = p.Queue
		}
	}
	return found
}

// assertKept checks that keys whose queue works keep it, and that the others
// are refused with the reason.
func (r *routingFixture) assertKept(t *testing.T, before map[string]servicetest.Queue) {
	t.Helper()
	refused := 0
	for key, a := range r.sendAll("keep", slices.Sorted(maps.Keys(before))) {
		q := before[key]
		if q.Broker == "broker-a" {
			if a.HTTPStatus != http.StatusCreated || a.Queue != q {
				t.Errorf("%s: got %d %s, want queue %v", key, a.HTTPStatus, a.Raw, q)
			}
			continue
		}

		refused++
		why := fmt.Sprintf("queue %s:%d of topic keep cannot be used now, "+
			"and the selector keeps its keys (on_change: refuse); nothing was changed", q.Broker, q.ID)
		if a.HTTPStatus != http.StatusServiceUnavailable || a.Code != "broker_unavailable" || a.Detail != why {
			t.Errorf("%s: got %d %s, want 503: %s", key, a.HTTPStatus, a.Raw, why)
		}
	}
	if refused == 0 {
		t.Error("no key had a queue on the broker that is away")
	}
}
