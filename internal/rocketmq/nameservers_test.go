//go:build full || long

package rocketmq

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestNameserversKnowDifferentBrokers: one name server lists both brokers, the
// other one only the second. Clients use all brokers that either of them knows,
// even if a client starts while one name server is away.
func TestNameserversKnowDifferentBrokers(t *testing.T) {
	t.Parallel()

	stack := stacktest.Private(t, devstack.Options{})
	other, addr, err := rig.OtherNamesrv(stack)
	if err != nil {
		t.Fatal(err)
	}

	start := func(p *devstack.Process) {
		t.Helper()
		started := make(chan error, 1)
		go func() { started <- p.Start(t.Context()) }()

		await.True(t, time.Minute, "the start of a server", func() bool { return len(started) > 0 })
		if err := <-started; err != nil {
			t.Fatal(err)
		}
	}
	start(other)

	whole := stack.Nameservers()[0]
	ports, err := devstack.FreePorts(1, -2, 0, 1)
	if err != nil {
		t.Fatal(err)
	}
	second := devstack.BrokerName(1)
	start(stack.Add(stack.BrokerSpec(second, second, ports[0], map[string]string{"namesrvAddr": whole + ";" + addr})))

	nameservers := []string{addr, whole}
	for _, transport := range transports {
		t.Run(string(transport), func(t *testing.T) {
			f := newFixture(t, nameservers, transport, nil)
			awaitQueues(t, f.client, f.topic, 2*topicQueues)

			for i := range 2 {
				m := f.message(i)
				m.Queue.Broker = devstack.BrokerName(i)
				f.end(f.sendHalf(m), txn.DecisionCommit)
			}

			check := f.client.Check(t.Context(), nil)[0]
			want := addr + " does not list broker-a"
			if check.Err != nil || !check.Degrades || !strings.Contains(check.Detail, want) {
				t.Errorf("got %+v, want it degraded, with %q", check, want)
			}
		})
	}

	t.Run("start while one is away", func(t *testing.T) {
		f := newFixture(t, nameservers, transportNative, nil)

		stack.Namesrv().Kill()
		late := f.newClient(nameservers, nil)
		awaitQueues(t, late, f.topic, topicQueues)
		check := late.Check(t.Context(), nil)[0]
		if check.Err != nil || !check.Degrades || !strings.Contains(check.Detail, whole+" does not answer") {
			t.Errorf("got %+v, want it degraded because of %s", check, whole)
		}

		start(stack.Namesrv())
		awaitQueues(t, late, f.topic, 2*topicQueues)
		awaitQueues(t, f.client, f.topic, 2*topicQueues)
	})
}

// awaitQueues waits until the client knows this number of queues.
func awaitQueues(t *testing.T, c *Client, topic string, want int) {
	t.Helper()
	await.Success(t, time.Minute, func() error {
		queues, err := c.Queues(t.Context(), topic)
		if len(queues) != want {
			return errors.Join(err, fmt.Errorf("got %v, want %d queues", queues, want))
		}
		return nil
	})
}
