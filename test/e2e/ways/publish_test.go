package ways

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestPublish: a service without kinds sends the messages that are published in
// SQL, and those of POST /v1/messages.
func TestPublish(t *testing.T) {
	t.Parallel()
	e := e2e.WithPublishing(servicetest.NewEnv(t), false)
	s := e.Start().Ready()
	e.AwaitTopic()

	id := e.Publish(`'customer-7', '{"a":  1}', tag => 't', keys => '{k1}', properties => '{"p": "q"}'`)
	m := e.AwaitOneMessage(id)
	for name, want := range map[string]string{
		"TX_ID":        id,
		"TX_KIND":      "txsvc.publish",
		"SHARDING_KEY": "customer-7",
		"TAGS":         "t",
		"KEYS":         id + " k1",
		"p":            "q",
		"UNIQ_KEY":     id,
	} {
		if got := m.Properties.Get(name); got != want {
			t.Errorf("property %s: got %q, want %q", name, got, want)
		}
	}
	if string(m.Body) != `{"a":  1}` {
		t.Errorf("got the body %s", m.Body)
	}

	// The id is also a key, so the broker's index has two entries for one copy.
	await.Success(t, servicetest.RecoverLimit, func() error {
		found, err := e.MQ.Reader().QueryByUniqKey(t.Context(), "broker-a", e.Topic, id, time.Time{}, time.Time{})
		if err != nil || len(found) != 1 {
			return fmt.Errorf("got %d copies by the index (%v), want 1", len(found), err)
		}
		return nil
	})

	a := s.AwaitDelivery(id)
	if a.State != "committed" || a.Queue.ID != int(m.QueueID) || a.MessageID != id {
		t.Errorf("got %s, for a message in queue %d", a.Raw, m.QueueID)
	}

	s.MustPost("/v1/messages", `{"topic": "`+e.Topic+`", "shard_key": "k", "body": {}}`, http.StatusCreated)
}

// TestFurtherMessages: transactions of a kind can have several messages. Each
// becomes visible exactly once, even if the client repeats the request. GET
// answers "delivered" after all are delivered.
func TestFurtherMessages(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`kinds:
  split:
    topic: %[1]s
    ordered: false
    local: {sql: "select 42 as total"}
    messages:
      - {topic: %[1]s, each: /payload/items, shard_key: /item/from, body: /item, tag: item}
  summed:
    topic: %[1]s
    ordered: false
    local: {sql: "select 42 as total"}
    messages: [{topic: %[1]s, shard_key: /result/total, body: /result, tag: sum}]
  mixed:
    topic: %[1]s
    ordered: false
    local: {sql: "select 42 as total"}
    messages: [{topic: %[1]s, shard_key: /payload/customer, body: /result}]
topics: {%[1]s: {ordered: true}}
`, e.Topic))
	s := e.Start().Ready()
	e.AwaitTopic()

	mixed := s.MustPost("/v1/transactions", `{"kind": "mixed", "shard_key": "k", "payload": {}}`, 400)
	if !strings.Contains(mixed.Raw, "/payload/customer") {
		t.Errorf("a payload without the shard key of a message: got %s, want the field named", mixed.Raw)
	}

	for kind, want := range map[string][]string{
		"split":  {`{"from": "north"}`, `{"from": "south"}`},
		"summed": {`{"total":42}`},
	} {
		body := fmt.Sprintf(`{"kind": %[1]q, "id": "%[1]s-1", "shard_key": "k", `+
			`"payload": {"items": [{"from": "north"}, {"from": "south"}]}}`, kind)
		s.MustPost("/v1/transactions", body, 201)
		if again := s.MustPost("/v1/transactions", body, 201); !again.Replayed || len(again.Messages) != len(want)+1 {
			t.Errorf("%s: repeated: got %s", kind, again.Raw)
		}

		a := s.AwaitDelivery(kind + "-1")
		if len(a.Messages) != len(want)+1 || a.Messages[0].ID != a.ID {
			t.Fatalf("%s: got %s, want %d messages", kind, a.Raw, len(want)+1)
		}
		for i, text := range want {
			m := e.AwaitOneMessage(a.Messages[i+1].ID)
			if string(m.Body) != text || m.Properties.Get("TX_PARENT") != a.ID ||
				int(m.QueueID) != a.Messages[i+1].Queue.ID {
				t.Errorf("%s: got the message %s of %s in queue %d, want %s as in %s",
					kind, m.Body, m.Properties.Get("TX_PARENT"), m.QueueID, text, a.Raw)
			}
		}
	}

	wrong := s.MustPost("/v1/transactions",
		`{"kind": "split", "id": "wrong", "shard_key": "k", "payload": {"items": [{}]}}`, 400)
	if !strings.Contains(wrong.Raw, "/payload/items/0/from") {
		t.Errorf("an item without a key: got %s", wrong.Raw)
	}
}

// TestNothingLostWhenKilledInBacklog: the service dies after it has archived
// one half of a batch, while it archives the other.
func TestNothingLostWhenKilledInBacklog(t *testing.T) { killInBacklog(t, "relay-archived", 3500) }

// killInBacklog checks that each message becomes visible once and in the order
// of its key, although the service dies at the point. The first 1,000 messages
// are sent in a shared round, before the topic gets its own.
func killInBacklog(t *testing.T, point string, backlog int) {
	t.Helper()
	e := e2e.WithPublishing(e2e.WithCountedKinds(servicetest.NewEnv(t)), true)
	s := e.Start("TXSVC_FAILPOINT=" + point).Ready()
	e.AwaitTopic()

	// A cold broker may not store a whole batch in time. The service then
	// rightly misses the point, and gets another backlog.
	published := 0
	for alive := true; alive && published < 5*backlog; published += backlog {
		e.Exec(fmt.Sprintf(`%s; INSERT INTO numbers SELECT txsvc.publish('%s', 'key-' || n %% 50, 'x'), n
			FROM generate_series(%d, %d) AS n`,
			servicetest.CreateNumbers, e.Topic, published+1, published+backlog))
		select {
		case <-s.Done:
			alive = false
		case <-time.After(patient.Timeout):
		}
	}
	s.AwaitDeath()

	t.Parallel() // only now, because other tests would slow the batch down
	e.Start().Ready()
	if got := e.CheckInOrder(3 * time.Minute); got != published {
		t.Errorf("got %d messages, want %d", got, published)
	}
}
