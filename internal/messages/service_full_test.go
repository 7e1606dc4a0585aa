//go:build full || long

package messages_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/messages"
	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestBrokerThatFails(t *testing.T) {
	t.Parallel()

	stack := stacktest.Private(t, devstack.Options{})
	if t.Run("stopped", func(t *testing.T) { testBrokerStopped(t, stack) }) {
		t.Run("gone", func(t *testing.T) { testBrokerGone(t, stack) })
	}
}

// renewService replaces the service with one that has the current f.config, and
// new metrics. The connections to the broker stay.
func (f *fixture) renewService() {
	f.registry = prometheus.NewRegistry()
	f.service = f.serviceWith(f.router(), f.registry)
}

// testBrokerStopped suspends the broker. It checks what clients learn while the
// broker does not answer, which messages are accepted, and what happens to
// them.
func testBrokerStopped(t *testing.T, stack *devstack.Stack) {
	f := newFixture(t, stack.Nameservers(), selector.Spec{Type: selector.TypeRoundRobin}, func(c *messages.Config) {
		c.MaxWaiting = 100
		c.MaxWaitingBytes = 1 << 20
		c.MaxInFlight = 8
	})
	f.send(f.request("k", "before"))

	// A new broker can take longer than this for its first message.
	f.config.Timing.SendTimeout = 2 * time.Second
	f.renewService()
	stack.Broker(0).Pause()

	_, err := f.service.Send(t.Context(), f.request("k", "1", "2"))
	e, ok := errors.AsType[*txn.Error](err)
	isUnconfirmed := ok && e.Code == txn.CodeUnconfirmed
	if !isUnconfirmed || len(e.MessageIDs) != 2 || !strings.Contains(e.Detail, "may be stored") {
		t.Errorf("sync: got %v, want unconfirmed with the ids", err)
	}

	accepted := 0
	refused := 0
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
		if got := f.metric("async", "UNCONFIRMED"); got != queueCount {
			return fmt.Errorf("%v messages are unconfirmed, want one of each queue", got)
		}
		return nil
	})
	for deadline := time.Now().Add(4 * time.Second); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		if got := f.metric("async", "UNCONFIRMED"); got > queueCount {
			t.Fatalf("%v messages are unconfirmed: those that wait were written to a broker that does not answer", got)
		}
	}

	stack.Broker(0).Resume()
	if err := f.close(20 * time.Second); err != nil {
		t.Errorf("closing: %v", err)
	}

	f.await(1 + 2 + accepted) // messages without a reply are stored as well, and none twice
	confirmed := f.metric("async", "SEND_OK")
	unconfirmed := f.metric("async", "UNCONFIRMED")
	if int(confirmed+unconfirmed) != accepted {
		t.Errorf("%v confirmed and %v unconfirmed, want %d together", confirmed, unconfirmed, accepted)
	}
}

// testBrokerGone: nothing is sent, and clients learn that. Messages of mode
// async are tried until they expire or the service stops.
func testBrokerGone(t *testing.T, stack *devstack.Stack) {
	config := func(c *messages.Config) {
		c.Timing.AsyncTimeout = 2 * time.Second
		c.MaxWaitingBytes = 1 << 20
	}
	f := newFixture(t, stack.Nameservers(), selector.Spec{Type: selector.Default}, config)
	f.send(f.request("k", "before"))

	stack.Broker(0).Kill()
	await.Success(t, 20*time.Second, func() error {
		for _, mode := range []messages.Mode{messages.ModeSync, messages.ModeOneWay} {
			r := f.request("k", "x")
			r.Mode = mode
			_, err := f.service.Send(t.Context(), r)
			if e, ok := errors.AsType[*txn.Error](err); !ok || e.Code != txn.CodeBrokerUnavailable ||
				!strings.Contains(e.Detail, "nothing was sent") {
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

	// The next messages must not expire before the stop.
	f.config.Timing.AsyncTimeout = time.Minute
	f.renewService()

	r.Messages[0].Body = make([]byte, 400_000)
	f.send(r)
	f.send(r)
	if _, err := f.service.Send(t.Context(), r); txn.CodeOf(err) != txn.CodeOverloaded {
		t.Errorf("more bytes than may wait: got %v, want overloaded", err)
	}

	if err := f.close(100 * time.Millisecond); err == nil ||
		err.Error() != "2 of 2 messages of mode async were not confirmed before the stop" {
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
