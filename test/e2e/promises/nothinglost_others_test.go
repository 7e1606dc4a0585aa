//go:build full || long

package promises

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/consumers"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// These tests are about the consumers and services of other teams.

// TestRestartsTouchNoGroup: a stopped group seeks to its own checkpoints, on a topic
// with another producer.
func TestRestartsTouchNoGroup(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, true)
	g.sendForeign(97)
	g.deliver(3)
	g.must(g.MQ.Admin().SetConsumerOffset(t.Context(), "broker-a", "bystander", g.Topic, 0, 100))

	for restart := range int64(10) {
		g.awaitCompared(g.restartBroker)

		g.awaitOffsets(100, "bystander")
		g.assertSeeks("bystander", 20+restart)
		g.sendForeign(1)
	}

	g.assertLosses()
	if got := g.Value(`SELECT count(*) FROM txsvc.audit`); got != 0 {
		t.Errorf("got %d audit records, want none", got)
	}
}

// TestNothingLostForTwoConsumers: the two consumers of each group return at
// different times. They use rocketmq-client-go, which pauses after a reset. One
// further group has a single consumer, and loses its first resets to other pulls.
func TestNothingLostForTwoConsumers(t *testing.T) {
	t.Parallel()
	const queues = 4
	g := newGroupLoss(t, true)
	g.service.Stop()
	share := remoting.QueueData{
		Broker: "broker-a", Read: queues, Write: queues, Perm: remoting.PermRead | remoting.PermWrite,
	}
	g.must(topictest.Change(t.Context(), g.MQ, g.Topic, share))
	g.service = g.Start().Ready()

	// The early groups return during the hold. The delays of the others count from
	// its end, when new messages have taken the lost offsets.
	early := []string{"close", "apart"}
	late := []string{"late", "robbed"}
	returns := map[string][]time.Duration{
		"close":  {6 * time.Second, 10 * time.Second},
		"apart":  {6 * time.Second, 20 * time.Second},
		"late":   {0, 4 * time.Second},
		"robbed": {0},
	}
	members := make(map[string][]*consumers.GoConsumer)
	binary := buildPushConsumer(t)
	g.start()
	for name, times := range returns {
		for range times {
			c, err := g.groups.StartGo(binary, consumers.Group{Name: name, Address: g.Nameservers[0], Topics: []string{g.Topic}})
			g.must(err)
			t.Cleanup(c.Kill)
			members[name] = append(members[name], c)
		}
	}

	resume := func(names []string) {
		for _, name := range names {
			for i, c := range members[name] {
				time.AfterFunc(returns[name][i], func() { _ = c.Resume() }) // it fails only after the test has ended
			}
		}
	}

	sendForeign := func(count int) {
		for i := range count {
			request := &remoting.SendRequest{Topic: g.Topic, QueueID: i % queues, Body: []byte("foreign")}
			_, err := g.MQ.Sender().Send(t.Context(), "broker-a", request)
			g.must(err)
		}
	}
	sendForeign(queues)
	g.deliver(12)

	end := g.logEnd()
	sendForeign(60)
	g.deliver(24)
	g.assertConsumed(slices.Concat(early, late)...)

	for _, group := range members {
		for _, c := range group {
			g.must(c.Pause())
		}
	}
	g.stack.Broker(0).Kill()
	for range 68 {
		g.post("outbox")
	}

	g.awaitCompared(func() {
		g.cut(end)
		resume(early)
	})
	g.AwaitAllSent()

	const robberies = 3
	stolen := g.stealResets("robbed", queues, robberies)
	resume(late)

	g.assertConsumed(early...)
	g.assertConsumedWithin(150*time.Second, late...)
	g.assertLosses("repaired 24")
	if got, want := stolen(), queues*robberies; got != want {
		t.Errorf("got %d stolen resets, want %d", got, want)
	}

	for name := range returns {
		got := g.repeats(name)
		t.Logf("group %s got %d repeats", name, got)

		if ceiling := 5 * 24; got > ceiling && slices.Contains(early, name) {
			t.Errorf("group %s got %d repeats, want at most %d", name, got, ceiling)
		}
	}
}

// stealResets takes the group's next resets in each queue, as do the pulls that a
// rebalance leaves behind. The result stops it, and returns the number of resets.
func (g *groupLoss) stealResets(name string, queues, perQueue int) (stop func() int) {
	ctx, cancel := context.WithCancel(g.T.Context())
	var thieves sync.WaitGroup
	var stolen atomic.Int64

	for queue := range queues {
		thieves.Go(func() {
			for left := perQueue; left > 0 && pause.For(ctx, 100*time.Millisecond); {
				// Only a reset answers a pull of the first message without that message.
				got, err := g.MQ.Reader().Pull(ctx, "broker-a", name, g.Topic, queue, 0, 1, 0)
				if err == nil && len(got.Messages) == 0 {
					left--
					stolen.Add(1)
				}
			}
		})
	}
	g.T.Cleanup(thieves.Wait)

	return func() int {
		cancel()
		thieves.Wait()
		return int(stolen.Load())
	}
}

// repeats counts the deliveries of messages that the group had got before.
func (g *groupLoss) repeats(name string) int {
	messages := g.groups.Messages(name)

	seen := make(map[string]bool)
	for _, m := range messages {
		seen[m.ID] = true
	}

	return len(messages) - len(seen)
}

// TestWholeTopicGoesOn: while a topic with a loss waits for its consumers, another
// topic flows through each replica, also after a further restart.
func TestWholeTopicGoesOn(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, true)
	whole := g.Topic + "-whole"
	g.must(g.MQ.Admin().CreateTopic(t.Context(), whole, 1))

	g.service.Stop()
	g.Config = g.WriteConfig(fmt.Sprintf(`
kinds:
  half: {topic: %[1]s, local: {sql: SELECT 1}}
  ordered: {topic: %[1]s, ordered: true, local: {sql: SELECT 1}}
  outbox: {topic: %[1]s, delivery: outbox, local: {sql: SELECT 1}}
  whole: {topic: %[2]s, ordered: true, local: {sql: SELECT 1}}
`, g.Topic, whole))
	replicas := g.Replicas(2)
	g.service = replicas[0]

	g.deliver(3)
	end := g.logEnd()
	g.deliver(3)
	g.must(g.MQ.Admin().SetConsumerOffset(t.Context(), "broker-a", "stopped", g.Topic, 0, 6))
	g.awaitSaved("stopped")
	g.stack.Broker(0).Kill()
	held := g.post("outbox")

	for round, restart := range []func(){func() { g.cut(end) }, g.restartBroker} {
		restart()

		for i, s := range replicas {
			await.True(t, time.Minute, "only the topic with the loss waits", func() bool {
				_, text := s.Page("/readyz")
				return strings.Contains(text, "reconnected: "+g.Topic+`"`) &&
					g.Value(`SELECT count(*) FROM txsvc.losses WHERE cuts <> '[]'`) == round+1
			})

			id := fmt.Sprintf("whole-%d-%d", round, i)
			s.MustPost("/v1/transactions", e2e.CountedRequest("whole", id, "key"), http.StatusCreated)
			s.AwaitDelivery(id)
		}

		if got, err := g.service.Get(held.ID); err != nil || got.Delivery != "pending" {
			t.Fatalf("got %s (%v), want the message of the topic with the loss pending", got.Raw, err)
		}
	}
}

func buildPushConsumer(t *testing.T) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "push")

	out, err := await.Command(t, "go", "build", "-o", binary, "../../../"+consumers.GoProgram).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	return binary
}

// TestRepairForAnotherService: the only running service has another file than the one
// whose messages are lost.
func TestRepairForAnotherService(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, true)
	owner := g.Start("TXSVC_CONFIG=" + g.WriteConfig(fmt.Sprintf(`
topics: {%[1]s: {rewind_consumers: false}}
kinds:
  result: {topic: %[1]s, delivery: outbox, body: result, local: {sql: SELECT 7 AS n}}
  kept: {topic: %[1]s, delivery: outbox, keep_body: true, local: {sql: SELECT 1}}
`, g.Topic))).Ready()

	t.Log("a later start of the other service does not lift the ban on rewinds")
	g.service.Stop()
	g.Config = g.WriteConfig(strings.Replace(fmt.Sprintf(groupLossKinds, g.Topic, true), "rewind_consumers: true", "", 1))
	g.service = g.Start().Ready()

	g.start("ahead")
	g.deliver(3)
	end := g.logEnd()
	for _, kind := range []string{"result", "kept"} {
		owner.MustPost("/v1/transactions", e2e.CountedRequest(kind, kind, "key"), http.StatusCreated)
		owner.AwaitDelivery(kind)
	}
	g.sendForeign(2)
	g.stop("ahead")
	before := g.Visible()

	owner.Stop()
	g.lose(end)

	g.assertLoss(shownLoss{
		State: "waiting", Cause: "groups_ahead", Missing: 2, Groups: []shownGroup{{Group: "ahead", Offset: 7, Cut: 3}},
	})
	g.awaitOffsets(7, "ahead")
	g.assertSame(map[string][]remoting.Message{"result": before["result"], "kept": before["kept"]})
	if got := g.Value(`SELECT count(*) FROM txsvc.transactions WHERE id = 'kept' AND drops_body`); got != 0 {
		t.Error("got a row that will lose its body, despite keep_body")
	}
}
