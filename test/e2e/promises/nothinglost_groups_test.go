package promises

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/consumers"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// groupLoss has a service, consumer groups of Java's client, and a broker that
// loses messages. All messages go to the only queue of the topic.
type groupLoss struct {
	*repairFixture
	service *servicetest.Service
	groups  *consumers.Process
	posted  int
}

const groupLossKinds = `
topics: {%[1]s: {rewind_consumers: %[2]t}}
kinds:
  half: {topic: %[1]s, local: {sql: SELECT 1}}
  ordered: {topic: %[1]s, ordered: true, local: {sql: SELECT 1}}
  outbox: {topic: %[1]s, delivery: outbox, local: {sql: SELECT 1}}
`

func newGroupLoss(t *testing.T, rewind bool) *groupLoss {
	t.Helper()
	e, stack := servicetest.NewLentEnv(t, smallLogFiles)
	return newGroupLossOn(e, stack, rewind)
}

func newGroupLossOn(e *servicetest.Env, stack *devstack.Stack, rewind bool) *groupLoss {
	e.T.Helper()
	e.Config = e.WriteConfig(fmt.Sprintf(groupLossKinds, e.Topic, rewind))

	g := &groupLoss{repairFixture: &repairFixture{cuttableBroker: cuttableBroker{e, stack}}}
	share := remoting.QueueData{Broker: "broker-a", Read: 1, Write: 1, Perm: remoting.PermRead | remoting.PermWrite}
	g.must(topictest.Change(e.T.Context(), e.MQ, e.Topic, share))
	g.service = e.Start().Ready()

	return g
}

func (g *groupLoss) must(err error) {
	g.T.Helper()
	if err != nil {
		g.T.Fatal(err)
	}
}

// start starts groups. The group "broadcasting" is what its name says.
func (g *groupLoss) start(names ...string) {
	g.T.Helper()
	if g.groups == nil {
		process, err := consumers.Launch(g.T.TempDir(), g.stack.Classpath())
		g.must(err)
		g.T.Cleanup(process.Kill)
		g.groups = process
	}

	for _, name := range names {
		g.must(g.groups.Start(consumers.Group{
			Name: name, Address: g.Nameservers[0], Topics: []string{g.Topic}, Broadcasting: name == "broadcasting",
		}))
	}
}

// stop stops a group once the broker has its offset at the end of the queue on
// the disk. It waits first, because the broker may never get the offset that a
// client sends while it shuts down.
func (g *groupLoss) stop(name string) {
	g.T.Helper()
	g.awaitSaved(name)
	g.must(g.groups.Stop(name))
}

// awaitSaved waits until the broker has the group's offset at the end of the queue
// on the disk.
func (g *groupLoss) awaitSaved(name string) {
	g.T.Helper()
	end, err := g.MQ.Reader().MaxOffset(g.T.Context(), "broker-a", g.Topic, 0)
	g.must(err)

	saved := regexp.MustCompile(fmt.Sprintf(`"%s@%s":\s*\{\s*"?0"?:\s*%d\b`, g.Topic, name, end))
	await.Success(g.T, 2*time.Minute, func() error {
		text, _ := os.ReadFile(g.storePath("config", "consumerOffset.json")) // the broker may be replacing it
		if !saved.Match(text) {
			return fmt.Errorf("got the saved offsets %s, want %d for %s", text, end, name)
		}
		return nil
	})
}

// post commits a transaction, and returns its answer.
func (g *groupLoss) post(kind string) servicetest.Answer {
	g.T.Helper()
	g.posted++

	// The keys sort in the opposite order of the commits.
	body := e2e.CountedRequest(kind, fmt.Sprint("m-", g.posted), fmt.Sprint("key-", 999-g.posted))
	return g.service.MustPost("/v1/transactions", body, http.StatusCreated)
}

// deliver delivers messages of all kinds, one after the other.
func (g *groupLoss) deliver(count int) {
	g.T.Helper()
	for i := range count {
		g.service.AwaitDelivery(g.post([]string{"ordered", "half", "outbox"}[i%3]).ID)
	}
	g.AwaitAllSent()
	g.must(g.AwaitDispatch(g.T.Context(), "broker-a"))
}

// sendForeign sends messages as another producer.
func (g *groupLoss) sendForeign(count int) {
	g.T.Helper()
	for range count {
		_, err := g.MQ.Sender().Send(g.T.Context(), "broker-a", &remoting.SendRequest{
			Topic: g.Topic,
			Body:  []byte("foreign"),
		})
		g.must(err)
	}
	g.must(g.AwaitDispatch(g.T.Context(), "broker-a"))
}

// lose cuts the log. While the broker is down, new messages commit that would
// take the lost offsets.
func (g *groupLoss) lose(end int64) {
	g.T.Helper()
	g.stack.Broker(0).Kill()
	for range 6 {
		g.post("outbox")
		g.Publish(`'key', 'new'`)
	}

	g.awaitCompared(func() { g.cut(end) })
	g.AwaitAllSent()
}

func (g *groupLoss) column(query string) []string {
	g.T.Helper()
	rows, _ := g.DB.Query(g.T.Context(), query) // CollectRows returns the error
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	g.must(err)

	return values
}

// assertConsumed waits until each of the groups has each committed message.
func (g *groupLoss) assertConsumed(names ...string) {
	g.T.Helper()
	g.assertConsumedWithin(90*time.Second, names...)
}

func (g *groupLoss) assertConsumedWithin(limit time.Duration, names ...string) {
	g.T.Helper()
	ids := g.column(`SELECT id FROM txsvc.transactions WHERE state = 'committed'`)

	for _, name := range names {
		await.Success(g.T, limit, func() error {
			if missing := g.groups.Missing(name, ids); len(missing) > 0 {
				return fmt.Errorf("group %s never got %d of %d messages: %q", name, len(missing), len(ids), missing)
			}
			return nil
		})
	}
}

// shownLoss is an item of GET /v1/losses.
type shownLoss struct {
	State, Cause    string
	Missing         int
	Groups, Rewound []shownGroup
}

type shownGroup struct {
	Group       string
	Offset, Cut int
	Command     string
}

// assertLoss waits until the API shows only this loss. It does not compare the
// commands, and it ignores a rewind of the group "running", which the broker may
// have moved back first.
func (g *groupLoss) assertLoss(want shownLoss) shownLoss {
	g.T.Helper()
	var got struct{ Items []shownLoss }

	await.Success(g.T, time.Minute, func() error {
		_, text := g.service.Page("/v1/losses")
		got.Items = nil
		g.must(json.Unmarshal([]byte(text), &got))
		for i, loss := range got.Items {
			got.Items[i].Rewound = slices.DeleteFunc(loss.Rewound, func(s shownGroup) bool {
				return s.Group == "running"
			})
		}

		if !cmp.Equal(got.Items, []shownLoss{want}, cmpopts.EquateEmpty(),
			cmpopts.IgnoreFields(shownGroup{}, "Command")) {
			return fmt.Errorf("got the losses %s, want %+v", text, want)
		}
		return nil
	})

	return got.Items[0]
}

// TestNothingLostForConsumerGroups: the lost offsets had messages of two
// producers, so new messages take some of them. Each group still gets each
// message.
func TestNothingLostForConsumerGroups(t *testing.T) {
	t.Parallel()
	g := newGroupLoss(t, true)
	g.start("running", "ahead", "behind")
	g.deliver(3)
	g.stop("behind")
	g.deliver(3)

	end := g.logEnd()
	g.deliver(6)
	g.sendForeign(5)
	g.stop("ahead")
	g.lose(end)

	g.assertLoss(shownLoss{State: "repaired", Missing: 6, Rewound: []shownGroup{{Group: "ahead", Offset: 17, Cut: 6}}})
	got := g.column(`SELECT concat_ws(' ', target, outcome, substring(reason FROM 'from .*'))
		FROM txsvc.audit WHERE target <> 'running' ORDER BY id`)
	if want := []string{"ahead done from 17 to 6"}; !slices.Equal(got, want) {
		t.Errorf("got the audit records %q, want %q", got, want)
	}
	g.assertSeeks("ahead", 1)
	g.assertSeeks("behind", 1)

	g.start("ahead", "behind")
	g.assertConsumed("running", "ahead", "behind")
}

// assertSeeks checks that a group that pulls at its own checkpoint reads from there.
func (g *groupLoss) assertSeeks(name string, checkpoint int64) {
	g.T.Helper()
	got, err := g.MQ.Reader().Pull(g.T.Context(), "broker-a", name, g.Topic, 0, checkpoint, 1, 0)
	g.must(err)

	if len(got.Messages) != 1 || got.Messages[0].QueueOffset != checkpoint {
		g.T.Errorf("group %s: got %d messages and the next offset %d, want the message at %d",
			name, len(got.Messages), got.NextOffset, checkpoint)
	}
}
