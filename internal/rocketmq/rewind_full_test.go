//go:build full || long

package rocketmq

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestRewindCommandStartsAtTheLoss: mqadmin cannot move a single queue to offset 0. The
// command for such a queue neither repeats the old messages of the other queues, nor
// skips their unread ones.
func TestRewindCommandStartsAtTheLoss(t *testing.T) {
	t.Parallel()
	stack := stacktest.Shared(t)
	f := newFixture(t, stack.Nameservers, transportNative, nil)
	broker := devstack.BrokerName(0)

	// The broker's times have whole milliseconds.
	store := func(queue, count int) {
		for range count {
			f.publish(f.plain(queue))

			sent := time.Now()
			await.True(t, time.Minute, "the clock moves on", func() bool { return time.Since(sent) > time.Millisecond })
		}
		await.True(t, time.Minute, "the queue has the messages", func() bool {
			return len(f.read(f.topic, txn.Queue{Broker: broker, ID: queue})) == count
		})
	}

	const caughtUp, lagging, emptied, unused = 0, 1, 2, 3
	store(caughtUp, 3)
	store(lagging, 2)
	truncation := &txn.Truncation{Topic: f.topic, Queue: txn.Queue{Broker: broker, ID: emptied}, Time: time.Now()}
	store(emptied, 2)

	for queue, offset := range []int64{caughtUp: 3, lagging: 1, emptied: 2, unused: 0} {
		if err := f.reader.Admin().SetConsumerOffset(t.Context(), broker, "ahead", f.topic, queue, offset); err != nil {
			t.Fatal(err)
		}
	}

	command := f.client.RewindCommand(t.Context(), truncation, "ahead", 0)
	if out, err := stack.MQAdmin(t.Context(), strings.Fields(strings.TrimPrefix(command, "sh mqadmin "))...); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}

	got := make([]int64, 4)
	for queue := range got {
		var err error
		if got[queue], err = f.reader.Reader().ConsumerOffset(t.Context(), broker, "ahead", f.topic, queue); err != nil {
			t.Fatal(err)
		}
	}
	if want := []int64{caughtUp: 3, lagging: 1, emptied: 0, unused: 0}; !slices.Equal(got, want) {
		t.Errorf("%s: got the offsets %v, want %v", command, got, want)
	}

	const warning = " # moves all queues, so let the group catch up first"
	unknown := f.client.RewindCommand(t.Context(), truncation, "without-offsets", 0)
	if strings.Contains(command, warning) || !strings.HasSuffix(unknown, warning) {
		t.Errorf("got %q and %q, want a warning only for the group without offsets", command, unknown)
	}
}
