//go:build full || long

package commands

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestReplayWithAccessControl: the rights of docs/operations.md are enough for the ways
// to gRPC consumers, on two brokers. Without a right, the commands fail and name it.
func TestReplayWithAccessControl(t *testing.T) {
	t.Parallel()
	const replayable, readOnly = "Group:popping,Group:popping_orders,Group:ordered", "Group:watched"
	const deadLetters = "Topic:%DLQ%popping,Topic:%DLQ%ordered,Topic:%DLQ%watched"

	rights := append(stacktest.SmallestRights("orders"), []stacktest.Right{
		{Action: "Update", Resource: "Topic:orders"},
		{Action: "Sub,Get,Update", Resource: replayable},
		{Action: "Get", Resource: readOnly + ",Group:hidden"},
		{Action: "Sub,Get", Resource: deadLetters},
	}...)
	stack := stacktest.Guarded(t, devstack.Options{BrokersOnly: true, Brokers: 2},
		map[string][]stacktest.Right{"service": rights})
	stacktest.Administer(t, stack, "updateSubGroup", "-g", "ordered", "-o", "true")

	e := &servicetest.Env{
		T: t, DatabaseURL: stacktest.NewMigrated(t), Nameservers: stack.Nameservers(),
		Group: "shop", Topic: "orders", Transport: "native", Timing: patient.Timing(),
	}
	e.Connect(remoting.Config{AccessKey: stacktest.Administrator, SecretKey: stacktest.Secret})
	e.Config = e.WriteConfig("topics: {orders: {}}")

	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	send := func(broker, topic, id string, properties ...remoting.Property) {
		_, err := e.MQ.Sender().Send(t.Context(), broker,
			&remoting.SendRequest{Topic: topic, UniqKey: id, Body: []byte(id), Properties: properties})
		must(err)
	}

	// At each broker, all groups have read three messages, and have given up the second.
	brokers := []string{"broker-a", "broker-b"}
	failedIn := map[string]string{
		"popping": "%RETRY%popping_orders", "ordered": "orders", "watched": "orders", "hidden": "orders",
	}
	must(e.MQ.Admin().CreateTopic(t.Context(), "orders", 1))
	for group := range failedIn {
		must(e.MQ.Admin().CreateTopic(t.Context(), remoting.DeadLetterPrefix+group, 1))
	}
	for _, broker := range brokers {
		for n := range 3 {
			send(broker, "orders", fmt.Sprint(broker, n))
		}
		for group, topic := range failedIn {
			must(e.MQ.Admin().SetConsumerOffset(t.Context(), broker, group, "orders", 0, 3))
			send(broker, remoting.DeadLetterPrefix+group, broker+"1",
				remoting.Property{Name: remoting.PropRetryTopic, Value: topic})
		}
	}

	s := e.Start("TXSVC_ROCKETMQ_ACCESS_KEY=service", "TXSVC_ROCKETMQ_SECRET_KEY="+stacktest.Secret).Ready()
	o := onCall{Env: e, s: s}

	for args, want := range map[string]string{
		"list --group hidden":               `^txsvc: txsvc cannot see all dead letters: the service's user lacks the right`,
		"replay --reason r --group hidden":  `^txsvc: txsvc cannot see all dead letters: the service's user lacks the right`,
		"replay --reason r --group watched": `2 dead letters stay open: the service's user lacks the right Sub on group watched`,
	} {
		out, err := servicetest.Command(t, []string{"TXSVC_URL=" + s.URL}, strings.Fields("dead-letters "+args)...)
		if err == nil || !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%s: got %q (%v), want a failure with %s", args, out, err, want)
		}
	}
	o.wantCommand("dead-letters list --group watched", `open .* broker-a1 (?s:.*) open .* broker-b1 `)

	wantOffsets := func(want int64) {
		t.Helper()
		for _, broker := range brokers {
			if got, err := e.MQ.Reader().ConsumerOffset(t.Context(), broker, "ordered", "orders", 0); got != want {
				t.Errorf("%s: got the offset %d (%v), want %d", broker, got, err, want)
			}
		}
	}
	o.wantCommand("dead-letters replay --reason r --group ordered --dry-run", `2 of 2 .*\n.*would read 2 later messages`)
	wantOffsets(3)
	o.wantCommand("dead-letters replay --reason r --group ordered", `replayed 2 of 2 `)
	wantOffsets(1)

	o.wantCommand("dead-letters replay --reason r --group popping", `replayed 2 of 2 `)
	for _, broker := range brokers {
		await.True(t, servicetest.ReadyTimeout, "the retry topic has the message", func() bool {
			end, _ := e.MQ.Reader().MaxOffset(t.Context(), broker, failedIn["popping"], 0)
			return end == 1
		})
	}
}
