//go:build full || long

package manual

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/rlog"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestPoisonMessage: one group gives a message up, and an orderly group hangs at it. A
// real Prometheus fires for both. After the fix, one command gives the message its one
// effect, and the alerts end. txsvc has only the rights of docs/production.md.
func TestPoisonMessage(t *testing.T) {
	rlog.SetLogLevel("error") // before the parallel tests, which read it
	t.Parallel()
	followPoisonMessage(t, devstack.RocketMQVersion)
}

func followPoisonMessage(t *testing.T, version string) {
	e := guardedEnv(t, version)
	as := func(user string) []string {
		return []string{"TXSVC_ROCKETMQ_ACCESS_KEY=" + user, "TXSVC_ROCKETMQ_SECRET_KEY=" + stacktest.Secret}
	}
	s := e.Start(as("service")...).Ready()
	p := prometheus{t, e2e.StartPrometheus(t, strings.TrimPrefix(s.URL, "http://"), impatientRules(t))}

	for _, id := range []string{"poison", "behind"} {
		s.MustPost("/v1/orders", servicetest.Order(id, "customer-7"), http.StatusCreated)
	}
	billing := startPickyGroup(e, "billing", consumer.ConsumeRetryLater, consumer.WithMaxReconsumeTimes(0))
	mail := startPickyGroup(e, "mail", consumer.SuspendCurrentQueueAMoment, consumer.WithConsumerOrder(true))

	p.await(firing("TxsvcConsumerStuck", "mail"), "1")
	p.await(`txsvc_consumer_lag_messages{group="mail"}`, "2")
	p.await(`txsvc_consumer_oldest_unread_seconds{group="mail"} > bool 10`, "1")
	p.await(`txsvc_consumer_lag_messages{group="billing"}`, "0")
	p.await(firing("TxsvcDeadLetters", "billing"), "1")
	p.await(`txsvc_consumer_dead_letters{group="mail"}`, "0")
	p.await(`txsvc_survey_complete`, "1")

	// A replica without the rights on groups says so, and shows no numbers.
	blind := e.Start(as("restricted")...).Ready()
	await.Success(t, servicetest.ReadyTimeout, func() error {
		_, groups := blind.Page("/v1/consumer-groups")
		_, metrics := blind.Page("/metrics")

		// Access control 1.0 guards only the dead letters.
		hidesOffsets := strings.Contains(groups, `"complete":false,"detail":"the service's user lacks the right`) &&
			!strings.Contains(metrics, "txsvc_consumer_lag_messages{")
		hidesDead := strings.Contains(metrics, `txsvc_consumer_visible{group="billing"} 0`) &&
			strings.Contains(metrics, "txsvc_survey_complete 0") &&
			!strings.Contains(metrics, `txsvc_consumer_dead_letters{group="billing"} 0`)
		if hidesOffsets != (version >= "5.3") || !hidesDead {
			return fmt.Errorf("got %s and %s, want a replica that cannot see", groups, consumerLines.FindAllString(metrics, -1))
		}
		return nil
	})
	blind.Stop()

	billing.isFixed.Store(true)
	mail.isFixed.Store(true)
	p.await(firing("TxsvcConsumerStuck", "mail"), "")

	out, err := servicetest.Command(t, []string{"TXSVC_URL=" + s.URL},
		"dead-letters", "replay", "--group", "billing", "--reason", "the cause is fixed")
	if err != nil || !strings.Contains(out, "1 of 1 dead letters for billing") {
		t.Fatalf("got %s (%v), want one replayed dead letter", out, err)
	}

	await.True(t, 2*time.Minute, "billing has got the message", func() bool { return billing.effects.Load() > 0 })
	p.await(firing("TxsvcDeadLetters", "billing"), "")
	p.await(`sum(txsvc_consumer_lag_messages) + sum(txsvc_consumer_dead_letters)`, "0")

	for name, g := range map[string]*pickyGroup{"billing": billing, "mail": mail} {
		if got := g.effects.Load(); got != 1 {
			t.Errorf("got %d effects in the group %s, want 1", got, name)
		}
	}
}

var consumerLines = regexp.MustCompile(`(?m)^txsvc_(consumer|survey)_.*$`)

// guardedEnv returns an environment with the topic orders, on a broker with access
// control. The user service has the page's rights for the groups billing and mail, and
// the user restricted has none on groups.
func guardedEnv(t *testing.T, version string) *servicetest.Env {
	t.Helper()
	stack := stacktest.Guarded(t, devstack.Options{RocketMQVersion: version}, map[string][]stacktest.Right{
		"service":    productionRights(t, "orders", "billing", "mail"),
		"restricted": stacktest.SmallestRights("orders"),
	})

	e := &servicetest.Env{
		T:           t,
		DatabaseURL: stacktest.NewMigrated(t),
		Nameservers: stack.Nameservers(),
		Group:       "shop",
		Topic:       "orders",
		Transport:   "native",
		Timing:      patient.Timing(),
	}
	e.Connect(remoting.Config{AccessKey: stacktest.Administrator, SecretKey: stacktest.Secret})
	e.Config = e.WriteConfig(`kinds: {order.create: {path: /v1/orders, topic: orders, local: {handler: orders}}}`)

	// The dead letters of another application, on which txsvc has no right, hide nothing.
	for _, topic := range []string{e.Topic, remoting.DeadLetterPrefix + "foreign"} {
		if err := e.MQ.Admin().CreateTopic(t.Context(), topic, servicetest.Queues); err != nil {
			t.Fatal(err)
		}
	}
	return e
}

// productionRights returns the rights that docs/production.md grants to txsvc.
func productionRights(t *testing.T, topic string, groups ...string) (rights []stacktest.Right) {
	t.Helper()
	commands := strings.Join(e2e.Fenced(t, productionPage, "sh"), "")
	grants := regexp.MustCompile(`(?m)^allow "\$SERVICE" "?([^" ]+)"? (\S+)`).FindAllStringSubmatch(commands, -1)

	for _, group := range groups {
		names := map[string]string{"TOPIC": topic, "BILLING": group}
		for _, grant := range grants {
			resources := os.Expand(grant[1], func(variable string) string { return names[variable] })
			for resource := range strings.SplitSeq(resources, ",") {
				for action := range strings.SplitSeq(grant[2], ",") {
					if right := (stacktest.Right{Action: action, Resource: resource}); !slices.Contains(rights, right) {
						rights = append(rights, right)
					}
				}
			}
		}
	}

	return rights
}

// impatientRules returns a file with the shipped alerts, in which a group is stuck after
// 20 s instead of three minutes. rules_test.yml tests the real times.
func impatientRules(t *testing.T) string {
	t.Helper()
	const shipped = "(txsvc_consumer_stalled_seconds) > 120'\n        for: 1m"

	rules, err := os.ReadFile("../../../deploy/prometheus/rules.yml")
	if err != nil || !strings.Contains(string(rules), shipped) {
		t.Fatalf("got no rule with %q (%v)", shipped, err)
	}

	file := filepath.Join(t.TempDir(), "rules.yml")
	text := strings.Replace(string(rules), shipped, "(txsvc_consumer_stalled_seconds) > 20'", 1)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func firing(alert, group string) string {
	return fmt.Sprintf(`ALERTS{alertname=%q, group=%q, alertstate="firing"}`, alert, group)
}

type prometheus struct {
	t   *testing.T
	url string
}

// await waits for the query's value; "" stands for no result.
func (p prometheus) await(query, want string) {
	p.t.Helper()
	await.Success(p.t, 2*time.Minute, func() error {
		if got, err := servicetest.QueryPrometheus(p.url, query); err != nil || got != want {
			return fmt.Errorf("%s: got %q (%v), want %q", query, got, err, want)
		}
		return nil
	})
}

// pickyGroup is a consumer that fails at the transaction "poison" until it is fixed. It
// has no inbox, so each copy of that message would have an effect.
type pickyGroup struct {
	isFixed atomic.Bool
	effects atomic.Int64 // of that message
}

func startPickyGroup(e *servicetest.Env, name string, failure consumer.ConsumeResult, option consumer.Option) *pickyGroup {
	e.T.Helper()

	c, err := consumer.NewPushConsumer(option,
		consumer.WithGroupName(name),
		consumer.WithSuspendCurrentQueueTimeMillis(time.Second), // by default, an orderly retry does not pause
		consumer.WithInstance(name+e.Nameservers[0]),
		consumer.WithNameServer(e.Nameservers),
		consumer.WithCredentials(primitive.Credentials{AccessKey: stacktest.Administrator, SecretKey: stacktest.Secret}),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
	if err != nil {
		e.T.Fatal(err)
	}

	g := &pickyGroup{}
	handle := func(_ context.Context, batch ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		if batch[0].GetProperty("TX_ID") != "poison" {
			return consumer.ConsumeSuccess, nil
		}
		if !g.isFixed.Load() {
			return failure, nil
		}

		g.effects.Add(1)
		return consumer.ConsumeSuccess, nil
	}
	if err := c.Subscribe(e.Topic, consumer.MessageSelector{}, handle); err != nil {
		e.T.Fatal(err)
	}

	if err := c.Start(); err != nil {
		e.T.Fatal(err)
	}
	e.T.Cleanup(func() { _ = c.Shutdown() })

	return g
}
