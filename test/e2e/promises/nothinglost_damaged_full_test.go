//go:build full || long

package promises

import (
	"fmt"
	"os"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// TestDamagedQueueStopsNoRepair: the broker dies after it has created a queue's file,
// and before that file has an entry. It cannot read that queue afterwards. The loss
// names the queue, and the messages of the other queue come back.
func TestDamagedQueueStopsNoRepair(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, smallLogFiles)
	e.Config = e.WriteConfig(fmt.Sprintf(`topics: {%s: {selector: {type: queue}}}`, e.Topic))

	g := &groupLoss{repairFixture: &repairFixture{cuttableBroker: cuttableBroker{e, stack}}}
	share := remoting.QueueData{Broker: "broker-a", Read: 2, Write: 2, Perm: remoting.PermRead | remoting.PermWrite}
	g.must(topictest.Change(t.Context(), g.MQ, g.Topic, share))
	g.service = g.Start().Ready()

	publish := func(queues ...int) {
		for _, id := range queues {
			g.Publish(fmt.Sprintf(`'key', 'x', selector_arg => '{"broker": "broker-a", "id": %d}'`, id))
		}
		g.AwaitAllSent()
		g.must(g.AwaitDispatch(t.Context(), "broker-a"))
	}
	publish(0)
	end := g.logEnd()
	publish(0, 1, 0)

	g.awaitCompared(func() {
		path := g.storePath("consumequeue", g.Topic, "1", "00000000000000000000")
		file, err := os.Stat(path)
		g.must(err)

		_, err = rig.CutLog(g.stack, 0, end)
		g.must(err)
		g.must(os.WriteFile(path, make([]byte, file.Size()), 0o644))
		g.startBroker()
	})

	g.assertLoss(shownLoss{State: "repairing", Cause: "unchecked", Missing: 2})
	g.service.AwaitDegraded("repair:broker-a", "the service retries: queue broker-a:1 of topic "+g.Topic)
	g.AwaitAllSent()
	g.must(g.AwaitDispatch(t.Context(), "broker-a"))

	if got, err := g.MQ.Reader().MaxOffset(t.Context(), "broker-a", g.Topic, 0); err != nil || got != 3 {
		t.Errorf("got %d messages in the other queue, %v, want 3", got, err)
	}
}
