package rocketmq

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
)

func queuesOf(broker string, n int) []txn.Queue {
	var list []txn.Queue
	for id := range n {
		list = append(list, txn.Queue{Broker: broker, ID: id})
	}
	return list
}

func (f *fixture) assertQueues(topic string, want []txn.Queue) {
	f.t.Helper()
	got, err := f.client.Queues(f.t.Context(), topic)
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		f.t.Errorf("queues of %s: %v (-want +got):\n%s", topic, err, diff)
	}
}

func TestQueues(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		broker := devstack.BrokerName(0)
		f.assertQueues(f.topic, queuesOf(broker, topicQueues))

		f.growTopic(f.client.remote, 12)
		f.assertQueues(f.topic, queuesOf(broker, 12))

		created := "adapter-" + f.client.NewUniqKey()
		if err := f.client.remote.Admin().CreateTopic(t.Context(), created, 3); err != nil {
			t.Fatal(err)
		}
		f.assertQueues(created, queuesOf(broker, 3))

		_, err := f.client.Queues(t.Context(), "no-such-topic")
		if !isUnavailable("no-such-topic")(err) {
			t.Errorf("a topic that does not exist: got %v, want broker_unavailable that names it", err)
		}
	})
}

func TestCheck(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		if err := firstError(f.client.Check(t.Context(), []string{f.topic})); err != nil {
			t.Errorf("all is well: got %v", err)
		}

		checks := f.client.Check(t.Context(), []string{f.topic, "no-such-topic", f.topic})
		want := []string{"nameserver", "broker:broker-a", "topic:" + f.topic, "topic:no-such-topic"}
		if got := checkNames(checks); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}

		for _, c := range checks {
			if wrong := c.Name == "topic:no-such-topic"; wrong != (c.Err != nil) ||
				wrong && !strings.Contains(c.Err.Error(), "no-such-topic does not exist") {
				t.Errorf("%s: got %v", c.Name, c.Err)
			}
			if c.Name == "topic:"+f.topic && c.Detail != "4 queues" {
				t.Errorf("%s: got detail %q, want 4 queues", c.Name, c.Detail)
			}
		}
	})
}

func checkNames(checks []Check) []string {
	var all []string
	for _, c := range checks {
		all = append(all, c.Name)
	}
	return all
}

// A client starts even if its name server cannot be reached or looked up. Its
// check reports that, and none of its calls hangs.
func TestNoNameserver(t *testing.T) {
	t.Parallel()
	for _, transport := range transports {
		for _, nameserver := range []string{"localhost:1", "no-such-host.invalid:9876"} {
			t.Run(string(transport)+"/"+nameserver, func(t *testing.T) {
				t.Parallel()
				testNoNameserver(t, transport, nameserver)
			})
		}
	}
}

func testNoNameserver(t *testing.T, transport transport, nameserver string) {
	t.Helper()
	c, err := New(transport.config([]string{nameserver}, "adapter"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(context.Background())
	if err := c.Start(t.Context(), []string{"t"}, nil); err != nil {
		t.Fatal(err)
	}

	checks := c.Check(t.Context(), []string{"t"})
	want := []string{"nameserver", "broker", "topic:t"}
	if got := checkNames(checks); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for _, check := range checks {
		if check.Err == nil {
			t.Errorf("%s: got no error", check.Name)
		}
	}

	m := txn.Message{
		UniqKey: c.NewUniqKey(),
		Topic:   "t",
		TxID:    "tx",
		Body:    []byte("x"),
		Queue:   txn.Queue{Broker: "broker-a"},
	}
	if _, err := c.SendHalf(t.Context(), m); !txn.IsUnsent(err) && !isUnavailable("t")(err) {
		t.Errorf("half message: got %v, want not sent", err)
	}

	if err := c.End(t.Context(), txn.Half{Broker: "broker-a"}, txn.DecisionCommit, time.Time{}); !txn.IsUnsent(err) {
		t.Errorf("end: got %v, want that it is not sent", err)
	}

	if err := c.Tail(t.Context(), "t", true, nil); !isUnavailable("t")(err) {
		t.Errorf("tail: got %v, want broker_unavailable", err)
	}
}
