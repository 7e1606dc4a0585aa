//go:build full || long

package promises

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/consumers"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// TestNothingLostInSecondCrash: groups behind a proxy have not pulled since
// the loss when the broker is killed, and have looked like stopped ones. Their
// consumers go on from their old positions, and still get each message.
//
// The broker knows that the group "beyond" is beyond the end of the queue. It has
// an older offset of the group "refilled", which another producer's messages
// reach before the service looks.
func TestNothingLostInSecondCrash(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, true)
	names := []string{"beyond", "refilled"}
	proxy := g.startBehindProxy(names...)
	g.deliver(6)

	end := g.logEnd()
	g.deliver(6)
	g.sendForeign(5)
	g.awaitOffsets(17, names...)

	t.Log("the broker loses messages while the proxy hangs")
	proxy.Pause()
	g.service.Stop()
	g.stack.Broker(0).Kill()
	offsets := fmt.Sprintf(`{"offsetTable": {"%[1]s@beyond": {0: 17}, "%[1]s@refilled": {0: 8}}}`, g.Topic)
	g.must(os.WriteFile(g.storePath("config", "consumerOffset.json"), []byte(offsets), 0o644))
	for range 12 {
		g.Publish(`'key', 'new'`)
	}

	g.awaitCompared(func() {
		g.cut(end)
		await.Success(t, time.Minute, func() error { return g.AwaitDispatch(t.Context(), "broker-a") })
		g.sendForeign(3)
		g.service = g.Start()
	})
	g.AwaitAllSent()
	rewound := []shownGroup{{Group: "beyond", Offset: 17, Cut: 6}, {Group: "refilled", Offset: 8, Cut: 6}}
	g.assertLoss(shownLoss{State: "repaired", Missing: 6, Rewound: rewound})

	t.Log("the broker is killed, and the consumers reach it before the service does")
	g.service.Stop()
	g.stack.Broker(0).Kill()
	g.startBroker()
	proxy.Resume()
	g.awaitOffsets(27, names...)

	ids := g.column(`SELECT id FROM txsvc.transactions`)
	for _, name := range names {
		if got := len(g.groups.Missing(name, ids)); got != 2 {
			t.Fatalf("group %s has skipped %d messages, want the 2 new ones before its position", name, got)
		}
	}

	g.service = g.Start()
	g.assertConsumed(names...)
}

// TestNothingLostBehindProxyRepeatsNoBacklog: the broker corrects the group before
// the service looks, so no offset shows that the group runs. It gets the messages
// that have waited for the repair only once.
func TestNothingLostBehindProxyRepeatsNoBacklog(t *testing.T) {
	t.Parallel()
	const name = "corrected"
	g := newGroupLoss(t, true)
	g.startBehindProxy(name)
	g.deliver(6)

	end := g.logEnd()
	g.deliver(6)
	g.awaitSaved(name)

	g.service.Stop()
	g.stack.Broker(0).Kill()
	for range 12 {
		g.Publish(`'key', 'new'`)
	}
	g.awaitCompared(func() {
		g.cut(end)
		g.awaitOffsets(6, name)
		g.service = g.Start()
	})
	g.assertConsumed(name)
	g.awaitOffsets(24, name)

	g.assertLoss(shownLoss{State: "repaired", Missing: 6, Rewound: []shownGroup{{Group: name, Offset: 6, Cut: 6}}})
	if got := len(g.groups.Messages(name)); got != 24+6 {
		t.Errorf("got %d deliveries, want 24 messages and 6 repeats of the erased ones", got)
	}
}

// TestNothingLostInLateRepairRepeatsNoBacklog: the only replica dies when it has
// noticed the loss, and returns after the hold's usual limit. The group gets the
// messages that have waited for the repair only once.
func TestNothingLostInLateRepairRepeatsNoBacklog(t *testing.T) {
	t.Parallel()
	const name = "running"
	g := newGroupLoss(t, true)
	g.start(name)
	g.deliver(6)

	end := g.logEnd()
	g.deliver(6)
	g.sendForeign(5) // so that the resent messages do not refill the queue
	g.awaitSaved(name)

	g.stack.Broker(0).Kill()
	for range 12 {
		g.Publish(`'key', 'new'`)
	}
	g.cut(end)
	await.True(t, time.Minute, "the service notices the restart", func() bool {
		return g.Value(`SELECT count(*) FROM txsvc.brokers WHERE comparing`) == 1
	})
	g.service.Kill()
	await.True(t, 2*time.Minute, "the hold is a minute old", func() bool {
		return g.Value(`SELECT count(*) FROM txsvc.brokers WHERE noticed_at < now() - interval '1 minute'`) == 1
	})

	g.service = g.Start()
	g.assertConsumed(name)
	await.True(t, 2*time.Minute, "the service leaves the group alone", func() bool {
		return g.Value(`SELECT count(*) FROM txsvc.losses WHERE cuts = '[]'`) == 1
	})
	g.awaitOffsets(24, name)

	if got := len(g.groups.Messages(name)); got != 24+5+6 {
		t.Errorf("got %d deliveries, want 24 messages, 5 foreign ones and 6 repeats of the erased ones", got)
	}
}

// startBehindProxy starts a proxy, and groups that read through it.
func (g *groupLoss) startBehindProxy(names ...string) *rig.Proxy {
	g.T.Helper()
	proxy, err := rig.StartProxy(g.T.Context(), g.stack)
	g.must(err)
	proxy.Resume()
	g.T.Cleanup(proxy.Pause) // an idle proxy needs CPU time

	g.start()
	for _, name := range names {
		g.must(g.groups.Start(consumers.Group{Name: name, Address: proxy.Remoting, Topics: []string{g.Topic}}))
	}

	return proxy
}

// awaitOffsets waits until the groups have reported an offset to the broker.
func (g *groupLoss) awaitOffsets(want int64, names ...string) {
	g.T.Helper()
	for _, name := range names {
		await.Success(g.T, 2*time.Minute, func() error {
			got, err := g.MQ.Reader().ConsumerOffset(g.T.Context(), "broker-a", name, g.Topic, 0)
			if err == nil && got != want {
				err = fmt.Errorf("group %s is at %d, want %d", name, got, want)
			}
			return err
		})
	}
}
