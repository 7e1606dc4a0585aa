package ways

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// TestOrderedTopicWithoutKinds: the commands and the API follow its accepted list.
func TestOrderedTopicWithoutKinds(t *testing.T) {
	t.Parallel()
	e := e2e.WithPublishing(servicetest.NewEnv(t), true)
	s := e.Start().Ready()
	e.Publish(`'g', 'x', id => 'before'`)
	s.AwaitDelivery("before")
	s.Stop()

	e.Config = e.WriteConfig("kinds: {}\ntopics: {" + e.Topic + ": {ordered: true, selector: {type: java_hash}}}")
	assertPrints := func(want string, args ...string) {
		t.Helper()
		env := []string{"TXSVC_DATABASE_URL=" + e.DatabaseURL, "TXSVC_NAMESERVERS=" + e.Nameservers[0], "TXSVC_CONFIG=" + e.Config}
		if out, err := servicetest.Command(t, env, args...); err != nil || !strings.Contains(out, want) {
			t.Errorf("%s: got %s (%v), want %q", args, out, err, want)
		}
	}
	assertPrints("java_hash  true", "check-config")

	s = e.Start()
	s.AwaitDegraded("topic:"+e.Topic, "route accept")
	e.Publish(`'g', 'x', id => 'after'`)
	assertPrints("accepted as version 2", "route", "accept", e.Topic, "--pause", "10s")

	// The hash code of "g" is 103.
	if got := s.AwaitDelivery("after").Queue.ID; got != 3 {
		t.Errorf("got queue %d, want 3", got)
	}

	s.Stop()
	share := remoting.QueueData{Broker: "broker-a", Read: 8, Write: 8, Perm: remoting.PermRead | remoting.PermWrite}
	if err := topictest.Change(t.Context(), e.MQ, e.Topic, share); err != nil {
		t.Fatal(err)
	}
	assertPrints("% of keys, of messages without a kind", "route", "accept", e.Topic, "--dry-run")
	assertPrints("broker-a:3", "route", e.Topic, "--key", "g")

	a := e.Start().Ready().MustPost("/v1/routes/preview", `{"topic": "`+e.Topic+`", "shard_key": "g"}`, http.StatusOK)
	if a.Queue.ID != 3 {
		t.Errorf("got the preview %s, want queue 3", a.Raw)
	}
}

func TestNumericKeys(t *testing.T) {
	t.Parallel()
	// The queue of each key, or -1 if the key is refused.
	for keyType, queues := range map[string]map[string]int{
		"long": {"0": 0, "-2": 1, "4294967298": 3, "-9223372036854775808": 0, "9223372036854775808": -1, "1e3": -1, "+1": -1},
		"int":  {"7": 3, "-2": 2, "-2147483648": 0, "2147483648": -1, "07": -1, "-0": -1, "７": -1, "7 7": -1},
	} {
		e := servicetest.NewEnv(t)
		e.Config = e.WriteConfig(fmt.Sprintf(`topics: {%[1]s: {selector: {type: java_hash, key_type: %[2]s}}}
kinds:
  own: {topic: %[1]s, local: {sql: SELECT 1}}
  further: {topic: %[1]s, local: {sql: SELECT 1}, messages: [{topic: %[1]s, shard_key: /payload/key}]}`, e.Topic, keyType))
		s := e.Start().Ready()

		for key, want := range queues {
			var id string
			err := e.DB.QueryRow(t.Context(), `SELECT txsvc.publish($1, $2, 'x')`, e.Topic, key).Scan(&id)
			request := e2e.CountedRequest("own", fmt.Sprintf("%x", key), key)

			if want >= 0 {
				posted := s.MustPost("/v1/transactions", request, http.StatusCreated).Queue.ID
				if published := s.AwaitDelivery(id).Queue.ID; published != want || posted != want {
					t.Errorf("%s %s: got the queues %d and %d, want %d", keyType, key, published, posted, want)
				}
				continue
			}

			further := fmt.Sprintf(`{"kind": "further", "shard_key": "1", "payload": {"key": %q}}`, key)
			for _, refusal := range []string{
				fmt.Sprint(err),
				s.MustPost("/v1/transactions", request, http.StatusBadRequest).Raw,
				s.MustPost("/v1/transactions", further, http.StatusUnprocessableEntity).Raw,
			} {
				if !strings.Contains(refusal, "key_type") {
					t.Errorf("%s %q: got %s, want a refusal that names key_type", keyType, key, refusal)
				}
			}
		}
	}
}

// TestFindByKey: messages are found wherever they are stored, and only those who may
// read payloads see their keys and properties.
func TestFindByKey(t *testing.T) {
	t.Parallel()
	e := e2e.WithPublishing(servicetest.NewEnv(t), false)
	file := filepath.Join(t.TempDir(), "keys.yaml")
	reader := servicetest.NewKey(t, file, "reader", "--scope", "read")
	support := servicetest.NewKey(t, file, "support", "--scope", "read,read:payload")
	s := e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()

	const labels = `keys => '{a,order-1}', properties => '{"shop": "secret"}'`
	e.Publish(`'k', 'x', keys => '{order-10}'`)
	e.Publish(`'k', 'x', ` + labels)
	e.AwaitAllSent()
	e.Exec(`SELECT txsvc.declare_topic('unserved');
		SELECT txsvc.publish('unserved', 'k', 'x', id => id, ` + labels + `) FROM unnest('{NULL,chosen}'::text[]) AS id;
		SELECT txsvc.publish('unserved', 'k', 'x'), txsvc.schedule('unserved', 'k', 'x', interval '1 day', ` + labels + `)`)

	tx := func(key string, args ...string) string {
		t.Helper()
		out, err := servicetest.Command(t, []string{"TXSVC_URL=" + s.URL, "TXSVC_API_KEY=" + key}, append([]string{"tx", "--json"}, args...)...)
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return out
	}

	ids := regexp.MustCompile(`(?m)^{"id":"(\w+)"`).FindAllStringSubmatch(tx(reader, "list", "--key", "order-1"), -1)
	if len(ids) != 4 {
		t.Errorf("got the messages %q, want 4", ids)
	}

	const want = `"payload_base64":"eA==","keys":["a","order-1"],"properties":{"shop":"secret"}`
	for _, id := range ids {
		if got := tx(support, "get", id[1]); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
		if got := tx(reader, "get", id[1]); strings.Contains(got, "secret") || strings.Contains(got, "order-1") {
			t.Errorf("got %s, want neither keys nor properties", got)
		}
	}
}
