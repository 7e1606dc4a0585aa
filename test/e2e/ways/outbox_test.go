package ways

import (
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestOutbox: the answer says committed and pending. The message follows, and
// looks like one that had a half message.
func TestOutbox(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	s := e.Start().Ready()

	fields := `"tag": "t", "keys": ["k1"], "properties": {"p": "q"}, "shard_key": "k", "payload": {"a":  1}`
	a := s.MustPost("/v1/transactions", `{"kind": "unordered", "id": "outbox-1", `+fields+`}`, http.StatusCreated)
	if a.State != "committed" || a.Delivery != "pending" || string(a.Result) != `{"n":1}` {
		t.Errorf("got %s, want committed, pending, with its result", a.Raw)
	}

	delivered := s.AwaitDelivery("outbox-1")
	again := s.MustPost("/v1/transactions", `{"kind": "unordered", "id": "outbox-1", `+fields+`}`, http.StatusCreated)
	if !again.Replayed || again.Delivery != "delivered" {
		t.Errorf("the request again: got %s", again.Raw)
	}

	s.MustPost("/v1/transactions", `{"kind": "half", "id": "half-1", `+fields+`}`, http.StatusCreated)
	got := e.AwaitOneMessage("outbox-1")
	want := e.AwaitOneMessage("half-1")
	if got.UniqKey() != delivered.MessageID || int(got.QueueID) != delivered.Queue.ID ||
		string(got.Body) != `{"a":  1}` {
		t.Errorf("got message %s in queue %d with %s; the answer said %s",
			got.UniqKey(), got.QueueID, got.Body, delivered.Raw)
	}
	if diff := cmp.Diff(visibleProperties(want), visibleProperties(got)); diff != "" {
		t.Errorf("properties that consumers see (-with a half message +without):\n%s", diff)
	}

	if body := string(bodyOf(e, s, "outbox", "result-1")); body != `{"n":3}` {
		t.Errorf("body: result: got %s", body)
	}
}

// bodyOf posts a request and returns the body of its message.
func bodyOf(e *servicetest.Env, s *servicetest.Service, kind, id string) []byte {
	e.T.Helper()
	s.MustPost("/v1/transactions", e2e.CountedRequest(kind, id, "k"), http.StatusCreated)
	return e.AwaitOneMessage(id).Body
}

// visibleProperties returns the parts of a message that have to be equal for
// two requests with different kinds and ids. Properties that only say where the
// broker stored the message before it was visible do not count.
func visibleProperties(m remoting.Message) map[string]string {
	properties := make(map[string]string)
	for _, p := range m.Properties {
		value := strings.ReplaceAll(p.Value, m.UniqKey(), "UNIQ_KEY")
		value = strings.NewReplacer("half-1", "ID", "outbox-1", "ID", "unordered", "KIND", "half",
			"KIND").Replace(value)
		properties[p.Name] = value
	}

	for _, own := range []string{
		"TRAN_MSG", "REAL_TOPIC", "REAL_QID", "WAIT", "TRANSACTION_PREPARED", "INNER_NUM",
		"CLUSTER",
	} {
		delete(properties, own)
	}
	return properties
}
