//go:build full || long

package commands

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"testing"
	"time"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/rlog"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestSurveyOfQuietGroups: a group whose filter skips every message is not behind, a
// broadcasting group has no lag, and a stopped group stalls.
func TestSurveyOfQuietGroups(t *testing.T) {
	rlog.SetLogLevel("error") // before the parallel tests, which read it
	t.Parallel()
	e := servicetest.NewEnv(t)

	for name, model := range map[string]consumer.MessageModel{"broadcasting": consumer.BroadCasting, "filtering": consumer.Clustering} {
		name += "-" + e.Group
		c, err := consumer.NewPushConsumer(consumer.WithGroupName(name), consumer.WithInstance(name),
			consumer.WithNameServer(e.Nameservers), consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
			consumer.WithConsumerModel(model))
		if err != nil {
			t.Fatal(err)
		}

		handle := func(context.Context, ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
			return consumer.ConsumeSuccess, nil
		}
		if err := c.Subscribe(e.Topic, consumer.MessageSelector{Type: consumer.TAG, Expression: "unused"}, handle); err != nil {
			t.Fatal(err)
		}
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Shutdown() })
	}

	if err := e.MQ.Admin().SetConsumerOffset(t.Context(), devstack.BrokerName(0), "stopped-"+e.Group, e.Topic, 0, 0); err != nil {
		t.Fatal(err)
	}

	s := e.Start().Ready()
	for _, id := range []string{"o-1", "o-2"} {
		s.MustPost("/v1/orders", servicetest.Order(id, "k"), http.StatusCreated)
	}

	awaitSurvey(s, `"broadcasting-[^}]*"state":"broadcasting",[^}]*"consumers":1,"lag":null,.*`+
		`"filtering-[^}]*"state":"ok",[^}]*"consumers":1,"lag":0,.*`+
		`"stopped-[^}]*"consumers":0,"lag":2,[^}]*"stall":\{"seconds".*"complete":true`)
}

// awaitSurvey waits until the answer of GET /v1/consumer-groups matches the pattern.
func awaitSurvey(s *servicetest.Service, want string) {
	s.T.Helper()
	await.Success(s.T, 2*time.Minute, func() error {
		if _, got := s.Page("/v1/consumer-groups"); !regexp.MustCompile(want).MatchString(got) {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}
