package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// consumerProperties returns the properties on which a consumer can rely, for a
// message of fixture.message.
func consumerProperties(m txn.Message) map[string]string {
	p := map[string]string{
		"UNIQ_KEY":      m.UniqKey,
		"KEYS":          m.TxID + " key-1 schlüssel-2",
		"TAGS":          m.Tag,
		"SHARDING_KEY":  m.ShardKey,
		"__SHARDINGKEY": m.ShardKey,
		"TX_ID":         m.TxID,
		"TX_KIND":       m.Kind,
		"traceparent":   m.Traceparent,
	}
	maps.Copy(p, m.Properties)

	return p
}

// addBrokerProperties adds the properties that the broker adds to every message, and
// those that remain from a half message.
func (f *fixture) addBrokerProperties(p map[string]string) {
	p["CLUSTER"] = "DefaultCluster"
	p["MSG_REGION"] = "DefaultRegion"
	p["TRACE_ON"] = "true"
	p["PGROUP"] = f.group
	p["__transactionId__"] = p["UNIQ_KEY"]
}

func propertyMap(m remoting.Message) map[string]string {
	p := make(map[string]string)
	for _, property := range m.Properties {
		p[property.Name] = property.Value
	}
	return p
}

func TestCommittedHalfMessage(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		m := f.message(2)
		h := f.sendHalf(m)
		sameIDs := h.UniqKey == m.UniqKey && h.TransactionID == m.UniqKey
		if !sameIDs || h.Broker != m.Queue.Broker || h.FromCheck {
			t.Errorf("half message: got %+v", h)
		}
		if got := f.visible(); len(got) != 0 {
			t.Errorf("before the commit: got messages in %d queues, want none", len(got))
		}

		f.end(h, txn.DecisionCommit)
		got := f.awaitVisible(m.Queue, 1)[0]
		if string(got.Body) != string(m.Body) || got.Topic != m.Topic {
			t.Errorf("got %q of topic %s, want %q of %s", got.Body, got.Topic, m.Body, m.Topic)
		}

		want := consumerProperties(m)
		f.addBrokerProperties(want)
		want["TRAN_MSG"] = "true" // the broker keeps this property when it commits
		if diff := cmp.Diff(want, propertyMap(got)); diff != "" {
			t.Errorf("properties (-want +got):\n%s", diff)
		}
	})
}

// A message that was sent without a half message has the same properties,
// except TRAN_MSG, which would make it a half message.
func TestSentMessage(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		m := f.message(1)
		if err := f.client.Send(t.Context(), m, time.Time{}); err != nil {
			t.Fatal(err)
		}

		got := f.awaitVisible(m.Queue, 1)[0]
		want := consumerProperties(m)
		f.addBrokerProperties(want)
		if diff := cmp.Diff(want, propertyMap(got)); diff != "" || string(got.Body) != string(m.Body) {
			t.Errorf("body %q, properties (-want +got):\n%s", got.Body, diff)
		}
	})
}

func TestMessageWithoutOptionalParts(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		m := txn.Message{
			UniqKey:  f.client.NewUniqKey(),
			Topic:    f.topic,
			ShardKey: "k",
			TxID:     "tx",
			Kind:     "kind",
			Body:     []byte("0"),
			Queue:    f.message(0).Queue,
		}

		f.end(f.sendHalf(m), txn.DecisionCommit)
		p := propertyMap(f.awaitVisible(m.Queue, 1)[0])

		for _, name := range []string{"TAGS", "traceparent", "CHECK_IMMUNITY_TIME_IN_SECONDS"} {
			if got, ok := p[name]; ok {
				t.Errorf("property %s: got %q, want none", name, got)
			}
		}
		if p["KEYS"] != "tx" {
			t.Errorf("KEYS: got %q, want the transaction id", p["KEYS"])
		}
	})
}

func TestRolledBackHalfMessage(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		f.end(f.sendHalf(f.message(0)), txn.DecisionRollback)
		f.assertNothingVisible()
	})
}

// The broker executes every commit, so a repeated commit makes another copy.
// Visible counts the copies, and so shows whether a request or only its reply
// was lost.
func TestVisibleCountsCopies(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		since := time.Now().Add(-time.Minute)
		m := f.message(3)
		h := f.sendHalf(m)
		if got, err := f.copies(m, -1, since, true); got != 0 || err != nil {
			t.Errorf("before the commit: got %d, %v, want 0", got, err)
		}

		for want := 1; want <= 2; want++ {
			f.end(h, txn.DecisionCommit)
			await.Success(t, 10*time.Second, func() error {
				got, err := f.copies(m, -1, since, true)
				if err == nil && got < want {
					return errors.New("not in the index yet")
				}
				if got > want {
					t.Errorf("after %d commits: got %d copies", want, got)
				}
				return err
			})
		}
		f.awaitVisible(m.Queue, 2)

		other := m
		other.UniqKey = f.client.NewUniqKey()
		if got, err := f.copies(other, -1, since, true); got != 0 || err != nil {
			t.Errorf("another message: got %d, %v, want 0", got, err)
		}

		if got, err := f.copies(m, -1, time.Now().Add(time.Hour), true); got != 0 || err != nil {
			t.Errorf("since a time in the future: got %d, %v, want 0", got, err)
		}
	})
}

// No way to look for a message takes a torn copy for it.
func TestTornCopyIsNotPresent(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		since := time.Now().Add(-time.Minute)
		m := f.message(3)
		m.Properties["z"] = strings.Repeat("\x00", 512) // like a sector that a power cut has left unwritten
		f.end(f.sendHalf(m), txn.DecisionCommit)
		f.awaitVisible(m.Queue, 1)

		for name, count := range map[string]func() (txn.Copies, error){
			"index": func() (txn.Copies, error) { return f.client.Visible(t.Context(), m, -1, since, true) },
			"queue": func() (txn.Copies, error) { return f.client.countInQueue(t.Context(), m, since, false) },
		} {
			await.Success(t, time.Minute, func() error {
				if got, err := count(); err != nil || got != (txn.Copies{Torn: 1}) {
					return fmt.Errorf("%s: got %+v, %v, want only a torn copy", name, got, err)
				}
				return nil
			})
		}

		if got, err := f.client.Locate(t.Context(), m.Topic, m.Queue, m.UniqKey); err != nil || got != (txn.Located{}) {
			t.Errorf("Locate: got %+v, %v, want nothing", got, err)
		}
		if got, err := f.client.CommittedHalves(t.Context(), m); err != nil || len(got) > 0 {
			t.Errorf("CommittedHalves: got %v, %v, want none", got, err)
		}

		var ids []string
		err := f.client.Read(t.Context(), m.Topic, m.Queue, 0, 1, func(q txn.Queued) { ids = append(ids, q.TxID) })
		if err != nil || !slices.Equal(ids, []string{""}) {
			t.Errorf("Read: got the transactions %q, %v, want a message without one", ids, err)
		}
	})
}

// copies is Visible, repeated while the client says that it is still searching.
func (f *fixture) copies(m txn.Message, first int64, since time.Time, indexed bool) (n int, err error) {
	f.t.Helper()
	await.True(f.t, time.Minute, "the end of the search", func() bool {
		var copies txn.Copies
		copies, err = f.client.Visible(f.t.Context(), m, first, since, indexed)
		n = copies.Whole
		return txn.ReasonOf(err) != txn.ReasonSearching
	})
	return n, err
}

// Both transports can send to a topic that they did not know before.
func TestFirstUseOfATopic(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		f.topic = f.newTopic(1)
		m := f.message(0)
		f.end(f.sendHalf(m), txn.DecisionCommit)
		f.awaitVisible(m.Queue, 1)
	})
}

// When a topic gets more queues, all of them can be used at once, even by
// rocketmq-client-go, which refreshes routes only every 30 s.
func TestQueueThatCameLater(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		f.end(f.sendHalf(f.message(0)), txn.DecisionRollback) // from now on, the library knows the route
		f.growTopic(f.reader, topicQueues+2)

		m := f.message(topicQueues + 1)
		f.end(f.sendHalf(m), txn.DecisionCommit)
		f.awaitVisible(m.Queue, 1)
	})
}

func TestNameserverByHostName(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		f.client = f.newClient(byHostName(t, f.nameservers), nil)
		m := f.message(0)
		f.end(f.sendHalf(m), txn.DecisionCommit)
		f.awaitVisible(m.Queue, 1)
	})
}

func TestProbe(t *testing.T) {
	t.Parallel()
	f := newFixture(t, stacktest.Shared(t).Nameservers, transportNative, nil)

	if err := f.client.Probe(t.Context(), f.message(0).Queue.Broker); err != nil {
		t.Error(err)
	}

	if err := f.client.Probe(t.Context(), "broker-x"); err == nil {
		t.Error("a broker that does not exist: got no error")
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := f.client.Probe(ctx, f.message(0).Queue.Broker); err == nil {
		t.Error("with a cancelled context: got no error")
	}
}

// The index of this broker is empty, although the connection is older than the
// message. Reach then uses the queue of half messages, and Visible reads the
// message's own queue.
func testVisibleWithoutIndex(t *testing.T, stack *devstack.Stack) {
	f := newFixture(t, stack.Nameservers(), transportNative, nil)
	since := time.Now()
	m := f.message(0)
	h := f.sendHalf(m)

	await.Success(t, 30*time.Second, func() error {
		if reach, err := f.client.Reach(t.Context(), h); err != nil || reach != txn.ReachQueue {
			return fmt.Errorf("the half message has come to %d (%w), want its queue", reach, err)
		}
		return nil
	})

	next := h
	next.QueueOffset++
	if reach, err := f.client.Reach(t.Context(), next); err != nil || reach != txn.ReachNothing {
		t.Errorf("a half message behind the last: got %d, %v, want nothing", reach, err)
	}

	if got, err := f.copies(m, h.CommitLogOffset, since, false); got != 0 || err != nil {
		t.Errorf("before the commit: got %d, %v, want 0", got, err)
	}

	f.end(h, txn.DecisionCommit)
	f.awaitVisible(m.Queue, 1)
	if got, err := f.copies(m, h.CommitLogOffset, since, false); got != 1 || err != nil {
		t.Errorf("after the commit: got %d, %v, want 1", got, err)
	}
}
