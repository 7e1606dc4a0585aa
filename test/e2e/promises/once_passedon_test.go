//go:build full || long

package promises

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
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

	if got := len(e2e.AwaitMessages(&next, 1)[id]); got != 1 {
		t.Errorf("got %d messages with the original's id in the next topic, want 1", got)
	}
	s.AwaitLog(txn.PassedOnAdvice, 1)
	s.AwaitMetric(`txsvc_checkbacks_total{answer="passed_on"`, 1)
	e2e.SettleAfterCheckbacks(e, "order-1")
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
	for _, half := range e2e.HalvesSince(e, 0) {
		sends[half.BornAt] = true
	}
	if got := len(e2e.AwaitMessages(e, len(sends))[id]); got < 2 {
		t.Errorf("got %d messages with the original's id, want the original and a copy", got)
	}
}

// TestAtomicWhenUndecidedHalfIsSentAgain: a program pulls the half message of a
// transaction that never committed from one of the broker's own topics, and
// sends it again with the properties that its client has added.
func TestAtomicWhenUndecidedHalfIsSentAgain(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	before := e2e.CountHalves(e)
	e2e.LeaveOrphan(e, "order-1")

	if err := e.AwaitDispatch(t.Context(), "broker-a"); err != nil {
		t.Fatal(err)
	}
	orphan := e2e.HalvesSince(e, before)[0]

	passOn(e, e.Topic, orphan, orphan.UniqKey())

	s := e.Start().Ready()
	s.AwaitLog(txn.PassedOnAdvice, 1)
	e2e.AwaitCheckbacksEnded(e)

	if got := len(e.Visible()); got != 0 {
		t.Errorf("got %d visible messages, want none", got)
	}
}

// TestPassedOnWithANewID: copies with a new UNIQ_KEY appear if they come from a
// committed message, also with another body. The half message of a request that
// was refused stays invisible, although a later request with its id commits.
func TestPassedOnWithANewID(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	next := *e
	next.Topic += "-next"
	if err := e.MQ.Admin().CreateTopic(t.Context(), next.Topic, servicetest.Queues); err != nil {
		t.Fatal(err)
	}

	before := e2e.CountHalves(e)
	e2e.LeaveOrphan(e, "order-2")
	if err := e.AwaitDispatch(t.Context(), "broker-a"); err != nil {
		t.Fatal(err)
	}
	refused := e2e.HalvesSince(e, before)[0]

	s := e.Start().Ready()
	postHalfMessage(t, e, s)
	s.MustPost("/v1/orders", servicetest.Order("order-2", "another customer"), http.StatusCreated)

	changed := e.AwaitOneMessage("order-1")
	changed.Body = []byte("invoice")
	changedID, unchangedID := remoting.UniqKey(), remoting.UniqKey()
	passOn(e, next.Topic, refused, remoting.UniqKey())
	passOn(e, next.Topic, changed, changedID)
	passOn(e, next.Topic, e.AwaitOneMessage("order-2"), unchangedID)

	s.AwaitLog("because no row proves its commit", 1)
	if got := e2e.AwaitMessages(&next, 2); len(got[changedID]) != 1 || len(got[unchangedID]) != 1 {
		t.Errorf("got the messages %v, want %s and %s", slices.Collect(maps.Keys(got)), changedID, unchangedID)
	}
}

// passOn sends a message to a topic like a program that has pulled it: as a half
// message, and with the properties that its client has added.
func passOn(e *servicetest.Env, topic string, m remoting.Message, uniqKey string) {
	e.T.Helper()
	ctx := e.T.Context()

	// This client joins the producer group, but takes no check-backs.
	program, err := remoting.New(remoting.Config{
		Nameservers: e.Nameservers, Group: e.Group,
		DialTimeout: patient.Timeout, ReplyTimeout: patient.Timeout,
	})
	if err != nil {
		e.T.Fatal(err)
	}
	if err := program.Start(ctx); err != nil {
		e.T.Fatal(err)
	}
	if _, err := program.RefreshRoute(ctx, topic); err != nil {
		e.T.Fatal(err)
	}

	properties := slices.DeleteFunc(slices.Clone(m.Properties), func(p remoting.Property) bool {
		return slices.Contains([]string{"UNIQ_KEY", "TRAN_MSG", "PGROUP"}, p.Name) // the client sets these
	})
	properties = append(properties,
		remoting.Property{Name: "MIN_OFFSET", Value: "0"},
		remoting.Property{Name: "MAX_OFFSET", Value: "1"},
		remoting.Property{Name: "CONSUME_START_TIME", Value: "1"})

	_, err = program.Sender().Send(ctx, "broker-a", &remoting.SendRequest{
		Topic: topic, UniqKey: uniqKey, Half: true, Body: m.Body, Properties: properties,
	})
	if err := errors.Join(err, program.Close(ctx)); err != nil {
		e.T.Fatal(err)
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
