//go:build full || long

package promises

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// TestRoutedLikeJavaOnOrderTopic: java_hash chooses the same queue as a
// producer in Java. That also holds if the topic's order configuration (a list
// of queues on the name server, set by updateOrderConf) names fewer queues than
// there are or a queue that cannot be used, and for topics with queues that
// nobody reads.
func TestRoutedLikeJavaOnOrderTopic(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	stack := stacktest.Shared(t)

	admin := func(args ...string) {
		t.Helper()
		await.Success(t, time.Minute, func() error { // mqadmin gives up after 5 s, and reports that only in its output
			if out, err := stack.MQAdmin(t.Context(), args...); err != nil || !strings.Contains(out, "success") {
				return fmt.Errorf("mqadmin %v: %v\n%s", args, err, out)
			}
			return nil
		})
	}

	// This setting does not affect topics without an order configuration.
	admin("updateNamesrvConfig", "-k", "orderMessageEnable", "-v", "true")

	share := remoting.QueueData{Broker: "broker-a", Read: 8, Write: 8, Perm: remoting.PermRead | remoting.PermWrite}
	if err := topictest.Change(t.Context(), e.MQ, e.Topic, share); err != nil {
		t.Fatal(err)
	}

	setOrder := func(conf string) {
		t.Helper()
		admin("updateOrderConf", "-m", "put", "-t", e.Topic, "-v", conf)
	}
	setOrder("broker-a:4")

	e.Config = e.WriteConfig(fmt.Sprintf(`
topics:
  %[1]s: {selector: {type: java_hash}}
kinds:
  half: {topic: %[1]s, local: {sql: SELECT @id AS id}}
  lined: {topic: %[1]s, ordered: true, local: {sql: SELECT @id AS id}}
`, e.Topic))
	s := e.Start().Ready()

	keys := keys(40)
	for key, want := range sendInJava(e, t, stack, keys) {
		if got := e2e.MustSendMessage(e, s, key, `"body": 1`, http.StatusCreated).Queue; got != want {
			t.Errorf("%s: a message goes to %v, of a producer in Java to %v", key, got, want)
		}
		for _, kind := range []string{"half", "lined"} {
			a := s.MustPost("/v1/transactions", fmt.Sprintf(`{"kind": %q, "shard_key": %q, "payload": {}}`, kind, key),
				http.StatusCreated)
			if a.Queue != want {
				t.Errorf("%s: kind %s goes to %v, of a producer in Java to %v", key, kind, a.Queue, want)
			}
		}
	}

	// A new order configuration moves keys. Messages without an order move at
	// once, as in Java; ordered ones move after an operator has accepted the
	// change.
	setOrder("broker-a:6;broker-z:2")
	awaitNoticed(t, time.Now(), "order configuration", func() error {
		response, err := http.Get(s.URL + "/readyz")
		if err != nil {
			return err
		}
		a, err := servicetest.ReadAnswer(response)
		const want = "producers in Java choose among broker-a:0-5, broker-z:0-1, " +
			"of which broker-z:0-1 cannot be used now"
		if err == nil && !strings.Contains(a.Raw, want) {
			err = fmt.Errorf("/readyz: %s", a.Raw)
		}
		return err
	})
	e2e.AssertDegraded(s, t, "the selector of ordered messages of topic "+e.Topic+" differs from the accepted selector")

	refused := 0
	for _, key := range keys {
		a, err := s.Post("/v1/transactions", fmt.Sprintf(`{"kind": "half", "shard_key": %q, "payload": {}}`, key))
		switch {
		case err == nil && a.HTTPStatus == http.StatusCreated && a.Queue.ID < 6:
		case err == nil && a.HTTPStatus == http.StatusServiceUnavailable &&
			strings.Contains(a.Detail, "which producers in Java choose for this key, cannot be used now"):
			refused++
		default:
			t.Errorf("%s: got %d %s (%v)", key, a.HTTPStatus, a.Raw, err)
		}
	}
	if refused == 0 || refused == len(keys) {
		t.Errorf("%d of %d keys are refused, want those of broker-z", refused, len(keys))
	}

	// Without an order configuration, java_hash chooses among all writable
	// queues. Messages for queues that nobody reads are refused.
	admin("updateOrderConf", "-m", "delete", "-t", e.Topic)
	share.Read = 7
	if err := topictest.Change(t.Context(), e.MQ, e.Topic, share); err != nil {
		t.Fatal(err)
	}

	awaitNoticed(t, time.Now(), "fewer queues to read", func() error {
		// "7".hashCode() is 55, which selects queue 7 of 8.
		a, err := s.Post("/v1/messages", fmt.Sprintf(`{"topic": %q, "shard_key": "7", "body": 1}`, e.Topic))
		if err == nil && (a.HTTPStatus != http.StatusServiceUnavailable ||
			!strings.Contains(a.Detail, "queue broker-a:7 of topic "+e.Topic+", which producers in Java choose")) {
			err = fmt.Errorf("got %d %s", a.HTTPStatus, a.Raw)
		}
		return err
	})
}

// sendInJava sends one message for each key with RocketMQ's Java client, and
// returns their queues.
func sendInJava(e *servicetest.Env, t *testing.T, stack *stacktest.Stack, keys []string) map[string]servicetest.Queue {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	args := append([]string{
		"-XX:TieredStopAtLevel=1", "-cp", stack.Classpath, "testdata/OrderProducer.java",
		strings.Join(stack.Nameservers, ";"), e.Topic,
	}, keys...)
	cmd := exec.CommandContext(ctx, "java", args...)
	cmd.Env = append(cmd.Environ(), "HOME="+t.TempDir()) // the client writes its log there

	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("the producer in Java: %v\n%s", err, servicetest.Tail(string(out), 3000))
	}

	sent := make(map[string]servicetest.Queue)
	for line := range strings.Lines(string(out)) {
		var key string
		var q servicetest.Queue
		if n, _ := fmt.Sscanf(line, "sent %s %s %d", &key, &q.Broker, &q.ID); n == 3 {
			sent[key] = q
		}
	}
	if len(sent) != len(keys) {
		t.Fatalf("the producer in Java sent %d of %d messages:\n%s",
			len(sent), len(keys), servicetest.Tail(string(out), 3000))
	}
	return sent
}
