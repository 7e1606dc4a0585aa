package rocketmq

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/internal/rocketmq/library"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestMain looks for leaked goroutines, but ignores those of
// rocketmq-client-go. One belongs to a cache, and runs in every program that
// imports the library. The others belong to its clients, and run under
// WithRecover: some of them sleep for 10 s before they notice that their client
// was shut down, and nothing wakes them.
func TestMain(m *testing.M) {
	goleak.VerifyTestMain(runner{stacktest.With(m)}, goleak.IgnoreCurrent(),
		goleak.IgnoreAnyFunction("github.com/apache/rocketmq-client-go/v2/primitive.WithRecover"))
}

// runner runs the tests, and then stops the shared stack whose broker sends
// check-backs early.
type runner struct{ tests stacktest.Runner }

func (r runner) Run() int {
	code := r.tests.Run()
	releaseImpatient()
	return code
}

// earlyCheckbacks makes a broker send the first check-back after 4 s, and then one
// each second. The broker records ends in the background, and asks about a half
// message whose end it has not recorded yet. The 4 s are what a busy machine
// may need for that. The broker gives up after twelve check-backs. Each second
// of a message's immunity counts as one.
var earlyCheckbacks = map[string]string{
	"transactionTimeOut":       "4000",
	"transactionCheckInterval": "1000",
	"transactionCheckMax":      "12",
}

// nineteenLevels are the delay levels of the impatient broker: one more than
// RocketMQ has by default.
var nineteenLevels = "1s 2s" + strings.Repeat(" 1s", 17)

// The impatient stack starts when the first test needs it.
var (
	releaseImpatient = func() {}
	startImpatient   = sync.OnceValues(func() (*devstack.Stack, error) {
		config := map[string]string{"autoCreateTopicEnable": "true", "messageDelayLevel": nineteenLevels}
		maps.Copy(config, earlyCheckbacks)

		s, release, err := stacktest.StartTemporary(context.Background(), devstack.Options{BrokerConfig: config})
		if err == nil {
			releaseImpatient = release
		}
		return s, err
	})
)

// impatient returns the name servers of a second stack that all tests share.
// Its broker has the settings of earlyCheckbacks and nineteenLevels, and creates
// topics automatically.
func impatient(t *testing.T) []string {
	t.Helper()
	stacktest.SkipIfShort(t)

	stack, err := startImpatient()
	if err != nil {
		t.Fatal(err)
	}
	return stack.Nameservers()
}

// transport says what sends the half messages: package remoting, or
// rocketmq-client-go.
type transport string

const (
	transportNative  transport = "native"
	transportLibrary transport = "library"
)

var transports = []transport{transportNative, transportLibrary}

func (t transport) config(nameservers []string, group string) Config {
	c := Config{Nameservers: nameservers, Group: group, Timing: patient.Timing(), Logger: slog.New(slog.DiscardHandler)}
	if t == transportLibrary {
		c.NewHalfSender = func(remote *remoting.Client) HalfSender {
			return library.New(library.Config{
				Nameservers: nameservers,
				Group:       group,
				SendTimeout: c.Timing.ReplyTimeout,
			}, remote)
		}
	}

	return c
}

// eachTransport runs the test for each transport, with a client of the shared
// stack and a new topic with four queues.
func eachTransport(t *testing.T, test func(t *testing.T, f *fixture)) {
	t.Parallel()
	for _, transport := range transports {
		t.Run(string(transport), func(t *testing.T) {
			t.Parallel()
			test(t, newFixture(t, stacktest.Shared(t).Nameservers, transport, nil))
		})
	}
}

// fixture has a started client, a topic, and a second client that reads the
// broker independently.
type fixture struct {
	t           *testing.T
	nameservers []string
	group       string
	transport   transport
	client      *Client
	reader      *remoting.Client // has another group, and sees what consumers see
	topic       string
}

const topicQueues = 4

func newFixture(t *testing.T, nameservers []string, transport transport, handle CheckbackHandler) *fixture {
	t.Helper()
	f := &fixture{t: t, nameservers: nameservers, group: "adapter-" + remoting.UniqKey(), transport: transport}
	f.reader = newReader(t, nameservers, "reader-"+f.group)
	f.topic = f.newTopic(topicQueues)
	f.client = f.newClient(nameservers, handle)

	return f
}

// newReader returns a started client of package remoting in this group.
func newReader(t *testing.T, nameservers []string, group string) *remoting.Client {
	t.Helper()
	r, err := remoting.New(remoting.Config{
		Nameservers:  nameservers,
		Group:        group,
		DialTimeout:  patient.Timeout,
		ReplyTimeout: patient.Timeout,
	})
	if err != nil {
		t.Fatal(err)
	}

	if err := r.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close(context.Background()) })

	return r
}

func (f *fixture) newClient(nameservers []string, handle CheckbackHandler) *Client {
	f.t.Helper()
	c, err := New(f.transport.config(nameservers, f.group))
	if err != nil {
		f.t.Fatal(err)
	}

	if err := c.Start(f.t.Context(), nil, handle); err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = c.Close(context.Background()) })

	await.Success(f.t, time.Minute, func() error { return firstError(c.Check(context.Background(), nil)) })
	return c
}

// firstError returns the first error, ignoring brokers that answer but store no
// half messages.
func firstError(checks []Check) error {
	for _, c := range checks {
		if c.Err != nil && !c.Half {
			return fmt.Errorf("%s: %w", c.Name, c.Err)
		}
	}
	return nil
}

func (f *fixture) newTopic(queues int) string {
	f.t.Helper()
	topic := "adapter-" + remoting.UniqKey()
	f.createTopic(topic, queues)
	return topic
}

func (f *fixture) createTopic(topic string, queues int) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := f.reader.Admin().CreateTopic(ctx, topic, queues); err != nil {
		f.t.Fatal(err)
	}
}

// message returns a message for this queue with every field that a message can have.
func (f *fixture) message(queue int) txn.Message {
	return txn.Message{
		UniqKey:     f.client.NewUniqKey(),
		Topic:       f.topic,
		Tag:         "created",
		Keys:        []string{"key-1", "schlüssel-2"},
		ShardKey:    "customer 7 – 東京",
		TxID:        "tx-" + remoting.UniqKey(),
		Kind:        "order.create",
		Traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
		Properties:  map[string]string{"region": "Köln", "emoji": "🚚", "quote": `a "b" \ c`, "z": "="},
		Body:        []byte("{\"b\": 1, \"a\" :\t\"\\u00fc ü 🚚\"}"),
		Queue:       txn.Queue{Broker: devstack.BrokerName(0), ID: queue},
	}
}

// sendHalf stores a half message, or fails the test.
func (f *fixture) sendHalf(m txn.Message) txn.Half {
	f.t.Helper()
	h, err := f.client.SendHalf(f.t.Context(), m)
	if err != nil {
		f.t.Fatal(err)
	}
	return h
}

// end commits or rolls back a half message, or fails the test.
func (f *fixture) end(h txn.Half, d txn.Decision) {
	f.t.Helper()
	if err := f.client.End(f.t.Context(), h, d, time.Time{}); err != nil {
		f.t.Fatal(err)
	}
}

// read returns all messages of one queue.
func (f *fixture) read(topic string, q txn.Queue) []remoting.Message {
	f.t.Helper()
	ctx := context.Background()
	end, err := f.reader.Reader().MaxOffset(ctx, q.Broker, topic, q.ID)
	if err != nil {
		f.t.Fatal(err)
	}

	var all []remoting.Message
	for offset := int64(0); offset < end; {
		got, err := f.reader.Reader().Pull(ctx, q.Broker, "reader", topic, q.ID, offset, 32, 0)
		if err != nil {
			f.t.Fatal(err)
		}
		if got.NextOffset <= offset {
			f.t.Fatalf("queue %s of %s ends at %d, before %d", q, topic, offset, end)
		}
		all = append(all, got.Messages...)
		offset = got.NextOffset
	}

	return all
}

// visible returns all messages of the topic, by queue.
func (f *fixture) visible() map[txn.Queue][]remoting.Message {
	f.t.Helper()
	route, err := f.reader.RefreshRoute(context.Background(), f.topic)
	if err != nil {
		f.t.Fatal(err)
	}

	found := make(map[txn.Queue][]remoting.Message)
	for _, q := range route.Queues {
		for id := range q.Read {
			queue := txn.Queue{Broker: q.Broker, ID: id}
			if messages := f.read(f.topic, queue); len(messages) > 0 {
				found[queue] = messages
			}
		}
	}

	return found
}

// awaitVisible waits until the queue has this number of messages, and checks
// that no other queue of the topic has one. A message becomes visible some
// milliseconds after the broker's answer.
func (f *fixture) awaitVisible(q txn.Queue, want int) []remoting.Message {
	f.t.Helper()
	var found map[txn.Queue][]remoting.Message
	await.Success(f.t, time.Minute, func() error {
		found = f.visible()
		if got := len(found[q]); got < want {
			return fmt.Errorf("queue %s holds %d messages, want %d", q, got, want)
		}
		return nil
	})

	if len(found[q]) != want || len(found) != 1 {
		f.t.Errorf("queue %s: got %d messages, want %d; queues with messages: %v",
			q, len(found[q]), want, slices.Collect(maps.Keys(found)))
	}

	return found[q]
}

// assertNothingVisible commits another half message and waits until it is
// visible. Everything before it would then be visible, too, so it must be the
// only message in the topic.
func (f *fixture) assertNothingVisible() {
	f.t.Helper()
	m := f.message(0)
	f.end(f.sendHalf(m), txn.DecisionCommit)

	if got := f.awaitVisible(m.Queue, 1); got[0].UniqKey() != m.UniqKey {
		f.t.Errorf("got message %s, want %s alone", got[0].UniqKey(), m.UniqKey)
	}
}

// byHostName replaces the addresses of the name servers by host names.
func byHostName(t *testing.T, nameservers []string) []string {
	t.Helper()
	var named []string
	for _, ns := range nameservers {
		_, port, err := net.SplitHostPort(ns)
		if err != nil {
			t.Fatal(err)
		}
		named = append(named, net.JoinHostPort("localhost", port))
	}

	return named
}
