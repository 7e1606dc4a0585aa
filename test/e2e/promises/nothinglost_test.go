package promises

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// repairFixture has a broker that loses messages, and a topic that gets them on each
// way in.
type repairFixture struct {
	cuttableBroker
	rounds int
}

// smallLogFiles lets a test delete the oldest file of a broker's log.
var smallLogFiles = devstack.Options{BrokerConfig: map[string]string{"mappedFileSizeCommitLog": "1048576"}}

func newRepairFixture(t *testing.T, stack *devstack.Stack, databaseURL string) *repairFixture {
	t.Helper()
	e := e2e.WithCountedKinds(servicetest.NewEnvOn(t, databaseURL, stack.Nameservers()))
	e.Config = e.WriteConfig(fmt.Sprintf(e2e.CountedKinds+`
  tracked: {topic: %[1]s, ordered: false, local: {sql: "%[2]s"}}
  external: {topic: %[1]s, ordered: false, local: {external: {expires_after: 1h}}}
topics: {%[1]s: {ordered: true}}
`, e.Topic, e2e.CountSQL))
	return &repairFixture{cuttableBroker: cuttableBroker{e, stack}}
}

// deliverOnAllWays delivers messages on all ways, and returns their number.
func (r *repairFixture) deliverOnAllWays(replicas ...*servicetest.Service) int {
	r.T.Helper()
	r.rounds++
	before := r.CheckInOrder(servicetest.RecoverLimit)

	e2e.Load(r.T, replicas, []string{"half", "outbox", "unordered", "tracked"}, 3, 40)
	for i := range 10 {
		r.Exec(fmt.Sprintf(`WITH made AS MATERIALIZED (SELECT txsvc.publish('%s', 'key-%d', 'round %d', id => %s) AS id),
			counted AS (INSERT INTO counters SELECT 'key-%[2]d', 1 FROM made
			ON CONFLICT (key) DO UPDATE SET n = counters.n + 1 RETURNING n)
			INSERT INTO numbers SELECT id, n FROM made, counted`,
			r.Topic, i%3, r.rounds, []string{"NULL", "gen_random_uuid()::text"}[i%2]))
	}

	id := fmt.Sprint("external-", r.rounds)
	r.Exec(`INSERT INTO numbers VALUES ('` + id + `', 0)`)
	replicas[0].MustPost("/v1/transactions", e2e.CountedRequest("external", id, "other"), http.StatusCreated)
	if a, err := replicas[0].Post("/v1/transactions/"+id+"/commit", "{}"); err != nil || a.State != "committed" {
		r.T.Fatalf("got %s (%v), want %s committed", a.Raw, err, id)
	}

	return r.CheckInOrder(servicetest.RecoverLimit) - before
}

func (r *repairFixture) storePath(names ...string) string {
	return filepath.Join(append([]string{r.stack.Dir(), "rocketmq", devstack.BrokerName(0), "store"}, names...)...)
}

func (r *repairFixture) startBroker() {
	r.T.Helper()
	if err := r.stack.Broker(0).Start(r.T.Context()); err != nil {
		r.T.Fatal(err)
	}
}

// awaitCompared waits until the replicas have compared the run of the broker
// that follows the one in the database now.
func (r *repairFixture) awaitCompared(restart func()) {
	r.T.Helper()
	var before string
	if err := r.DB.QueryRow(r.T.Context(), `SELECT run FROM txsvc.brokers`).Scan(&before); err != nil {
		r.T.Fatal(err)
	}

	restart()
	await.True(r.T, 90*time.Second, "the new run is compared", func() bool { // consumer groups can take a minute
		return r.Value(`SELECT count(*) FROM txsvc.brokers WHERE NOT comparing AND run <> '`+before+`'`) == 1
	})
}

// assertLosses waits until the database has these losses, oldest first.
func (r *repairFixture) assertLosses(want ...string) {
	r.T.Helper()
	await.Success(r.T, servicetest.RecoverLimit, func() (err error) {
		var got []string
		err = r.DB.QueryRow(r.T.Context(), `SELECT array_agg(concat_ws(' ', state,
			CASE WHEN state <> 'waiting' THEN missing END,
			CASE WHEN empty_store THEN 'empty' END) ORDER BY noticed_at) FROM txsvc.losses`).Scan(&got)
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("got the losses %q, want %q", got, want)
		}
		return err
	})
}

// assertSame checks that each message is again as consumers saw it before.
func (r *repairFixture) assertSame(before map[string][]remoting.Message) {
	r.T.Helper()
	describe := func(m *remoting.Message) string {
		return fmt.Sprint(m.UniqKey(), m.QueueID, string(m.Body), m.Properties.Get("SHARDING_KEY"),
			m.Properties.Get("TX_KIND"), m.Properties.Get("KEYS"))
	}

	after := r.Visible()
	for id, copies := range before {
		if len(after[id]) != 1 || describe(&after[id][0]) != describe(&copies[0]) {
			r.T.Errorf("%s: got %+v, want %+v", id, after[id], copies[0])
		}
	}
}

// TestNothingLostWhenBrokerLosesLog: a broker loses messages of all ways in
// that it has confirmed, and they come back by themselves.
func TestNothingLostWhenBrokerLosesLog(t *testing.T) {
	t.Parallel()
	stack, databaseURL := stacktest.Lent(t, smallLogFiles)
	r := newRepairFixture(t, stack, databaseURL)
	replicas := r.Replicas(2)
	r.deliverOnAllWays(replicas...)

	t.Log("while replicas run, and newer messages of the ordered keys wait")
	end := r.logEnd()
	lost := r.deliverOnAllWays(replicas...)
	before := r.Visible()
	r.stack.Broker(0).Kill()
	e2e.Load(t, replicas, []string{"outbox", "fallback"}, 3, 6)

	queue := before["external-2"][0]
	offsets := fmt.Sprintf(`{"offsetTable": {"%[1]s@ahead": {%[2]d: 1000}, "%[1]s@behind": {%[2]d: 1}}}`,
		r.Topic, queue.QueueID)
	for name, text := range map[string]string{
		"consumerOffset.json": offsets,
		"subscriptionGroup.json": `{"subscriptionGroupTable": {` +
			`"ahead": {"groupName": "ahead"}, "behind": {"groupName": "behind"}}}`,
	} {
		if err := os.WriteFile(r.storePath("config", name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	r.awaitCompared(func() { r.cut(end) })
	r.CheckInOrder(servicetest.RecoverLimit)
	r.assertSame(before)
	r.assertLosses(fmt.Sprint("repaired ", lost))

	const counter = `txsvc_messages_lost_total{broker="broker-a",result="resent"}`
	if got := replicas[0].Metric(counter) + replicas[1].Metric(counter); got != float64(lost) {
		t.Errorf("got %v in the counter, want %d", got, lost)
	}
	e2e.AwaitHistory(replicas[0], "external-2", "redelivered repair the broker has lost the message that it had confirmed")

	// The replica that has found the loss may be the second to see the end of the hold.
	var logs string
	await.True(t, servicetest.RecoverLimit, "the loss is logged", func() bool {
		logs = replicas[0].Log.String() + replicas[1].Log.String()
		return strings.Contains(logs, "they are sent again") && strings.Contains(logs, "moved consumer groups")
	})
	if strings.Count(logs, "they are sent again") != 1 || !strings.Contains(logs, "ahead is at") ||
		strings.Contains(logs, "behind is at") {
		t.Errorf("got these logs, want one record that names only the group ahead:\n%s", logs)
	}

	t.Log("while no replica runs, back to before the first repair, with messages that have waited for an hour")
	replicas[0].Stop()
	replicas[1].Stop()
	r.Exec(`INSERT INTO numbers SELECT txsvc.publish('` + r.Topic + `', 'backlog', 'old'), 1;
		UPDATE txsvc.published SET created_at = created_at - interval '1 hour'`)

	s := r.Start().Ready()
	r.CheckInOrder(servicetest.RecoverLimit)
	before = r.Visible()
	s.Kill()
	r.awaitCompared(func() {
		r.cut(end)
		s = r.Start()
	})

	r.CheckInOrder(servicetest.RecoverLimit)
	r.assertSame(before)
	losses := []string{fmt.Sprint("repaired ", lost), fmt.Sprint("repaired ", lost+7)}
	r.assertLosses(losses...)

	t.Log("an orderly restart, before which the broker has deleted old messages")
	for range 4 {
		if _, err := r.MQ.Sender().Send(t.Context(), "broker-a", &remoting.SendRequest{
			Topic: "broker-a",
			Body:  make([]byte, 300_000),
		}); err != nil {
			t.Fatal(err)
		}
	}

	kept := r.mustPostOrdered(s, "kept")
	var back time.Time
	r.awaitCompared(func() {
		if err := r.stack.Broker(0).Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		files, _ := filepath.Glob(r.storePath("commitlog", "*"))
		for _, file := range files {
			if filepath.Base(file) < fmt.Sprintf("%020d", kept.CommitLogOffset>>20<<20) {
				if err := os.Remove(file); err != nil {
					t.Fatal(err)
				}
			}
		}
		r.startBroker()
		back = time.Now()
	})

	r.mustPostOrdered(s, "after")
	t.Logf("an ordered message was delivered %s after the broker was back", time.Since(back).Round(time.Millisecond))
	r.assertLosses(losses...)
	if got := len(r.Visible()); got != 2 {
		t.Errorf("got %d messages, want the 2 that the broker has not deleted", got)
	}
}

// mustPostOrdered posts an ordered transaction, and returns its message.
func (r *repairFixture) mustPostOrdered(s *servicetest.Service, id string) remoting.Message {
	r.T.Helper()
	s.MustPost("/v1/transactions", e2e.CountedRequest("outbox", id, "key-0"), http.StatusCreated)
	s.AwaitDelivery(id)
	return r.AwaitOneMessage(id)
}

// cuttableBroker has a broker whose log the tests cut.
type cuttableBroker struct {
	*servicetest.Env
	stack *devstack.Stack
}

func (p cuttableBroker) logEnd() int64 {
	p.T.Helper()
	end, err := rig.LogEnd(p.stack, 0)
	if err != nil {
		p.T.Fatal(err)
	}
	return end
}

func (p cuttableBroker) cut(offset int64) {
	p.T.Helper()
	if _, err := rig.CutLog(p.stack, 0, offset); err != nil {
		p.T.Fatal(err)
	}
	if err := p.stack.Broker(0).Start(p.T.Context()); err != nil {
		p.T.Fatal(err)
	}
}
