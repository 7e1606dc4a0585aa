//go:build long

package commands

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestReplayOnOldestRocketMQ is TestReplayWithEachClient without gRPC, which that
// version lacks.
func TestReplayOnOldestRocketMQ(t *testing.T) {
	t.Parallel()
	testReplay(t, devstack.Options{RocketMQVersion: "4.9.7"}, nil)
}

// TestReplayWithNewRetryTopics is TestReplayWithEachClient on a broker that names the
// retry topics of gRPC consumers GROUP+TOPIC.
func TestReplayWithNewRetryTopics(t *testing.T) {
	t.Parallel()
	testReplay(t, devstack.Options{Proxy: true}, map[string]string{"enableRetryTopicV2": "true"})
}

// TestReplayOfMany: the service needs less memory than the dead letters have bytes.
func TestReplayOfMany(t *testing.T) {
	t.Parallel()
	const letters, bodySize = 100_000, 2 << 10
	g := newStoppedGroup(t)

	var sends errgroup.Group
	sends.SetLimit(16)
	for n := range letters {
		sends.Go(func() error {
			return await.Poll(servicetest.ReadyTimeout, func() error { // the broker may be busy
				_, err := g.MQ.Sender().Send(t.Context(), "broker-a", &remoting.SendRequest{
					Topic:      remoting.DeadLetterPrefix + g.name,
					UniqKey:    fmt.Sprint("m", n),
					Body:       make([]byte, bodySize),
					Properties: remoting.Properties{{Name: remoting.PropRetryTopic, Value: g.Topic}},
				})
				return err
			})
		})
	}
	if err := sends.Wait(); err != nil {
		t.Fatal(err)
	}

	awaitEnd := func(topic string) {
		await.Success(t, servicetest.ReadyTimeout, func() error {
			if got, err := g.MQ.Reader().MaxOffset(t.Context(), "broker-a", topic, 0); got != letters {
				return fmt.Errorf("%s: got %d messages (%v), want %d", topic, got, err, letters)
			}
			return nil
		})
	}
	awaitEnd(remoting.DeadLetterPrefix + g.name)

	s := g.Start("GOGC=100").Ready()
	got, err := newClient(t, s).ReplayDeadLetters(t.Context(), g.request(), nil)
	if err != nil || got.Replayed != letters {
		t.Fatalf("got %+v (%v), want all %d replayed", got, err, letters)
	}
	awaitEnd(remoting.RetryPrefix + g.name)

	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.Cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	kib, _ := strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))
	t.Logf("the service has used %d MiB at most", kib>>10)
	if kib<<10 > letters*bodySize/2 {
		t.Errorf("got a peak of %d MiB, want less than half of the bodies", kib>>10)
	}
}
