//go:build full || long

package topictest

import (
	"context"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestMain(m *testing.M) { stacktest.With(m).Run() }

// The broker has the wanted queues already, and only the name server is wrong.
func TestChangeCorrectsTheNameserver(t *testing.T) {
	stack := stacktest.Private(t, devstack.Options{})
	mq, err := remoting.New(remoting.Config{
		Nameservers:  stack.Nameservers(),
		Group:        "admin",
		DialTimeout:  patient.Timeout,
		ReplyTimeout: patient.Timeout, // a broker that has just started answers slowly on a busy machine
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = mq.Close(context.Background()) })

	if err := mq.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := mq.Admin().CreateTopic(t.Context(), "orders", 4); err != nil {
		t.Fatal(err)
	}

	out, err := devstack.MQAdmin(t.Context(), stack.Classpath(), stack.Nameservers(), "wipeWritePerm", "-b", "broker-a")
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	share := remoting.QueueData{Broker: "broker-a", Read: 4, Write: 4, Perm: remoting.PermRead | remoting.PermWrite}
	if err := Change(t.Context(), mq, "orders", share); err != nil {
		t.Error(err)
	}
}
