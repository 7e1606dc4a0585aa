//go:build full || long

package ways

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// consumed is a message as the consumer of a public client library sees it.
type consumed struct {
	Topic, Broker, Queue     string
	MessageID, TransactionID string
	Tag, Keys, Body          string
	ShardKey, TxID, Kind     string
	Region, Emoji            string // properties of the user
}

// subscription is a consumer with a new group.
type subscription struct {
	group   string
	ordered bool
	tag     string
}

// inbox stores the messages that consumers got, by group. A client library may
// deliver a message twice. The offset in its queue shows that, and the second
// delivery does not count.
type inbox struct {
	mu          sync.Mutex
	line        []byte // the beginning of an incomplete line
	otherOutput bytes.Buffer
	err         error
	got         map[string][]consumed
	seen        map[string]bool
}

func (b *inbox) of(group string) []consumed {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.got[group])
}

// TestConsumersAndToolsOfRocketMQ posts orders. Consumers of both public client
// libraries and mqadmin have to find them.
func TestConsumersAndToolsOfRocketMQ(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(
		"kinds: {order.create: {path: /v1/orders, topic: %s, tag: created, fixed_tag: false, local: {handler: orders}}}",
		e.Topic))
	s := e.Start().Ready()

	created := postTagged(e, s, "created")
	amended := postTagged(e, s, "amended") // these come last, so they are behind the others in every queue
	e.CheckOrders(servicetest.RecoverLimit)

	for name, program := range map[string]func(*testing.T) *exec.Cmd{"go": goConsumers, "java": javaConsumers} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			subscriptions := []subscription{
				{group: e.Group + "-" + name + "-concurrent", tag: "created"},
				{group: e.Group + "-" + name + "-ordered", tag: "created", ordered: true},
				{group: e.Group + "-" + name + "-other", tag: "amended"},
				{group: e.Group + "-" + name + "-all", tag: "*", ordered: true},
			}

			b := consume(e, t, program(t), subscriptions)
			compareConsumed(t, b, subscriptions[0], created)
			compareConsumed(t, b, subscriptions[1], created)
			compareConsumed(t, b, subscriptions[2], amended)
			compareConsumed(t, b, subscriptions[3], slices.Concat(created, amended))
		})
	}

	t.Run("mqadmin", func(t *testing.T) {
		t.Parallel()
		m := created[len(created)-1]
		keys := strings.Fields(m.Keys)
		assertQueried(e, t, m, "queryMsgByUniqueKey", "-i", m.MessageID, "-d", t.TempDir())
		assertQueried(e, t, m, "queryMsgByKey", "-k", m.TxID)
		assertQueried(e, t, m, "queryMsgByKey", "-k", keys[len(keys)-1])
	})
}

// postTagged posts orders for several shard keys in turn, and returns the
// messages that consumers have to see.
func postTagged(e *servicetest.Env, s *servicetest.Service, tag string) []consumed {
	e.T.Helper()
	const each = 6
	var want []consumed
	for i := range each {
		for _, shardKey := range []string{"customer-1", "Kunde Ü", "顧客 🚚", "customer-4", "customer-5"} {
			m := consumed{
				Topic:    e.Topic,
				Tag:      tag,
				ShardKey: shardKey,
				Kind:     "order.create",
				Region:   "Köln \"5\" \\ =",
				Emoji:    "🚚",
				Body: fmt.Sprintf("{\"currency\":\t\"EUR\", \"customer\": %q,\r\n"+
					" \"items\": [ {\"sku\": \"Tee \\u00fc %d 🚚\", \"quantity\": 1, \"amount_minor\": 450} ]  }",
					shardKey, i),
			}
			key := fmt.Sprintf("%s-%d-%s", tag, i, e.Topic)
			properties, err := json.Marshal(map[string]string{"Größe": m.Region, "emoji": m.Emoji})
			if err != nil {
				e.T.Fatal(err)
			}

			a := s.MustPost("/v1/orders", fmt.Sprintf(
				`{"shard_key": %q, "tag": %q, "keys": ["Schlüssel", %q], "properties": %s, "payload": %s}`,
				shardKey, tag, key, properties, m.Body), http.StatusCreated)

			m.TxID = a.ID
			m.MessageID = a.MessageID
			m.TransactionID = a.MessageID
			m.Broker = a.Queue.Broker
			m.Queue = strconv.Itoa(a.Queue.ID)
			m.Keys = a.ID + " Schlüssel " + key
			want = append(want, m)
		}
	}
	return want
}

// compareConsumed waits until the consumer has the expected number of messages,
// and compares all of them. For an ordered consumer, the messages of each shard
// key have to be in the order in which they were posted.
func compareConsumed(t *testing.T, b *inbox, s subscription, want []consumed) {
	t.Helper()
	var got []consumed
	await.Success(t, time.Minute, func() error {
		got = b.of(s.group)
		if len(got) < len(want) {
			return fmt.Errorf("consumer %s has got %d messages, want %d", s.group, len(got), len(want))
		}
		return nil
	})

	if diff := cmp.Diff(byShardKey(want, s.ordered), byShardKey(got, s.ordered)); diff != "" {
		t.Errorf("messages of consumer %s (-want +got):\n%s", s.group, diff)
	}
}

func byShardKey(messages []consumed, ordered bool) map[string][]consumed {
	all := make(map[string][]consumed)
	for _, m := range messages {
		all[m.ShardKey] = append(all[m.ShardKey], m)
	}

	if !ordered {
		for _, list := range all {
			slices.SortFunc(list, func(a, b consumed) int { return strings.Compare(a.TxID, b.TxID) })
		}
	}
	return all
}

// goConsumers builds the program with the consumers of rocketmq-client-go.
func goConsumers(t *testing.T) *exec.Cmd {
	t.Helper()
	path := filepath.Join(t.TempDir(), "consumers")
	if err := servicetest.Build(path, "github.com/txsvc/txsvc/test/e2e/ways/consumers"); err != nil {
		t.Fatal(err)
	}
	return exec.Command(path)
}

// javaConsumers returns a command for the same program in Java, which runs from
// its source. Its home is a directory of the test, because the client writes
// its log there.
func javaConsumers(t *testing.T) *exec.Cmd {
	t.Helper()
	return exec.Command("java", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Duser.home="+t.TempDir(),
		"-cp", stacktest.Shared(t).Classpath, "consumers/Consumers.java")
}

// consume runs a program with these consumers until the test ends.
func consume(e *servicetest.Env, t *testing.T, cmd *exec.Cmd, subscriptions []subscription) *inbox {
	t.Helper()
	cmd.Args = append(cmd.Args, strings.Join(e.Nameservers, ";"), e.Topic)
	for _, s := range subscriptions {
		mode := "concurrently"
		if s.ordered {
			mode = "orderly"
		}
		cmd.Args = append(cmd.Args, s.group, mode, s.tag)
	}
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C.UTF-8"}

	b := &inbox{got: make(map[string][]consumed), seen: make(map[string]bool)}
	cmd.Stdout = b
	cmd.Stderr = b
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatalf("running the consumers (Java 25 or later is needed): %v", err)
	}

	t.Cleanup(func() {
		_ = stdin.Close()
		if err := errors.Join(await.Exit(cmd), b.err); err != nil || t.Failed() {
			t.Errorf("%s: %v\n%s", cmd.Path, err, servicetest.Tail(b.otherOutput.String(), 4000))
		}
	})
	return b
}

// Write receives the output of the program: lines with messages, and other text.
func (b *inbox) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.line = append(b.line, p...)
	for {
		line, rest, complete := bytes.Cut(b.line, []byte("\n"))
		if !complete {
			return len(p), nil
		}
		b.line = rest

		if fields, ok := strings.CutPrefix(string(line), "message\t"); !ok {
			b.otherOutput.Write(append(line, '\n'))
		} else if err := b.add(strings.Split(fields, "\t")); err != nil {
			b.err = fmt.Errorf("line %q: %w", line, err)
		}
	}
}

// add decodes one line of the consumers' output, and stores its message.
func (b *inbox) add(fields []string) error {
	const own = 10 // the number of fields before the properties
	if len(fields) < own || len(fields)%2 != 0 {
		return fmt.Errorf("%d fields", len(fields))
	}

	for i := range fields {
		text, err := base64.StdEncoding.DecodeString(fields[i])
		if err != nil {
			return err
		}
		fields[i] = string(text)
	}

	group := fields[0]
	queue := fields[3]
	offset := fields[4]
	if key := strings.Join([]string{group, fields[2], queue, offset}, " "); !b.seen[key] {
		b.seen[key] = true
		b.got[group] = append(b.got[group], newConsumed(fields, own))
	}
	return nil
}

func newConsumed(fields []string, own int) consumed {
	p := make(map[string]string)
	for i := own; i < len(fields); i += 2 {
		p[fields[i]] = fields[i+1]
	}

	return consumed{
		Topic:         fields[1],
		Broker:        fields[2],
		Queue:         fields[3],
		MessageID:     fields[5],
		TransactionID: fields[6],
		Tag:           fields[7],
		Keys:          fields[8],
		Body:          fields[9],
		ShardKey:      p["SHARDING_KEY"],
		TxID:          p["TX_ID"],
		Kind:          p["TX_KIND"],
		Region:        p["Größe"],
		Emoji:         p["emoji"],
	}
}

// assertQueried asks mqadmin for a message. It retries, because mqadmin gives
// up after one to three seconds, and a JVM that has just started may need
// longer.
func assertQueried(e *servicetest.Env, t *testing.T, m consumed, args ...string) {
	t.Helper()
	await.Success(t, time.Minute, func() error {
		out, err := stacktest.Shared(t).MQAdmin(t.Context(), append(args, "-t", e.Topic)...)
		if err != nil || !strings.Contains(out, m.MessageID) {
			return fmt.Errorf("mqadmin %s: %w; want message %s in\n%s", strings.Join(args, " "), err, m.MessageID, out)
		}
		return nil
	})
}
