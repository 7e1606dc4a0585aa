//go:build full || long

package commands

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// poisonedGroup is a consumer group that fails the transaction "poison" until it is fixed.
type poisonedGroup struct {
	client    string // java, go or grpc
	isOrderly bool
	stops     bool // it is stopped during the replay that succeeds
}

func (g poisonedGroup) String() string {
	return fmt.Sprintf("%s-%s-%s", g.client,
		map[bool]string{false: "concurrent", true: "orderly"}[g.isOrderly],
		map[bool]string{false: "running", true: "stopped"}[g.stops])
}

// tries returns how often the group gets a message that fails. All allow two retries,
// but Go's orderly consumer makes one more.
func (g poisonedGroup) tries() int {
	if g.client == "go" && g.isOrderly {
		return 4
	}
	return 3
}

// TestReplayWithEachClient: a replay gives a dead letter all its tries again, in its
// group alone, with its id, topic and properties. It is open again if they fail, and
// has one effect after the fix.
func TestReplayWithEachClient(t *testing.T) {
	t.Parallel()
	testReplay(t, devstack.Options{Proxy: true}, nil)
}

// testReplay needs a proxy for the gRPC client. settings are more lines of broker.conf.
func testReplay(t *testing.T, o devstack.Options, settings map[string]string) {
	p := startPoisoned(t, o, settings)

	clients := []string{"java", "go"}
	if o.Proxy {
		clients = append(clients, "grpc")
	}

	var groups []poisonedGroup
	for _, client := range clients {
		for i := range 4 {
			groups = append(groups, poisonedGroup{client: client, isOrderly: i&1 != 0, stops: i&2 != 0})
		}
	}

	ids := make(map[string]string)
	for _, id := range []string{"before", "poison", "after"} {
		ids[id] = p.s.MustPost("/v1/orders", servicetest.Order(id, "k"), http.StatusCreated).MessageID
	}
	delivery := func(group fmt.Stringer, id string, succeeds bool) string {
		return fmt.Sprint(group, " ", p.Topic, " ", ids[id], " ", id, " k ", succeeds)
	}

	bystander := poisonedGroup{client: "bystander"}
	for _, g := range append(groups, bystander) {
		p.create(g)
		p.start(g)
	}

	replay := func(g poisonedGroup) {
		want := `^replayed 1 of 1 dead letters for \S+\n$`
		if g.client == "grpc" && g.isOrderly {
			want = `^replayed 1 of 1 dead letters for \S+\nthe group is ordered, so it reads 1 later messages again`
		}
		p.wantCommand("dead-letters replay --reason fixed --group "+g.String(), want)
	}
	awaitOpen := func(g poisonedGroup, round int) {
		tries := g.tries()
		if g.isOrderly && g.client != "java" {
			tries = 1
		}
		p.awaitCommand("dead-letters list --group "+g.String(),
			fmt.Sprintf(`^GIVEN UP.*\n\S+ +open +%s +%s +%d +%s +poison +.*\n$`, g, p.Topic, tries, ids["poison"]))
		p.awaitDeliveries(delivery(g, "poison", false), round*g.tries())
		p.awaitEnd(g)
	}

	for _, g := range groups {
		awaitOpen(g, 1)
		replay(g)
	}
	for _, g := range groups {
		awaitOpen(g, 2)
		if g.stops {
			p.stop(g)
		}
	}

	p.isFixed.Store(true)
	p.command("fix")
	for _, g := range groups {
		replay(g)
		p.wantCommand("dead-letters replay --reason twice --group "+g.String(), `^replayed 0 of 0 dead letters`)
		if g.stops {
			p.start(g)
		}
	}

	for _, g := range groups {
		p.awaitDeliveries(delivery(g, "poison", true), 1)
	}
	p.wantCommand("dead-letters list", `^no open dead letters\n$`)

	// All groups have read their queues to the end once they have this message.
	ids["last"] = p.s.MustPost("/v1/orders", servicetest.Order("last", "k"), http.StatusCreated).MessageID
	for _, g := range append(groups, bystander) {
		p.awaitDeliveries(delivery(g, "last", true), 1)
		p.awaitDeliveries(delivery(g, "poison", true), 1)
		p.awaitDeliveries(delivery(g, "before", true), 1)
	}

	// The survey knows each kind of group, and no replay leaves one behind.
	awaitSurvey(p.s, fmt.Sprintf(`^\{"groups":\[(\{[^}]*"state":"ok",[^}]*"lag":0,[^}]*\},?){%d}\],"complete":true`, len(groups)+1))

	if o.Proxy { // a group that has changed to gRPC gets the dead letters of its former client
		g := poisonedGroup{client: "grpc"}
		_, err := p.MQ.Sender().Send(t.Context(), "broker-a", &remoting.SendRequest{
			Topic: remoting.DeadLetterPrefix + g.String(), UniqKey: "FORMER", Body: []byte("{}"),
			Properties: remoting.ParseProperties(
				"RETRY_TOPIC\x01" + p.Topic + "\x02TAGS\x01created\x02TX_ID\x01former\x02SHARDING_KEY\x01k"),
		})
		p.must(err)

		ids["former"] = "FORMER"
		p.awaitCommand("dead-letters replay --reason fixed --group "+g.String(), `^replayed 1 of 1 `)
		p.awaitDeliveries(delivery(g, "former", true), 1)
	}
}

// poisoned runs consumer groups, and counts their deliveries.
type poisoned struct {
	onCall
	stdin    io.Writer
	done     chan struct{} // gets a value after each command of the JVM
	stoppers map[poisonedGroup]func() error
	isFixed  atomic.Bool

	mu         sync.Mutex
	deliveries map[string]int // by the line that Poisoned.java prints
}

func startPoisoned(t *testing.T, o devstack.Options, settings map[string]string) *poisoned {
	o.BrokersOnly = true
	o.BrokerConfig = map[string]string{"messageDelayLevel": "1s 1s 1s 1s 1s", "timerWheelEnable": "true"}
	maps.Copy(o.BrokerConfig, settings)

	stack := stacktest.Private(t, o)
	e := servicetest.NewEnvOn(t, stacktest.NewMigrated(t), stack.Nameservers())
	p := &poisoned{
		onCall:     onCall{Env: e, s: e.Start().Ready()},
		done:       make(chan struct{}, 1),
		stoppers:   make(map[poisonedGroup]func() error),
		deliveries: make(map[string]int),
	}

	const grpcVersion = "5.2.2"
	grpc, err := devstack.Classpath(t.Context(), "rocketmq-client-java-"+grpcVersion, func(string) {},
		devstack.Artifact{Group: "org.apache.rocketmq", Name: "rocketmq-client-java", Version: grpcVersion})
	p.must(err)

	jvm := exec.CommandContext(t.Context(), "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
		"-Duser.home="+t.TempDir(), "-cp", grpc+":"+stacktest.Shared(t).Classpath, // both have the classes of the gRPC API
		"testdata/Poisoned.java", e.Nameservers[0], stack.ProxyAddress(), e.Topic)
	jvm.Stderr = os.Stderr
	stdout, err := jvm.StdoutPipe()
	p.must(err)
	p.stdin, err = jvm.StdinPipe()
	p.must(err)
	p.must(jvm.Start())

	var reader sync.WaitGroup
	t.Cleanup(reader.Wait)
	reader.Go(func() {
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			if lines.Text() == "done" {
				p.done <- struct{}{}
			} else {
				p.record(lines.Text())
			}
		}
		_ = jvm.Wait() // the next command reports the end
		close(p.done)
	})

	return p
}

func (p *poisoned) must(err error) {
	p.T.Helper()
	if err != nil {
		p.T.Fatal(err)
	}
}

func (p *poisoned) record(line string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deliveries[line]++
}

func (p *poisoned) command(words ...any) {
	p.T.Helper()
	_, _ = fmt.Fprintln(p.stdin, words...) // fails only if the JVM has ended
	if _, isRunning := <-p.done; !isRunning {
		p.T.Fatalf("the JVM has ended at %v", words)
	}
}

// create makes the group as an operator does. Other clients than gRPC's would need half
// a minute to find a retry topic that their first heartbeat creates.
func (p *poisoned) create(g poisonedGroup) {
	const codeUpdateGroup = 200
	settings := fmt.Sprintf(`{"groupName":%q,"consumeMessageOrderly":%t,"retryMaxTimes":2,
		"groupRetryPolicy":{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000,1000,1000]}}}`, g, g.isOrderly && g.client != "go")
	_, err := devstack.Request(p.T.Context(), p.MQ.Status().Brokers[0].Addr, codeUpdateGroup, "{}", settings)
	p.must(err)

	if g.client != "grpc" {
		p.must(p.MQ.Admin().CreateTopic(p.T.Context(), remoting.RetryPrefix+g.String(), 1))
	}
}

func (p *poisoned) start(g poisonedGroup) {
	if g.client == "java" || g.client == "grpc" {
		p.command(g.client, g, g.isOrderly)
		return
	}

	c, err := consumer.NewPushConsumer(
		consumer.WithGroupName(g.String()),
		consumer.WithInstance(fmt.Sprint(g, time.Now().UnixNano())),
		consumer.WithNameServer(p.Nameservers),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithConsumerOrder(g.isOrderly),
		consumer.WithMaxReconsumeTimes(2))
	p.must(err)

	handle := func(_ context.Context, batch ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		m, id := batch[0], batch[0].GetProperty("TX_ID")
		succeeds := id != "poison" || g.client == "bystander" || p.isFixed.Load()
		p.record(fmt.Sprint(g, " ", m.Topic, " ", m.MsgId, " ", id, " ", m.GetShardingKey(), " ", succeeds))

		switch {
		case succeeds:
			return consumer.ConsumeSuccess, nil
		case g.isOrderly:
			return consumer.SuspendCurrentQueueAMoment, nil
		default:
			return consumer.ConsumeRetryLater, nil
		}
	}
	p.must(c.Subscribe(p.Topic, consumer.MessageSelector{Type: consumer.TAG, Expression: "created"}, handle))
	p.must(c.Start())

	p.stoppers[g] = c.Shutdown
	p.T.Cleanup(func() { _ = c.Shutdown() })
}

func (p *poisoned) stop(g poisonedGroup) {
	if stop := p.stoppers[g]; stop != nil {
		p.must(stop())
	} else {
		p.command("stop", g)
	}
}

// awaitEnd waits until an ordered gRPC group has acknowledged all messages, so that a
// replay's repeats are known.
func (p *poisoned) awaitEnd(g poisonedGroup) {
	if g.client != "grpc" || !g.isOrderly {
		return
	}

	await.Success(p.T, servicetest.ReadyTimeout, func() error {
		queues, err := p.MQ.Reader().Positions(p.T.Context(), "broker-a", g.String(), p.Topic)
		for _, q := range queues {
			if q.Offset != q.End {
				return fmt.Errorf("%s is at %d of %d", g, q.Offset, q.End)
			}
		}
		return err
	})
}

func (p *poisoned) awaitDeliveries(line string, want int) {
	p.T.Helper()
	await.Success(p.T, 2*time.Minute, func() error {
		p.mu.Lock()
		defer p.mu.Unlock()

		if got := p.deliveries[line]; got != want {
			return fmt.Errorf("got %d deliveries %q, want %d; all: %v", got, line, want, p.deliveries)
		}
		return nil
	})
}
