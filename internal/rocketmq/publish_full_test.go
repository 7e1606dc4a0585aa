//go:build full || long

package rocketmq

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestPublishToASlowDisk(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{BrokerConfig: map[string]string{
		"flushDiskType":            "SYNC_FLUSH",
		"syncFlushTimeout":         "-1000",
		"rejectTransactionMessage": "true",
		"maxMessageSize":           "65536",
	}})

	testPublishUnsafely(t, stack.Nameservers(), txn.FlushDiskTimeout,
		"NO_PERMISSION (the broker sending transaction message is forbidden)", health.Refusing)
}

// testPublishUnsafely checks the answers of a broker that cannot store messages
// as safely as it is configured to. The broker has no timers, and accepts 64
// KiB. why is its answer to half messages, and want is its state afterwards.
func testPublishUnsafely(t *testing.T, nameservers []string, status txn.SendStatus, why string, want health.State) {
	f := newFixture(t, nameservers, transportNative, nil)

	stored := f.publishUntil(status, f.plain(0))
	stored += 2 * f.publishUntil(status, f.plain(0), f.plain(0))
	f.awaitVisible(f.plain(0).Queue, stored) // each message is stored, whatever its status

	timed := f.plain(0)
	timed.DeliverAt = time.Now().Add(time.Minute)
	await.Success(t, 30*time.Second, func() error { // a loaded broker is sometimes busy
		_, err := f.client.Publish(t.Context(), []txn.Message{timed})
		if !wantField(txn.FieldDeliverAt, "timerWheelEnable")(err) {
			return fmt.Errorf("a time of delivery: got %w", err)
		}
		return nil
	})

	half := bytes.Repeat([]byte("x"), 40000)
	large := []txn.Message{f.plain(0), f.plain(0)}
	large[0].Body = half
	large[1].Body = half
	if _, err := f.client.Publish(t.Context(), large); !hasReason(txn.ReasonTooLarge)(err) {
		t.Errorf("large batch: got %v, want payload_too_large", err)
	}

	f.awaitVisible(f.plain(0).Queue, stored)
	f.awaitOpenBreaker(why, want)
}

// awaitOpenBreaker sends half messages until the breaker opens, and checks the
// reason that the client gives.
func (f *fixture) awaitOpenBreaker(why string, want health.State) {
	f.t.Helper()
	broker := f.message(0).Queue.Broker
	await.Success(f.t, 30*time.Second, func() error {
		_, err := f.client.SendHalf(f.t.Context(), f.message(0))
		for _, check := range f.client.Check(f.t.Context(), nil) {
			if check.Half && strings.Contains(txn.DetailOf(err), why) && strings.Contains(check.Err.Error(), why) {
				return nil
			}
		}
		return fmt.Errorf("got %w, want %q, in the check of the broker, too", err, why)
	})

	if got := f.client.Health().State(broker); got != want {
		f.t.Errorf("got a broker that is %s, want %s", got, want)
	}

	b := f.client.breakerOf(broker)
	first := b.trials.Load()
	await.Success(f.t, 30*time.Second, func() error { // only the service's own half messages are still sent
		_, err := f.client.SendHalf(f.t.Context(), f.message(0))
		if err == nil || !strings.Contains(err.Error(), "no half message could be stored by") {
			f.t.Fatalf("got %v, want that it is not sent", err)
		}

		if got := b.trials.Load(); got < first+2 {
			return fmt.Errorf("%d trials", got-first)
		}
		return nil
	})
}

// publishUntil publishes the list until the broker answers with this status,
// and returns the number of tries. One try may not be enough, because the
// broker's disk flush can finish before its timeout is checked.
func (f *fixture) publishUntil(want txn.SendStatus, list ...txn.Message) int {
	f.t.Helper()
	for n := 1; n <= 100; n++ {
		status, err := f.client.Publish(f.t.Context(), list)
		if err != nil || status != want && status != txn.SendOK {
			f.t.Fatalf("%d messages: got %q, %v, want %s", len(list), status, err, want)
		}
		if status == want {
			return n
		}
	}

	f.t.Fatalf("%d messages: the status never was %s", len(list), want)
	return 0
}

// A message that was written to a frozen broker may be stored later. A message
// that could not be written never is.
func testPublishToStoppedBroker(t *testing.T, stack *devstack.Stack) {
	f := newFixture(t, stack.Nameservers(), transportNative, nil)
	f.publish(f.plain(0))

	stack.Broker(0).Pause()
	ctx, cancel := timeoutContext(t, 500*time.Millisecond)
	defer cancel()
	_, err := f.client.Publish(ctx, []txn.Message{f.plain(0)})
	if !txn.IsMaybeSent(err) {
		t.Errorf("stopped: got %v, want that it may be sent", err)
	}

	stack.Broker(0).Resume()
	f.awaitVisible(f.message(0).Queue, 2)

	stack.Broker(0).Kill()
	await.Success(t, 20*time.Second, func() error {
		ctx, cancel := timeoutContext(t, 500*time.Millisecond)
		defer cancel()
		if _, err := f.client.Publish(ctx, []txn.Message{f.plain(0)}); !txn.IsUnsent(err) {
			return fmt.Errorf("killed: got %w, want that it is not sent", err)
		}
		return nil
	})

	if err := f.client.PublishOneWay([]txn.Message{f.plain(0)}); !txn.IsUnsent(err) {
		t.Errorf("one-way: got %v, want that it is not sent", err)
	}
}

func timeoutContext(t *testing.T, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(t.Context(), limit)
}
