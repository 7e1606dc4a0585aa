package messages_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/messages"
	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestOneKeyOneQueue: in every mode, a message appears in the queue that the selector picks for its key, and the answer
// names that queue.
func TestOneKeyOneQueue(t *testing.T) {
	f := newShared(t, nil)
	pick, err := selector.New(selector.Spec{Type: selector.Default})
	if err != nil {
		t.Fatal(err)
	}
	list, err := f.client.Queues(t.Context(), f.topic)
	if err != nil {
		t.Fatal(err)
	}
	want := make(map[string]txn.Queue)
	sent := 0
	for i := range 16 {
		key := fmt.Sprintf("Kunde %d 東京", i)
		route, err := pick.Select(list, txn.SelectorInput{ShardKey: key})
		if err != nil {
			t.Fatal(err)
		}
		want[key] = route.Queue
		requests := []messages.Request{f.request(key, "1"), f.request(key, "1", "2", "3"), f.request(key, "1"), f.request(key, "1")}
		requests[2].DelayLevel = 1
		requests[3].DeliverAt = time.Now().Add(time.Second)
		for _, r := range requests {
			for _, mode := range []messages.Mode{messages.ModeSync, messages.ModeAsync, messages.ModeOneWay} {
				r.Mode = mode
				receipt := f.send(r)
				if receipt.Route != route || len(receipt.MessageIDs) != len(r.Messages) {
					t.Errorf("key %q, mode %s: got %+v, want route %+v", key, mode, receipt, route)
				}
				sent += len(r.Messages)
			}
		}
	}
	seen := make(map[string]bool)
	for queue, list := range f.await(sent) {
		for _, m := range list {
			if key := m.Properties.Get("SHARDING_KEY"); want[key] != queue {
				t.Errorf("a message of key %q is in queue %s, want %s", key, queue, want[key])
			}
			seen[m.UniqKey()] = true
		}
	}
	if len(seen) != sent {
		t.Errorf("got %d different ids, want %d", len(seen), sent)
	}
	if got := f.metric("sync", "SEND_OK"); got != 16*6 {
		t.Errorf("got %v messages counted as sent, want %d", got, 16*6)
	}
	if got := f.metric("oneway", "ACCEPTED"); got != 16*6 {
		t.Errorf("got %v one-way messages counted, want %d", got, 16*6)
	}
}

// Visible messages are counted by queue, and delayed ones are not.
func TestCountsByQueue(t *testing.T) {
	f := newShared(t, nil)
	r := f.request("k", "1", "2")
	queue := f.send(r).Route.Queue
	r.Mode = messages.ModeAsync
	f.send(r)
	delayed := f.request("k", "1")
	delayed.DelayLevel = 2
	f.send(delayed)
	if err := f.close(10 * time.Second); err != nil {
		t.Fatal(err)
	}
	if got := f.countedIn(queue); got != 4 {
		t.Errorf("got %v messages counted in queue %s, want 4", got, queue)
	}
}

// The error for a batch that is too large says how many messages fit, and that number is accepted.
func TestSizes(t *testing.T) {
	f := newShared(t, nil)
	large := f.request("k", slices.Repeat([]string{strings.Repeat("x", 100_000)}, 50)...)
	_, err := f.service.Send(t.Context(), large)
	e, ok := errors.AsType[*txn.Error](err)
	if !ok || e.Code != txn.CodePayloadTooLarge {
		t.Fatalf("got %v, want payload_too_large", err)
	}
	const want = "the 50 messages have 5003950 bytes with their properties, the broker accepts 4194304 at once: the first 41 would fit; it is not split, since a batch is stored whole or not at all"
	if e.Detail != want {
		t.Errorf("got %s, want %s", e.Detail, want)
	}
	large.Messages = large.Messages[:42]
	if _, err := f.service.Send(t.Context(), large); txn.CodeOf(err) != txn.CodePayloadTooLarge {
		t.Errorf("one more than would fit: got %v, want payload_too_large", err)
	}
	large.Messages = large.Messages[:41]
	f.send(large)
	single := f.request("k", strings.Repeat("x", 4<<20))
	if _, err := f.service.Send(t.Context(), single); txn.CodeOf(err) != txn.CodePayloadTooLarge {
		t.Errorf("4 MiB and properties: got %v, want payload_too_large", err)
	}
	f.send(f.request("k", strings.Repeat("x", 4<<20-100)))
	f.await(42)
}

// Messages of one queue in mode async are stored in the order of their requests, single ones and batches.
func TestAsyncKeepsOrder(t *testing.T) {
	f := newShared(t, nil)
	var want []string
	for i := range 200 {
		r := f.request("k", fmt.Sprint(i))
		if i%10 == 0 {
			r = f.request("k", fmt.Sprint(i), fmt.Sprint(i, "+"))
		}
		r.Mode = messages.ModeAsync
		want = append(want, f.send(r).MessageIDs...)
	}
	if err := f.close(20 * time.Second); err != nil {
		t.Fatal(err)
	}
	for _, list := range f.await(len(want)) {
		for i, m := range list {
			if m.UniqKey() != want[i] {
				t.Fatalf("message %d is %s, want %s", i, m.UniqKey(), want[i])
			}
		}
	}
	if got := f.metric("async", "SEND_OK"); got != float64(len(want)) {
		t.Errorf("got %v messages counted, want %d", got, len(want))
	}
	r := f.request("k", "late")
	r.Mode = messages.ModeAsync
	if _, err := f.service.Send(t.Context(), r); txn.CodeOf(err) != txn.CodeOverloaded {
		t.Errorf("after the stop: got %v, want overloaded", err)
	}
}

func TestBrokerThatFails(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{})
	if t.Run("stopped", func(t *testing.T) { testBrokerStopped(t, stack) }) {
		t.Run("gone", func(t *testing.T) { testBrokerGone(t, stack) })
	}
}

// testBrokerStopped suspends the broker. It checks what clients learn while the broker does not answer, which messages are accepted,
// and what happens to them.
func testBrokerStopped(t *testing.T, stack *devstack.Stack) {
	f := newFixture(t, stack.Nameservers(), selector.Spec{Type: selector.TypeRoundRobin}, func(c *messages.Config) {
		c.Timing.AnswerWithin, c.MaxWaiting, c.MaxWaitingBytes, c.MaxInFlight = 2*time.Second, 100, 1<<20, 8
	})
	f.send(f.request("k", "before"))
	stack.Broker(0).Pause()

	_, err := f.service.Send(t.Context(), f.request("k", "1", "2"))
	e, ok := errors.AsType[*txn.Error](err)
	if !ok || e.Code != txn.CodeUnconfirmed || len(e.MessageIDs) != 2 || !strings.Contains(e.Detail, "may be stored") {
		t.Errorf("sync: got %v, want unconfirmed with the ids", err)
	}
	accepted, refused := 0, 0
	flood := f.request("k", "async")
	flood.Mode = messages.ModeAsync
	for range 500 {
		switch _, err := f.service.Send(t.Context(), flood); txn.CodeOf(err) {
		case txn.CodeOverloaded:
			refused++
		default:
			if err != nil {
				t.Fatal(err)
			}
			accepted++
		}
	}
	if accepted < 100 || accepted > 150 || refused == 0 {
		t.Errorf("%d messages were taken on and %d refused, want about 100 taken on", accepted, refused)
	}
	await.Success(t, 10*time.Second, func() error {
		if got := f.metric("async", "UNCONFIRMED"); got != queues {
			return fmt.Errorf("%v messages are unconfirmed, want one of each queue", got)
		}
		return nil
	})
	for deadline := time.Now().Add(4 * time.Second); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		if got := f.metric("async", "UNCONFIRMED"); got > queues {
			t.Fatalf("%v messages are unconfirmed: those that wait were written to a broker that does not answer", got)
		}
	}
	stack.Broker(0).Resume()
	if err := f.close(20 * time.Second); err != nil {
		t.Errorf("closing: %v", err)
	}
	found := f.await(1 + 2 + accepted) // messages without a reply are stored as well, and none twice
	total := 0
	for _, list := range found {
		total += len(list)
	}
	if confirmed, unconfirmed := f.metric("async", "SEND_OK"), f.metric("async", "UNCONFIRMED"); int(confirmed+unconfirmed) != accepted {
		t.Errorf("%v confirmed and %v unconfirmed, want %d together", confirmed, unconfirmed, accepted)
	}
}

// testBrokerGone: nothing is sent, and clients learn that. Messages of mode async are tried until they expire or the
// service stops.
func testBrokerGone(t *testing.T, stack *devstack.Stack) {
	config := func(c *messages.Config) { c.Timing.AsyncWithin, c.MaxWaitingBytes = 2*time.Second, 1<<20 }
	f := newFixture(t, stack.Nameservers(), selector.Spec{Type: selector.Default}, config)
	f.send(f.request("k", "before"))
	stack.Broker(0).Kill()
	await.Success(t, 20*time.Second, func() error {
		for _, mode := range []messages.Mode{messages.ModeSync, messages.ModeOneWay} {
			r := f.request("k", "x")
			r.Mode = mode
			_, err := f.service.Send(t.Context(), r)
			if e, ok := errors.AsType[*txn.Error](err); !ok || e.Code != txn.CodeBrokerUnavailable || !strings.Contains(e.Detail, "nothing was sent") {
				return fmt.Errorf("mode %s: got %w, want broker_unavailable", mode, err)
			}
		}
		return nil
	})
	r := f.request("k", "late")
	r.Mode = messages.ModeAsync
	f.send(r)
	await.Success(t, 10*time.Second, func() error {
		if got := f.metric("async", "NOT_SENT"); got != 1 {
			return fmt.Errorf("%v messages are given up, want 1", got)
		}
		return nil
	})
	r.Messages[0].Body = make([]byte, 400_000)
	f.send(r)
	f.send(r)
	if _, err := f.service.Send(t.Context(), r); txn.CodeOf(err) != txn.CodeOverloaded {
		t.Errorf("more bytes than may wait: got %v, want overloaded", err)
	}
	if err := f.close(100 * time.Millisecond); err == nil || err.Error() != "2 of 2 messages of mode async were not confirmed before the stop" {
		t.Errorf("closing: got %v, want that 2 of 2 are lost", err)
	}
	if got := f.metric("async", "DROPPED"); got != 2 {
		t.Errorf("%v messages are counted as dropped, want 2", got)
	}
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	f.await(1)
}
