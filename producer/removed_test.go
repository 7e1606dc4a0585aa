//go:build full || long

package producer_test

import (
	"errors"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// A message whose queue is removed during its transaction goes to another one,
// where consumers see it. It has the id of the result, and the content that it
// had when it was sent.
func TestRemovedQueue(t *testing.T) {
	t.Parallel()

	l := &listener{check: answerCommit}
	s := newShop(t, stacktest.Shared(t).Nameservers, l)
	l.execute = func(*producer.Message, any) producer.State {
		s.removeQueues()
		return producer.Commit
	}

	m := s.message("order-1")
	r, err := s.SendInTransaction(t.Context(), m, lastQueue, "k", nil)
	pending := r.State == producer.Commit && !r.Visible
	if err != nil || !pending || r.Queue.ID != 3 {
		t.Fatalf("got %+v, %v, want it committed in queue 3 and not visible", r, err)
	}

	copy(m.Body, "order-2")
	m.Keys[0] = "order-2"
	m.Properties["region"] = "Bonn"
	s.finish(s.Producer)

	got := s.onlyMessage(r)
	if string(got.Body) != "order-1" || got.Properties.Get("region") != "Köln" ||
		got.Properties.Get("KEYS") != "order-1 größe-2" {
		t.Errorf("got %s with %v, want the message as it was sent", got.Body, got.Properties)
	}
}

// The broker asks another program about a message whose sender has not moved it
// out of a removed queue yet.
func testRemovedWhileAsked(t *testing.T, nameservers []string) {
	l := &listener{check: answerCommit}
	s := newShop(t, nameservers, l)
	other := s.open()
	l.execute = func(m *producer.Message, _ any) producer.State {
		s.removeQueues()
		await.True(t, time.Minute, "the broker asks the other program", func() bool { return l.timesAsked(m.ID) > 0 })
		return producer.Commit
	}

	r, err := s.SendInTransaction(t.Context(), s.message("moved"), lastQueue, "", nil)
	if err != nil || r.State != producer.Commit {
		t.Fatalf("got %+v, %v, want it committed", r, err)
	}

	s.finish(s.Producer, other)
	s.onlyMessage(r)
}

var lastQueue = producer.SelectorFunc(
	func(queues []producer.Queue, _ *producer.Message, _ string) (producer.Queue, error) {
		return queues[len(queues)-1], nil
	})

// removeQueues leaves two of the topic's four queues. It takes two seconds,
// because only long transactions refresh the queues.
func (s *shop) removeQueues() {
	began := time.Now()
	left := remoting.QueueData{
		Broker: devstack.BrokerName(0),
		Read:   2,
		Write:  2,
		Perm:   remoting.PermRead | remoting.PermWrite,
	}
	if err := topictest.Change(s.t.Context(), s.reader, s.topic, left); err != nil {
		s.t.Error(err)
	}

	await.Success(s.t, 30*time.Second, func() error {
		route, err := s.reader.RefreshRoute(s.t.Context(), s.topic)
		if err == nil && (route.Queues[0].Read != 2 || time.Since(began) < 2*time.Second) {
			err = errors.New("the topic has not changed yet")
		}
		return err
	})
}

// onlyMessage checks that consumers see the message of the result once, in any queue,
// and nothing else. It returns the message.
func (s *shop) onlyMessage(r producer.Result) remoting.Message {
	s.t.Helper()
	found := s.visibleMessages()
	if len(found) != 1 || len(found[r.MessageID]) != 1 {
		s.t.Fatalf("got %v, want one message with the id %s", found, r.MessageID)
	}
	return found[r.MessageID][0]
}
