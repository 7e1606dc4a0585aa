//go:build full || long

package rocketmq

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestLongQueue looks for messages that may be older than the client's
// connection. If the broker has not restarted since they were sent, its index
// tells at once which are visible, however long the queue is. Otherwise the
// queue is read once for all of them, and callers do not wait for that.
func TestLongQueue(t *testing.T) {
	t.Parallel()

	f := newFixture(t, stacktest.Shared(t).Nameservers, transportNative, nil)
	const count = 100_000
	ids := f.fill(count)
	c := f.newClient(f.nameservers, nil)

	since := time.Now().Add(-10 * time.Minute)
	message := func(id string) txn.Message {
		m := f.message(0)
		m.UniqKey = id
		return m
	}

	await.Success(t, time.Minute, func() error { // the client has to learn the broker's start time first
		_, err := c.brokerStartTime(t.Context(), f.message(0).Queue.Broker)
		return err
	})

	start := time.Now()
	for range 50 {
		n, err := c.Visible(t.Context(), message(remoting.UniqKey()), -1, since, true)
		if n.Whole != 0 || err != nil {
			t.Fatalf("by the index: got %d, %v, want 0", n.Whole, err)
		}
	}
	t.Logf("by the index: %s for 50 messages", time.Since(start))
	if s := c.searchFor(queueKey{f.topic, f.message(0).Queue}); s.next > 1 {
		t.Error("the queue was read although the broker has not started since")
	}

	start = time.Now()
	want := map[string]int{ids[0]: 1, ids[count/2]: 1, ids[count-1]: 1, remoting.UniqKey(): 0, remoting.UniqKey(): 0}
	// The index would find messages that exist, so the test asks the search directly.
	await.Success(t, 2*time.Minute, func() error {
		for id, copies := range want {
			n, err := c.countInQueue(t.Context(), message(id), since, false)
			switch {
			case txn.ReasonOf(err) == txn.ReasonSearching:
			case err != nil:
				t.Fatal(err)
			case n.Whole != copies:
				t.Fatalf("%s: got %d copies, want %d", id, n.Whole, copies)
			default:
				delete(want, id)
			}
		}

		if len(want) > 0 {
			return fmt.Errorf("%d messages are still looked for", len(want))
		}
		return nil
	})
	t.Logf("by reading %d messages: %s", count, time.Since(start))

	again := f.fill(1)[0]
	await.Success(t, time.Minute, func() error {
		n, err := c.countInQueue(t.Context(), message(again), since, false)
		if err == nil && n.Whole != 1 {
			t.Errorf("a message that came later: got %d copies, want 1", n.Whole)
		}
		return err
	})
}

// The client asks a slow broker for its start time only once, even if many
// messages are looked for in the meantime, and no caller waits for the answer.
func testStartIsAskedOnce(t *testing.T, stack *devstack.Stack) {
	f := newFixture(t, stack.Nameservers(), transportNative, nil)
	broker := f.message(0).Queue.Broker

	stack.Broker(0).Pause()
	defer stack.Broker(0).Resume()

	var questions sync.WaitGroup
	asked := make([]*startQuery, 50)
	for i := range asked {
		questions.Go(func() {
			if started, err := f.client.brokerStartTime(t.Context(), broker); txn.ReasonOf(err) != txn.ReasonSearching {
				t.Errorf("while the broker is silent: got %s, %v, want that it is being asked", started, err)
			}

			f.client.startTimes.mu.Lock()
			defer f.client.startTimes.mu.Unlock()
			asked[i] = f.client.startTimes.byBroker[broker]
		})
	}
	questions.Wait()

	if each := slices.Compact(asked); len(each) != 1 || each[0] == nil {
		t.Errorf("got %d questions to the broker, want 1", len(each))
	}

	stack.Broker(0).Resume()
	await.Success(t, 20*time.Second, func() error {
		started, err := f.client.brokerStartTime(t.Context(), broker)
		if err == nil && (started.IsZero() || started.After(time.Now())) {
			t.Errorf("got %s as the broker's start", started)
		}
		return err
	})
}
