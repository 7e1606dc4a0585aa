//go:build full || long

package commands

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// startGroup runs a consumer that gives up the message with the id, without a retry.
func startGroup(e *servicetest.Env, group, failingID string) {
	e.T.Helper()

	c, err := consumer.NewPushConsumer(
		consumer.WithGroupName(group),
		consumer.WithInstance(group),
		consumer.WithNameServer(e.Nameservers),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithMaxReconsumeTimes(0))
	if err != nil {
		e.T.Fatal(err)
	}

	handle := func(_ context.Context, batch ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		if batch[0].GetProperty("TX_ID") == failingID {
			return consumer.ConsumeRetryLater, nil
		}
		return consumer.ConsumeSuccess, nil
	}
	if err := c.Subscribe(e.Topic, consumer.MessageSelector{}, handle); err != nil {
		e.T.Fatal(err)
	}

	if err := c.Start(); err != nil {
		e.T.Fatal(err)
	}
	e.T.Cleanup(func() { _ = c.Shutdown() })
}

// TestDeadLetters: an operator sees which group has given which message up. A service
// with other topics does not show that group.
func TestDeadLetters(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	o := onCall{Env: e, s: e.Start().Ready()}
	stranger := servicetest.NewEnv(t)

	for _, id := range []string{"good", "poison"} {
		o.s.MustPost("/v1/orders", servicetest.Order(id, "k"), http.StatusCreated)
	}
	billing, mail := "billing-"+e.Group, "mail-"+e.Group
	startGroup(e, billing, "poison")
	startGroup(e, mail, "none")

	o.awaitCommand("tx get poison", fmt.Sprintf(
		`%[1]s has given the message up: it is a dead letter in %%DLQ%%%[1]s,.*\nconsumers +%[2]s has passed the message \(.*\)\n`,
		billing, mail))
	o.awaitCommand("tx get good", billing+` has passed the message \(.*\)\n`)

	awaitDeadLetters(o.s, fmt.Sprintf(`^\{"groups":\[\{"group":"%s","topics":\["%s"\],"count":1,"newest_at":"2[^}]*"open":1,[^}]*\}\],"complete":true`,
		billing, e.Topic))
	awaitDeadLetters(stranger.Start().Ready(), `^\{"groups":\[\],"complete":true`)

	o.wantCommand("dead-letters replay --reason fixed --group "+mail, `^replayed 0 of 0 `)
	for _, args := range []string{"list", "replay --reason fixed", "replay --reason look --dry-run"} {
		out, err := servicetest.Command(t, []string{"TXSVC_URL=" + o.s.URL},
			strings.Fields("dead-letters "+args+" --group biling")...)
		if err == nil || !strings.Contains(out, "no broker knows a group biling") {
			t.Errorf("%s: got %q (%v), want a failure that names the misspelled group", args, out, err)
		}
	}

	_, err := e.DB.Exec(t.Context(), `UPDATE txsvc.dead_letters SET replayed_at = '2030-01-31 12:00Z'`)
	if err != nil {
		t.Fatal(err)
	}
	o.awaitCommand("tx get poison", billing+` had given the message up, and its dead letter was replayed at 2030-01-31T12:00`)
}

// TestUnreadReplayShows: a stopped gRPC group gets a replay, and returns with another
// client, which reads another retry topic. The group's lag has the unread copy.
func TestUnreadReplayShows(t *testing.T) {
	t.Parallel()
	g := newStoppedGroup(t)
	o := onCall{Env: g.Env, s: g.Start().Ready()}
	retries := remoting.RetryPrefix + g.name + "_" + g.Topic

	g.giveUp(retries, "popped")
	o.awaitCommand("dead-letters replay --reason fixed --group "+g.name, `^replayed 1 of 1 `)
	startGroup(g.Env, g.name, "none")
	awaitSurvey(o.s, `"consumers":1,"lag":1,.*"topic":"`+retries+`"`)

	// The runbook's last step ends the stall.
	if err := g.MQ.Admin().DeleteTopic(t.Context(), retries); err != nil {
		t.Fatal(err)
	}
	awaitSurvey(o.s, `"consumers":1,"lag":0,.*"complete":true`)
}

// awaitDeadLetters waits for the answer, because the service waits only 2 s for brokers.
func awaitDeadLetters(s *servicetest.Service, want string) {
	s.T.Helper()
	await.Success(s.T, servicetest.ReadyTimeout, func() error {
		if _, got := s.Page("/v1/dead-letters"); !regexp.MustCompile(want).MatchString(got) {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}
