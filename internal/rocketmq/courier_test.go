package rocketmq

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// The gRPC group "billing" in the topic "orders" has the same retry topic as a Java
// group "billing_orders".
func TestReplayReachesNoGroupWithTheSameRetryTopic(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	f := newFixture(t, stacktest.Shared(t).Nameservers, transportNative, nil)
	q := deadletters.Queue{Group: "billing-" + remoting.UniqKey(), Broker: devstack.BrokerName(0)}
	other := q.Group + "_orders"
	retries := remoting.RetryPrefix + other

	for _, topic := range []string{remoting.DeadLetterPrefix + q.Group, retries} {
		if err := f.reader.Admin().CreateTopic(ctx, topic, 1); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := f.reader.Sender().Send(ctx, q.Broker, &remoting.SendRequest{
		Topic: remoting.DeadLetterPrefix + q.Group, UniqKey: remoting.UniqKey(), Body: []byte("{}"),
		Properties: remoting.Properties{{Name: remoting.PropRetryTopic, Value: retries}},
	}); err != nil {
		t.Fatal(err)
	}

	var letters []deadletters.Letter
	await.True(t, time.Minute, "the broker shows the dead letter", func() bool {
		letters, _, _ = f.client.ReadDeadLetters(ctx, q, 0)
		return len(letters) == 1
	})

	hand := func(dryRun bool) error {
		return f.client.NewCourier(q, deadletters.CourierOptions{DryRun: dryRun}).Hand(ctx, &letters[0])
	}
	if err := hand(false); err != nil {
		t.Fatalf("without the other group: %v", err)
	}

	if err := f.reader.Admin().SetConsumerOffset(ctx, q.Broker, other, retries, 0, 1); err != nil {
		t.Fatal(err)
	}
	for _, dryRun := range []bool{true, false} {
		if err := hand(dryRun); !errors.Is(err, deadletters.ErrLetter) || !strings.Contains(fmt.Sprint(err), other) {
			t.Errorf("dry run %t: got %v, want a refusal that names %s", dryRun, err, other)
		}
	}
}
