package commands

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// TestTailWarnsInPlainWords: tail cannot read any queue of its topic for a while.
func TestTailWarnsInPlainWords(t *testing.T) {
	t.Parallel()
	e := e2e.WithPublishing(servicetest.NewEnv(t), false)
	e.Start().Ready()
	e.AwaitTopic()
	e.Publish(`'k', 'first'`)

	path, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	var stdout, stderr servicetest.LogBuffer
	tail := exec.CommandContext(t.Context(), path, "tail", e.Topic, "--from-start", "--nameservers", e.Nameservers[0])
	tail.Stdout = &stdout
	tail.Stderr = &stderr
	if err := tail.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tail.Wait() })

	awaitOutput := func(output *servicetest.LogBuffer, text string) {
		t.Helper()
		await.True(t, time.Minute, "tail prints "+text, func() bool { return strings.Contains(output.String(), text) })
	}
	permit := func(permission int) {
		t.Helper()
		share := remoting.QueueData{Broker: "broker-a", Read: servicetest.Queues, Write: servicetest.Queues, Perm: permission}
		if err := topictest.Change(t.Context(), e.MQ, e.Topic, share); err != nil {
			t.Fatal(err)
		}
	}

	awaitOutput(&stdout, "first")
	permit(remoting.PermWrite)
	awaitOutput(&stderr, "failed to read a queue")
	permit(remoting.PermRead | remoting.PermWrite)
	e.Publish(`'k', 'second'`)
	awaitOutput(&stdout, "second")

	const want = "txsvc: warning: failed to read a queue; retrying (queue broker-a"
	if got := stderr.String(); !strings.HasPrefix(got, want) || strings.Count(got, want) >= servicetest.Queues {
		t.Errorf("got the warnings\n%s\nwant %q, and not once for each queue", got, want)
	}
}
