//go:build full || long

package promises

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// TestHoldAloneProtectsGroups: on a topic that only the service writes, each lost
// message takes its old offset again, so no group has to be moved.
func TestHoldAloneProtectsGroups(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, false)
	g.start("running", "broadcasting", "middle", "ahead")
	g.deliver(3)

	end := g.logEnd()
	g.deliver(5)
	g.stop("middle")
	g.deliver(7)
	g.stop("ahead")
	g.assertConsumed("running", "broadcasting")
	before := g.Visible()

	await.Success(t, servicetest.ReadyTimeout, func() error { // the service waits only 2 s for the broker
		if _, text := g.service.Page("/v1/transactions/m-1/consumers"); !strings.Contains(text, "is broadcasting") {
			return fmt.Errorf("got %s, want no claim about the broadcasting group", text)
		}
		return nil
	})

	g.lose(end)

	after := g.Visible()
	for id, copies := range before {
		if got, want := after[id][0].QueueOffset, copies[0].QueueOffset; got != want {
			t.Errorf("%s is at offset %d, want %d", id, got, want)
		}
	}
	g.assertLoss(shownLoss{State: "repaired", Missing: 12})

	g.start("middle", "ahead")
	g.assertConsumed("running", "broadcasting", "middle", "ahead")
	if got := g.Value(`SELECT count(*) FROM txsvc.audit`); got != 0 {
		t.Errorf("got %d rewinds, want none", got)
	}
}

// TestLossOfForeignMessages: no row shows the loss, and only the offsets do.
func TestLossOfForeignMessages(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, true)
	g.start("running", "ahead")
	g.deliver(3)

	end := g.logEnd()
	g.sendForeign(7)
	g.stop("ahead")
	g.lose(end)

	loss := shownLoss{State: "repaired", Rewound: []shownGroup{{Group: "ahead", Offset: 10, Cut: 3}}}
	g.assertLoss(loss)

	t.Log("an orderly restart holds messages, and leaves the stopped group alone")
	g.awaitCompared(func() {
		// The lock keeps the service from storing the new run.
		tx, err := g.DB.Begin(t.Context())
		g.must(err)
		defer func() { g.must(tx.Rollback(t.Context())) }()
		_, err = tx.Exec(t.Context(), `SELECT FROM txsvc.brokers FOR UPDATE`)
		g.must(err)

		g.restartBroker()
		if a := g.postWhenPossible("held"); a.Delivery != "pending" {
			t.Errorf("got %s, want a pending message", a.Raw)
		}
	})

	g.AwaitAllSent()
	g.assertLoss(loss)
	if got := g.Value(`SELECT count(*) FROM txsvc.audit WHERE target = 'ahead'`); got != 1 {
		t.Errorf("got %d rewinds, want 1", got)
	}

	g.start("ahead")
	g.assertConsumed("running", "ahead")
}

func (g *groupLoss) restartBroker() {
	g.T.Helper()
	g.must(g.stack.Broker(0).Stop(g.T.Context()))
	g.startBroker()
}

// postWhenPossible repeats a request with a half message until it commits.
func (g *groupLoss) postWhenPossible(id string) (a servicetest.Answer) {
	g.T.Helper()
	await.True(g.T, time.Minute, id+" commits", func() bool {
		a, _ = g.service.Post("/v1/transactions", e2e.CountedRequest("half", id, "key")) // the status shows an error
		return a.HTTPStatus == http.StatusCreated
	})

	return a
}

// TestOperatorMovesGroups: the service names the groups that it cannot move, and
// its command brings their messages.
func TestOperatorMovesGroups(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, false)
	g.start("ahead", "behind", "broadcasting")
	g.deliver(3)
	g.stop("behind")
	g.sendForeign(1)

	end := g.logEnd()
	g.deliver(3)
	g.sendForeign(5)
	g.stop("ahead")
	g.lose(end)

	want := shownLoss{State: "waiting", Cause: "groups_ahead", Missing: 3, Groups: []shownGroup{
		{Group: "ahead", Offset: 12, Cut: 4},
		{Group: "broadcasting", Offset: 4, Cut: 4},
	}}
	command := g.assertLoss(want).Groups[0].Command
	g.service.AwaitDegraded("repair:broker-a", "can skip messages")
	got := g.service.AwaitMetric(`txsvc_consumer_groups_ahead{broker="broker-a",command="`+command+`"`, 1)
	if got != 1 {
		t.Errorf("got %v in the metric with the command, want 1", got)
	}

	args := strings.Fields(strings.TrimPrefix(command, "sh mqadmin "))
	if out, err := g.stack.MQAdmin(t.Context(), args...); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	g.start("ahead")
	g.assertConsumed("ahead")

	if out, err := g.reconcile("--since", "0s", "--repair", "--reason", "moved"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	want.State = "handled"
	want.Cause = ""
	g.assertLoss(want)
	await.True(t, time.Minute, "the alert ends", func() bool {
		return g.service.Metric("txsvc_consumer_groups_ahead") == 0
	})
}

func (g *groupLoss) reconcile(args ...string) (string, error) {
	return servicetest.Command(g.T, []string{"TXSVC_URL=" + g.service.URL}, append([]string{"reconcile"}, args...)...)
}

// TestPurgedTopicStaysEmpty: an operator deletes and creates a topic. The service
// resends only what the log loses afterwards.
func TestPurgedTopicStaysEmpty(t *testing.T) {
	t.Parallel()
	// A broker without timers cannot delete a topic.
	e, stack := servicetest.NewPrivateEnv(t,
		devstack.Options{BrokerConfig: map[string]string{"timerWheelEnable": "true"}})
	g := newGroupLossOn(e, stack, true)
	g.deliver(9)
	g.must(g.MQ.Admin().DeleteTopic(t.Context(), g.Topic))
	g.must(g.MQ.Admin().CreateTopic(t.Context(), g.Topic, 1))

	t.Log("the service was stopped for 35 s")
	g.service.Stop()
	g.Exec(`UPDATE txsvc.brokers SET seen_at = now() - interval '35 s'`)
	g.service = g.Start().Ready()
	await.True(t, time.Minute, "the comparison", func() bool {
		return g.Value(`SELECT count(*) FROM txsvc.brokers WHERE NOT comparing AND isfinite(noticed_at)`) == 1
	})

	t.Log("the broker restarts")
	g.awaitCompared(g.restartBroker)
	g.service.AwaitDelivery(g.postWhenPossible("kept").ID)

	if got := slices.Collect(maps.Keys(g.Visible())); !slices.Equal(got, []string{"kept"}) {
		t.Errorf("got the messages %q, want only the new one", got)
	}
	g.assertLosses()
}

// TestUnreadableQueueIsRetried: the topic is closed for reading when the broker
// returns. The loss is shown as open, and repaired when the topic is readable.
func TestUnreadableQueueIsRetried(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, true)
	permit := func(perm int) {
		await.Success(t, time.Minute, func() error {
			return topictest.Change(t.Context(), g.MQ, g.Topic, remoting.QueueData{
				Broker: "broker-a",
				Read:   1,
				Write:  1,
				Perm:   perm,
			})
		})
	}
	g.deliver(3)

	end := g.logEnd()
	g.deliver(6)
	permit(remoting.PermWrite)
	g.awaitCompared(func() { g.cut(end) })

	g.assertLoss(shownLoss{State: "repairing", Cause: "unchecked"})
	g.service.AwaitNotReady("the service retries: queue broker-a:0 of topic " + g.Topic)

	g.service.Stop()
	permit(remoting.PermRead | remoting.PermWrite)
	g.service = g.Start().Ready()

	g.assertLoss(shownLoss{State: "repaired", Missing: 6})
	if got := len(g.Visible()); got != 9 {
		t.Errorf("got %d messages, want 9", got)
	}
}

// TestFailingRepairEndsItsHold: new messages go on although the repair keeps
// failing, and the lost ones follow when it works again.
func TestFailingRepairEndsItsHold(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, true)
	g.deliver(3)

	end := g.logEnd()
	g.deliver(3)
	g.Exec(`ALTER TABLE txsvc.transactions ADD CONSTRAINT no_repair CHECK (resent_at IS NULL)`)
	g.lose(end)
	g.assertLoss(shownLoss{State: "repairing", Cause: "unchecked"})

	g.Exec(`ALTER TABLE txsvc.transactions DROP CONSTRAINT no_repair`)
	g.assertLoss(shownLoss{State: "repaired", Missing: 3})
	if got := len(g.Visible()); got != 18 {
		t.Errorf("got %d messages, want 18", got)
	}
}

// TestReconcileAfterDatabaseLoss: the database lacks its last transactions, as
// after the promotion of an asynchronous standby, and a client retries one.
func TestReconcileAfterDatabaseLoss(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, true)
	g.deliver(6)
	g.Publish(`'key', 'body', id => 'published'`)
	g.AwaitAllSent()

	g.sendForeign(1)
	g.service.MustPost("/v1/messages", fmt.Sprintf(`{"topic": %q, "shard_key": "k", "body": {}}`, g.Topic),
		http.StatusCreated)
	_, err := g.MQ.Sender().Send(t.Context(), "broker-a", &remoting.SendRequest{
		Topic: g.Topic, Body: []byte("{}"),
		Properties: remoting.Properties{
			{Name: "TX_ID", Value: "theirs"},
			{Name: remoting.PropGroup, Value: "another-installation"},
		},
	})
	g.must(err)

	g.Exec(`DELETE FROM txsvc.transactions WHERE id NOT IN ('m-1', 'm-2')`)
	g.service.AwaitDelivery(g.postWhenPossible("m-3").ID)
	g.must(g.AwaitDispatch(t.Context(), "broker-a"))

	operator := &reconcileFixture{Env: g.Env}
	byAPI := []string{"TXSVC_URL=" + g.service.URL}
	asServe := []string{
		"TXSVC_URL=", "TXSVC_DATABASE_URL=" + g.DatabaseURL, "TXSVC_NAMESERVERS=" + g.Nameservers[0],
		"TXSVC_CONFIG=" + g.Config, "TXSVC_ROCKETMQ_GROUP=" + g.Group,
	}
	want := map[string][]string{"doubled": {"m-3"}, "without_row": {"m-4", "m-5", "m-6", "published"}}
	operator.reconcile(byAPI, "--since 1h", 1, want)
	operator.reconcile(asServe, "--since 1h --topic "+g.Topic, 1, want)
	operator.reconcile(byAPI, "--since 2h --until 1h", 0, nil)

	if out, err := g.reconcile("--since", "1h", "--topic", "mistyped"); err == nil ||
		!strings.Contains(out, `no topic has the name "mistyped"`) {
		t.Errorf("a mistyped topic: got %s (%v), want an error that names it", out, err)
	}

	t.Log("the retention deletes the other rows")
	g.service.Stop()
	g.Exec(`UPDATE txsvc.transactions SET decided_at = now() - interval '8 days', delivered_at = now();
		UPDATE txsvc.retention SET next_at = now()`)
	g.service = g.Start().Ready()
	await.True(t, time.Minute, "the sweep", func() bool {
		return g.Value(`SELECT count(*) FROM txsvc.transactions`) == 0
	})
	operator.reconcile(asServe, "--since 1h", 0, nil)
}

// TestReadyReplicaHoldsNothing: a new replica takes no traffic until it has
// looked at a broker, so its first message does not wait.
func TestReadyReplicaHoldsNothing(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Exec(`ALTER TABLE txsvc.brokers ADD CONSTRAINT not_yet CHECK (false)`)

	s := e.Start()
	s.AwaitNotReady("starting")

	e.Exec(`ALTER TABLE txsvc.brokers DROP CONSTRAINT not_yet`)
	s.Ready()

	answer := s.MustPost("/v1/orders", servicetest.Order("first", "key"), http.StatusCreated)
	if answer.Delivery != "delivered" {
		t.Errorf("got the delivery %q, want delivered", answer.Delivery)
	}
}
