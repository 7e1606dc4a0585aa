package producer_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// A message is visible if and only if its transaction commits, in the queue
// that the result names, with all that was sent.
func TestTransaction(t *testing.T) {
	t.Parallel()

	var received *producer.Message
	l := &listener{execute: func(m *producer.Message, arg any) producer.State {
		received = m
		return answerWithArg(m, arg)
	}}
	s := newShopWithTiming(t, stacktest.Shared(t).Nameservers, l, patientCommits())

	sent := s.message("one")
	r, err := s.SendInTransaction(t.Context(), sent, producer.Hash(), "customer-7", producer.Commit)
	if err != nil || r.State != producer.Commit || !r.Visible {
		t.Fatalf("got %+v, %v, want it committed and visible", r, err)
	}

	want := *sent
	want.ID = r.MessageID
	want.ShardKey = "customer-7"
	want.Queue = r.Queue
	if diff := cmp.Diff(&want, received); diff != "" {
		t.Errorf("the listener's message (-want +got):\n%s", diff)
	}

	other, err := s.SendInTransaction(t.Context(), s.message("two"), producer.Hash(), "customer-7", producer.Rollback)
	rolledBack := other.State == producer.Rollback && !other.Visible
	if err != nil || !rolledBack || other.Queue != r.Queue {
		t.Errorf("got %+v, %v, want a rollback in the same queue", other, err)
	}

	s.awaitVisible(10*time.Second, r)
	m := s.visibleMessages()[r.MessageID][0]
	for name, want := range map[string]string{
		"TAGS":         "created",
		"KEYS":         "order-1 größe-2",
		"SHARDING_KEY": "customer-7",
		"region":       "Köln",
		"traceparent":  sent.Properties["traceparent"],
	} {
		if got := m.Properties.Get(name); got != want {
			t.Errorf("property %s: got %q, want %q", name, got, want)
		}
	}
}

// Without a selector, queues are picked by round robin.
func TestWithoutSelector(t *testing.T) {
	t.Parallel()

	s := newShop(t, stacktest.Shared(t).Nameservers, &listener{execute: answerWithArg})
	queues := make(map[producer.Queue]int)
	for range 8 {
		r, err := s.SendInTransaction(t.Context(), s.message("x"), nil, "", producer.Rollback)
		if err != nil {
			t.Fatal(err)
		}
		queues[r.Queue]++
	}

	for q, n := range queues {
		if n != 2 || len(queues) != 4 {
			t.Errorf("queue %s of %d: got %d messages of 8, want 2 in each of 4", q, len(queues), n)
		}
	}
}

// The producer refuses impossible messages before it sends anything, and a
// panic in the listener leaves the message to a check-back.
func TestRefusals(t *testing.T) {
	t.Parallel()

	l := &listener{execute: func(*producer.Message, any) producer.State { panic("a mistake") }}
	s := newShop(t, stacktest.Shared(t).Nameservers, l)

	for name, change := range map[string]func(*producer.Message){
		"no topic":                 func(m *producer.Message) { m.Topic = "" },
		"no body":                  func(m *producer.Message) { m.Body = nil },
		"a delay":                  func(m *producer.Message) { m.DelayLevel = 1 },
		"a time":                   func(m *producer.Message) { m.DeliverAt = time.Now() },
		"a property of RocketMQ's": func(m *producer.Message) { m.Properties["UNIQ_KEY"] = "1" },
	} {
		m := s.message("x")
		change(m)
		if _, err := s.SendInTransaction(t.Context(), m, nil, "", nil); !errors.Is(err, producer.ErrRefused) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}

	m := s.message("x")
	m.Topic = "missing"
	if _, err := s.SendInTransaction(t.Context(), m, nil, "", nil); !errors.Is(err, producer.ErrNotSent) ||
		!strings.Contains(err.Error(), "topic missing does not exist") {
		t.Errorf("got %v, want that the topic does not exist", err)
	}

	if r, err := s.SendInTransaction(t.Context(), s.message("x"), nil, "", nil); err == nil ||
		r.State != producer.Unknown || r.MessageID == "" {
		t.Errorf("a panic: got %+v, %v, want an unknown state and an error", r, err)
	}

	if err := s.Close(context.Background()); err != nil {
		t.Error(err)
	}
	if _, err := s.SendInTransaction(t.Context(), s.message("x"), nil, "", nil); !errors.Is(err, producer.ErrClosed) ||
		!errors.Is(err, producer.ErrNotSent) {
		t.Errorf("after Close: got %v", err)
	}

	if _, err := producer.New(producer.Config{Group: "g"}); err == nil {
		t.Error("a producer without name servers: got no error")
	}
}
