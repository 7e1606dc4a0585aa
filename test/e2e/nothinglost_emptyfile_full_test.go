//go:build full || long

package e2e

import (
	"os"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// TestNothingLostInEmptyQueueFile: the broker dies after it has created a queue's
// first file, and before that file has an entry. The broker then fails each search
// by time in the queue.
func TestNothingLostInEmptyQueueFile(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, true)

	// A broker with an empty log would count as a new one.
	other := g.Topic + "-other"
	share := remoting.QueueData{Broker: "broker-a", Read: 1, Write: 1, Perm: remoting.PermRead | remoting.PermWrite}
	g.must(topictest.Change(t.Context(), g.MQ, other, share))
	_, err := g.MQ.Sender().Send(t.Context(), "broker-a", &remoting.SendRequest{Topic: other, Body: []byte("survivor")})
	g.must(err)

	end := g.logEnd()
	g.deliver(3)

	g.awaitCompared(func() {
		path := g.storePath("consumequeue", g.Topic, "0", "00000000000000000000")
		file, err := os.Stat(path)
		g.must(err)

		_, err = rig.CutLog(g.stack, 0, end)
		g.must(err)
		g.must(os.WriteFile(path, make([]byte, file.Size()), 0o644))
		g.startBroker()
	})

	g.assertLoss(shownLoss{State: "repaired", Missing: 3})
	g.AwaitAllSent()
	if got := len(g.Visible()); got != 3 {
		t.Errorf("got %d messages, want 3", got)
	}
}
