//go:build full || long

package rocketmq

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// The client notices changes of a topic without being asked, within the time
// for which it keeps routes.
func TestQueuesAreKeptFresh(t *testing.T) {
	t.Parallel()
	f := newFixture(t, stacktest.Shared(t).Nameservers, transportNative, nil)
	f.assertQueues(f.topic, queuesOf(devstack.BrokerName(0), topicQueues))

	f.growTopic(f.reader, topicQueues+1)
	await.Success(t, 20*time.Second, func() error {
		if got, err := f.client.Queues(t.Context(), f.topic); len(got) != topicQueues+1 {
			return fmt.Errorf("got %d queues, %w", len(got), err)
		}
		return nil
	})
}

// slavelessOptions returns the options for two brokers that never answer
// SEND_OK: they wait for a slave to confirm each message, and have no slave.
func slavelessOptions() devstack.Options {
	config := map[string]string{
		"brokerRole":     "SYNC_MASTER",
		"inSyncReplicas": "2",
		"slaveTimeout":   "300",
		"maxMessageSize": "65536",
	}
	maps.Copy(config, earlyCheckbacks)
	return devstack.Options{Brokers: 2, BrokerConfig: config}
}

// TestBrokersThatFail breaks a private stack step by step.
func TestBrokersThatFail(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, slavelessOptions())

	t.Run("publishing without a slave", func(t *testing.T) {
		testPublishUnsafely(t, stack.Nameservers(), txn.FlushSlaveTimeout,
			"FLUSH_SLAVE_TIMEOUT (no slave confirmed it in time)", health.Failing)
	})

	var fixtures []*fixture
	var g errgroup.Group
	for _, transport := range transports {
		i := newCheckbackLog()
		f := newFixture(t, stack.Nameservers(), transport, i.handle)
		f.assertQueues(f.topic, slices.Concat(queuesOf("broker-a", topicQueues), queuesOf("broker-b", topicQueues)))
		fixtures = append(fixtures, f)
		g.Go(func() error { return f.checkHalfIsRolledBack(i) })
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}

	fixtures[0].nameServerForgets("broker-a", "broker-b")

	stack.Broker(1).Kill()
	for _, f := range fixtures {
		f.assertBrokerMissing("broker-b")
	}

	if err := stack.Broker(1).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, f := range fixtures {
		f.assertBrokerBack("broker-b")
		f.awaitQueues(2 * topicQueues)
	}

	stack.Namesrv().Kill()
	for _, f := range fixtures { // deliveries still work with the routes that the client knows
		for range 3 {
			began := time.Now()
			removed, err := f.client.Removed(t.Context(), f.topic, txn.Queue{Broker: "broker-b", ID: 0})
			if took := time.Since(began); removed || err != nil || took > 2*f.client.timing.RefreshTimeout {
				t.Errorf("without a name server: removed %t, %v, after %s", removed, err, took)
			}
		}

		removed, err := f.client.Removed(t.Context(), "another", txn.Queue{Broker: "broker-b", ID: 0})
		if removed || err == nil {
			t.Errorf("an unknown topic without a name server: got %t and no error", removed)
		}
	}
}

// checkHalfIsRolledBack checks that a half message with any status but SEND_OK
// is an error, and is rolled back: the broker asks about a later half message,
// but not about this one.
func (f *fixture) checkHalfIsRolledBack(i *checkbackLog) error {
	m := f.message(0)
	_, err := f.client.SendHalf(f.t.Context(), m)
	if !txn.IsUnsent(err) || !strings.Contains(err.Error(), "FLUSH_SLAVE_TIMEOUT") {
		return fmt.Errorf("%s: got %v, want that it is not sent with the status", f.transport, err)
	}

	later := f.message(0)
	request := sendRequest(&later)
	request.Half = true
	if _, err := f.client.remote.Sender().Send(f.t.Context(), later.Queue.Broker, request); err != nil {
		return err
	}

	if err := await.Poll(30*time.Second, func() error { return i.asked(later.UniqKey, 1) }); err != nil {
		return err
	}
	if got := len(i.of(m.UniqKey)); got != 0 {
		return fmt.Errorf("%s: the broker asked %d times about the half message that was taken back", f.transport, got)
	}
	return nil
}

// nameServerForgets makes the name server list the topic's queues on one broker
// only, for some time. The client must not treat the queues of the other broker
// as removed.
func (f *fixture) nameServerForgets(listed, other string) {
	f.t.Helper()
	// Every 10 s, the other broker registers its queues again, possibly too
	// early for this test.
	await.Success(f.t, time.Minute, func() error {
		if err := f.reader.Admin().ForgetTopic(f.t.Context(), f.topic); err != nil {
			return err
		}

		both := remoting.QueueData{
			Broker: listed,
			Read:   topicQueues,
			Write:  topicQueues,
			Perm:   remoting.PermRead | remoting.PermWrite,
		}
		changed := both
		changed.Write++
		for _, share := range []remoting.QueueData{changed, both} { // a broker tells name servers only what has changed
			if err := f.reader.Admin().ChangeTopic(f.t.Context(), f.topic, share); err != nil {
				return err
			}
		}

		if err := await.Poll(3*time.Second, func() error {
			_, err := f.reader.RefreshRoute(f.t.Context(), f.topic)
			return err
		}); err != nil {
			return err
		}

		if err := f.client.Refresh(f.t.Context(), f.topic); err != nil {
			return err
		}
		removed, err := f.client.Removed(f.t.Context(), f.topic, txn.Queue{Broker: other, ID: 0})
		if removed {
			f.t.Fatalf("a queue that %s has is taken for removed", other)
		}

		route := f.client.remote.KnownRoute(f.topic)
		if _, known := shareOf(route, other); err != nil || known || route == nil {
			return fmt.Errorf("the name server was not seen without the topic on %s (%w)", other, err)
		}
		return nil
	})

	f.awaitQueues(2 * topicQueues)
}

// awaitQueues waits until the client knows this number of queues of the topic.
func (f *fixture) awaitQueues(n int) {
	f.t.Helper()
	await.Success(f.t, 30*time.Second, func() error {
		if err := f.client.Refresh(f.t.Context(), f.topic); err != nil {
			return err
		}

		if queues, err := f.client.Queues(f.t.Context(), f.topic); err != nil || len(queues) != n {
			return fmt.Errorf("%d queues (%w)", len(queues), err)
		}
		return nil
	})
}

func (f *fixture) assertBrokerMissing(broker string) {
	f.t.Helper()
	await.Success(f.t, 20*time.Second, func() error {
		for _, c := range f.client.Check(f.t.Context(), nil) {
			if wrong := c.Name == "broker:"+broker; wrong != (c.Err != nil && !c.Half) {
				return fmt.Errorf("%s: %w", c.Name, c.Err)
			}
		}
		return nil
	})

	m := f.message(0)
	m.Queue.Broker = broker
	await.Success(f.t, 20*time.Second, func() error { // the first attempt may still use the old connection
		if _, err := f.client.SendHalf(f.t.Context(), m); !txn.IsUnsent(err) {
			return fmt.Errorf("%s: half message to a broker that is down: %w", f.transport, err)
		}
		return nil
	})

	err := f.client.End(f.t.Context(), txn.Half{Broker: broker}, txn.DecisionCommit, time.Time{})
	if !txn.IsUnsent(err) {
		f.t.Errorf("end at a broker that is down: got %v, want that it is not sent", err)
	}
	if _, err := f.client.Visible(f.t.Context(), m, -1, time.Time{}, true); err == nil {
		f.t.Error("asking the index of a broker that is down: got no error")
	}
}

func (f *fixture) assertBrokerBack(broker string) {
	f.t.Helper()
	m := f.message(0)
	m.Queue.Broker = broker
	await.Success(f.t, 60*time.Second, func() error {
		if err := firstError(f.client.Check(f.t.Context(), []string{f.topic})); err != nil {
			return err
		}

		m.UniqKey = f.client.NewUniqKey()
		// The status is still not SEND_OK: the broker stored the half message,
		// and the client rolled it back.
		_, err := f.client.SendHalf(f.t.Context(), m)
		if err == nil || !strings.Contains(err.Error(), "FLUSH_SLAVE_TIMEOUT") {
			return fmt.Errorf("%s: half message to a broker that is back: %v", f.transport, err)
		}
		return nil
	})
}
