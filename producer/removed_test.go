package producer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/await"
	"github.com/txsvc/txsvc/internal/tools/stacktest"
	"github.com/txsvc/txsvc/producer"
)

// A message whose queue is removed during its transaction goes to another one, where consumers see it.
func TestRemovedQueue(t *testing.T) {
	t.Parallel()
	l := &listener{check: func(*producer.Message) producer.State { return producer.Commit }}
	s := newShop(t, stacktest.Shared(t).Nameservers, l)
	began := time.Now()
	l.execute = func(m *producer.Message, _ any) producer.State {
		left := remoting.QueueData{Broker: m.Queue.Broker, Read: 2, Write: 2, Perm: remoting.PermRead | remoting.PermWrite}
		if err := s.reader.Admin().ChangeTopic(t.Context(), s.topic, left); err != nil {
			t.Error(err)
		}
		await.Success(t, 30*time.Second, func() error { // only long transactions refresh the topic's queues
			route, err := s.reader.RefreshRoute(t.Context(), s.topic)
			if err == nil && (route.Queues[0].Read != 2 || time.Since(began) < 2*time.Second) {
				err = errors.New("the topic has not changed yet")
			}
			return err
		})
		return producer.Commit
	}
	last := producer.SelectorFunc(func(queues []producer.Queue, _ *producer.Message, _ string) (producer.Queue, error) {
		return queues[len(queues)-1], nil
	})
	r, err := s.SendInTransaction(t.Context(), s.message("moved"), last, "k", nil)
	if err != nil || r.State != producer.Commit || r.Visible || r.Queue.ID != 3 {
		t.Fatalf("got %+v, %v, want it committed in queue 3 and not visible", r, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	if err := s.Close(ctx); err != nil { // it waits until the message is visible
		t.Fatal(err)
	}
	await.True(t, 30*time.Second, "the broker shows the message that it has confirmed", func() bool { return len(s.seen()) > 0 })
	found := s.seen()
	for _, copies := range found {
		if len(found) != 1 || len(copies) != 1 || string(copies[0].Body) != "moved" || copies[0].Properties.Get("region") != "Köln" {
			t.Errorf("got %v, want the message once", found)
		}
	}
}
