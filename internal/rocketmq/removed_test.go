package rocketmq

import (
	"fmt"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// TestEndAfterTheTopicChanged checks an assumption of package routing against
// the broker: it makes a committed half message visible whatever has happened
// to its queue, even if no consumer can read that queue.
func TestEndAfterTheTopicChanged(t *testing.T) {
	t.Parallel()

	const both = remoting.PermRead | remoting.PermWrite
	for name, tc := range map[string]struct {
		share            *remoting.QueueData // nil: the topic is deleted
		readable         bool                // consumers can read the message
		removed, unknown bool                // whether Removed returns true, and whether it returns an error
	}{
		"fewer queues to write": {&remoting.QueueData{Read: 4, Write: 2, Perm: both}, true, false, false},
		"read-only":             {&remoting.QueueData{Read: 4, Write: 4, Perm: remoting.PermRead}, true, false, false},
		"fewer queues":          {&remoting.QueueData{Read: 2, Write: 2, Perm: both}, false, true, false},
		"more queues to write":  {&remoting.QueueData{Read: 2, Write: 4, Perm: both}, false, true, false},
		"reading forbidden":     {&remoting.QueueData{Read: 4, Write: 4, Perm: remoting.PermWrite}, false, false, true},
		"topic deleted":         {nil, false, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, stacktest.Shared(t).Nameservers, transportNative, nil)
			if _, err := f.client.Queues(t.Context(), f.topic); err != nil {
				t.Fatal(err)
			}

			m := f.message(3)
			h := f.sendHalf(m)
			if !f.client.Readable(f.topic, m.Queue) {
				t.Error("before the change, the queue is not readable")
			}

			f.changeTopic(tc.share)
			f.end(h, txn.DecisionCommit)

			await.Success(t, 10*time.Second, func() error { // the index has the message, wherever it is
				copies, err := f.copies(m, -1, time.Time{}, true)
				if err == nil && copies != 1 {
					err = fmt.Errorf("the index has %d copies, want 1", copies)
				}
				return err
			})

			_, err := f.reader.Reader().Pull(t.Context(), m.Queue.Broker, "reader", f.topic, 3, 0, 32, 0)
			if (err == nil) != tc.readable {
				t.Errorf("a consumer's pull: %v; want it to succeed: %t", err, tc.readable)
			}

			// Removed only asks again when its last answer is a second old.
			await.Success(t, 10*time.Second, func() error {
				removed, err := f.client.Removed(t.Context(), f.topic, m.Queue)
				if removed != tc.removed || (err != nil) != tc.unknown {
					return fmt.Errorf("removed: got %t, %w; want %t, an error: %t",
						removed, err, tc.removed, tc.unknown)
				}
				return nil
			})

			if got := f.client.Readable(f.topic, m.Queue); got != tc.readable {
				t.Errorf("readable: got %t, want %t", got, tc.readable)
			}
			wantUnread := !tc.readable && tc.share != nil
			if got := f.client.Unread(f.topic, m.Queue); got != wantUnread {
				t.Errorf("known not to be read: got %t, want %t", got, wantUnread)
			}
		})
	}
}

// changeTopic changes or deletes the topic on the only broker.
func (f *fixture) changeTopic(share *remoting.QueueData) {
	f.t.Helper()
	if share == nil {
		if err := f.reader.Admin().DeleteTopic(f.t.Context(), f.topic); err != nil {
			f.t.Fatal(err)
		}
		f.newTopic(1) // waits for a registration of the broker that may still have the topic
		if err := f.reader.Admin().ForgetTopic(f.t.Context(), f.topic); err != nil {
			f.t.Fatal(err)
		}
		return
	}

	share.Broker = devstack.BrokerName(0)
	if err := topictest.Change(f.t.Context(), f.reader, f.topic, *share); err != nil {
		f.t.Fatal(err)
	}
}

// growTopic gives the topic this number of queues, and returns when the client
// mq has the new route.
func (f *fixture) growTopic(mq *remoting.Client, queues int) {
	f.t.Helper()

	share := remoting.QueueData{
		Broker: devstack.BrokerName(0),
		Read:   queues,
		Write:  queues,
		Perm:   remoting.PermRead | remoting.PermWrite,
	}
	if err := topictest.Change(f.t.Context(), mq, f.topic, share); err != nil {
		f.t.Fatal(err)
	}
}

// TestQueueOfNoUse: the client distinguishes a broker that lacks the queue from
// a broker that is away.
func TestQueueOfNoUse(t *testing.T) {
	eachTransport(t, func(t *testing.T, f *fixture) {
		m := f.message(topicQueues)
		if _, err := f.client.SendHalf(t.Context(), m); txn.ReasonOf(err) != txn.ReasonNoQueue {
			t.Errorf("a queue that is not there: got %v, want that there is no such queue", err)
		}

		m = f.message(0)
		m.Topic = "no-such-topic"
		_, err := f.client.SendHalf(t.Context(), m)
		if !isUnavailable("no-such-topic")(err) || txn.ReasonOf(err) != txn.ReasonNoQueue {
			t.Errorf("a topic that is not there: got %v, want that there is no such topic", err)
		}
	})
}
