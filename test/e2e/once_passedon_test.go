//go:build full || long

package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestPassedOnByAConsumer: a committed half message keeps its topic and id on
// RocketMQ's retry, and appears in the topic to which a consumer sends it.
func TestPassedOnByAConsumer(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	s := e.Start().Ready()
	id := postHalfMessage(t, e, s).MessageID

	next := *e
	next.Topic += "-next"
	group := e.Group + "-relay"
	for topic, queues := range map[string]int{next.Topic: servicetest.Queues, "%RETRY%" + group: 1} {
		if err := e.MQ.Admin().CreateTopic(t.Context(), topic, queues); err != nil {
			t.Fatal(err)
		}
	}

	out, err := await.Command(t, "java", "-XX:TieredStopAtLevel=1", "-Duser.home="+t.TempDir(),
		"-cp", stacktest.Shared(t).Classpath, "testdata/PassOn.java",
		strings.Join(e.Nameservers, ";"), group, e.Topic, next.Topic).CombinedOutput()
	if want := "got " + e.Topic + " " + id + "\n"; err != nil || strings.Count(string(out), want) != 2 {
		t.Fatalf("got %v and %s, want %q twice", err, out, want)
	}

	if got := len(awaitMessages(&next, 1)[id]); got != 1 {
		t.Errorf("got %d messages with the original's id in the next topic, want 1", got)
	}
	s.AwaitLog(txn.PassedOnAdvice, 1)
	s.AwaitMetric(`txsvc_checkbacks_total{answer="passed_on"`, 1)
	settleAfterCheckbacks(e, "order-1")
}

// TestPassedOnByAnOperator: mqadmin sends a committed half message to its own
// topic again, without a consumer's marks.
func TestPassedOnByAnOperator(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	s := e.Start().Ready()
	id := postHalfMessage(t, e, s).MessageID

	m := e.AwaitOneMessage("order-1")
	offsetID := fmt.Sprintf("%X%08X%016X", m.StoreHost.Addr().AsSlice(), m.StoreHost.Port(), m.CommitLogOffset)

	// On a busy machine, mqadmin can give up before or after it has sent.
	await.Success(t, time.Minute, func() error {
		out, err := devstack.MQAdmin(t.Context(), stacktest.Shared(t).Classpath, e.Nameservers,
			"queryMsgById", "-t", e.Topic, "-i", offsetID, "-s", "true")
		if !strings.Contains(out, "SEND_OK") {
			return fmt.Errorf("mqadmin: %w: %s", err, out)
		}
		return nil
	})

	// The broker confirms a half message before its queue shows it.
	if err := e.AwaitDispatch(t.Context(), "broker-a"); err != nil {
		t.Fatal(err)
	}

	sends := make(map[int64]bool)
	for _, half := range halvesSince(e, 0) {
		sends[half.BornAt] = true
	}
	if got := len(awaitMessages(e, len(sends))[id]); got < 2 {
		t.Errorf("got %d messages with the original's id, want the original and a copy", got)
	}
}

// TestAtomicWhenUndecidedHalfIsSentAgain: a program pulls the half message of a
// transaction that never committed from one of the broker's own topics, and
// sends it again with the properties that its client has added.
func TestAtomicWhenUndecidedHalfIsSentAgain(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	before := countHalves(e)
	leaveOrphan(e, "order-1")

	if err := e.AwaitDispatch(t.Context(), "broker-a"); err != nil {
		t.Fatal(err)
	}
	orphan := halvesSince(e, before)[0]

	// This client joins the producer group, but takes no check-backs.
	program, err := remoting.New(remoting.Config{
		Nameservers: e.Nameservers, Group: e.Group,
		DialTimeout: patient.Timeout, ReplyTimeout: patient.Timeout,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := program.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := program.RefreshRoute(t.Context(), e.Topic); err != nil {
		t.Fatal(err)
	}

	_, err = program.Sender().Send(t.Context(), "broker-a", &remoting.SendRequest{
		Topic:   e.Topic,
		UniqKey: orphan.UniqKey(),
		Half:    true,
		Body:    orphan.Body,
		Properties: remoting.Properties{
			{Name: "TX_ID", Value: "order-1"},
			{Name: "TX_KIND", Value: orphan.Properties.Get("TX_KIND")},
			{Name: "MIN_OFFSET", Value: "0"},
			{Name: "MAX_OFFSET", Value: "1"},
			{Name: "CONSUME_START_TIME", Value: "1"},
		},
	})
	if err := errors.Join(err, program.Close(t.Context())); err != nil {
		t.Fatal(err)
	}

	s := e.Start().Ready()
	s.AwaitLog(txn.PassedOnAdvice, 1)
	awaitCheckbacksEnded(e)

	if got := len(e.Visible()); got != 0 {
		t.Errorf("got %d visible messages, want none", got)
	}
}

// postHalfMessage commits the transaction order-1, and makes sure that its
// message came from a half message.
func postHalfMessage(t *testing.T, e *servicetest.Env, s *servicetest.Service) servicetest.Answer {
	t.Helper()

	a := s.MustPost("/v1/orders", servicetest.Order("order-1", "k"), http.StatusCreated)
	if m := e.AwaitOneMessage("order-1"); m.Properties.Get("TRAN_MSG") != "true" {
		t.Fatal("the message has no TRAN_MSG")
	}
	return a
}
