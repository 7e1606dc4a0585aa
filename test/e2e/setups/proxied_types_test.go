//go:build full || long

package setups

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/grpcclient"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// managedConfig has a topic of each type. The selectors of the NORMAL topic
// would refuse all messages, if they had an effect.
const managedConfig = `
kinds:
  transaction: {topic: transaction, local: {sql: "%[1]s"}, messages: [{topic: transaction, each: /payload/items}]}
  normal: {topic: normal, selector: {type: queue}, local: {sql: "%[1]s"}, messages: [{topic: normal, each: /payload/items}]}
  fifo: {topic: fifo, ordered: true, local: {sql: "%[1]s"}}
  transaction.external: {topic: transaction, local: {external: {expires_after: 1h}}}
  normal.external: {topic: normal, local: {external: {expires_after: 1h}}}
topics:
  transaction: {}
  normal: {selector: {type: java_hash, on_change: refuse}}
  fifo: {}
  delay: {}
`

const (
	managedSQL = `INSERT INTO amounts VALUES ((@payload->>'n')::int)`
	// idleTopics is the number of further TRANSACTION topics, which share one
	// telemetry stream.
	idleTopics = 30
	// checkbackLimit is the wait for a check-back. A proxy registers its producers
	// at the brokers only every 20 s.
	checkbackLimit = 2 * time.Minute
)

// managed is a service behind a proxy that checks the types of topics, with the
// official gRPC client beside it.
type managed struct {
	*servicetest.Env
	proxy    *rig.Proxy
	link     *rig.Link // between the service and the proxy
	setting  string
	replicas []*servicetest.Service
	java     *grpcclient.Process

	withoutRow []string // the ids of the messages that have to arrive, although no row names them
}

func newManaged(t *testing.T, version string) *managed {
	t.Helper()

	// The broker keeps its timeout of 6 s, so that it asks only about open half messages.
	stack := stacktest.Private(t, devstack.Options{RocketMQVersion: version, BrokerConfig: map[string]string{
		"transactionCheckInterval": "2000", "transactionCheckMax": "120", "timerWheelEnable": "true",
	}})
	m := &managed{Env: servicetest.NewEnvOn(t, stacktest.NewMigrated(t), stack.Nameservers())}
	m.UseDeadlines()
	m.Nameservers = nil
	m.Exec(`CREATE TABLE amounts (n int CHECK (n >= 0))`)

	config := fmt.Sprintf(managedConfig, managedSQL)
	for _, topic := range []string{"transaction", "normal", "fifo", "delay"} {
		m.createTopic(topic, strings.ToUpper(topic))
	}
	for i := range idleTopics {
		m.createTopic(fmt.Sprint("idle-", i), "TRANSACTION")
		config += fmt.Sprintf("  idle-%d: {}\n", i)
	}
	m.Config = m.WriteConfig(config)

	var err error
	m.proxy, err = rig.StartProxy(t.Context(), stack)
	if err != nil {
		t.Fatal(err)
	}
	m.link, err = rig.NewLink(t.Context(), m.proxy.GRPC, rig.LinkOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.link.Close)

	m.setting = "TXSVC_PROXY=" + m.link.Addr()
	m.replicas = m.Replicas(2, m.setting)

	m.java = grpcclient.Launch(t, m.proxy.GRPC)
	for _, topic := range []string{"transaction", "normal", "fifo", "delay"} {
		m.java.Consume(topic)
	}

	return m
}

func (m *managed) createTopic(topic, topicType string) {
	m.T.Helper()

	share := remoting.QueueData{
		Broker: devstack.BrokerName(0),
		Read:   servicetest.Queues,
		Write:  servicetest.Queues,
		Perm:   remoting.PermRead | remoting.PermWrite,
	}
	await.Success(m.T, servicetest.ReadyTimeout, func() error {
		if err := m.MQ.Admin().ChangeTopic(m.T.Context(), topic, share, "+message.type="+topicType); err != nil {
			return err
		}
		_, err := m.MQ.RefreshRoute(m.T.Context(), topic)
		return err
	})
}

func managedRequest(kind, id string, n int) string {
	return fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": "key-%d", "payload": {"n": %d, "items": [1]}}`, kind, id, n, n)
}

// sendEachWay sends messages of each way to the topic, and some that must not arrive.
func (m *managed) sendEachWay(topic, run string) {
	m.T.Helper()

	for i := range 8 {
		s := m.replicas[i%len(m.replicas)]
		id := fmt.Sprintf("%s-%s-%d", run, topic, i)

		s.MustPost("/v1/transactions", managedRequest(topic, id, i), http.StatusCreated)
		s.MustPost("/v1/transactions", managedRequest(topic, id+"-refused", -1), http.StatusUnprocessableEntity)

		for _, decision := range []string{"commit", "rollback"} {
			s.MustPost("/v1/transactions", managedRequest(topic+".external", id+decision, i), http.StatusCreated)
			s.MustPost("/v1/transactions/"+id+decision+"/"+decision, "", http.StatusOK)
		}

		m.Exec(fmt.Sprintf(`SELECT txsvc.publish('%[1]s', 'key-%[2]d', '{}'::json),
			txsvc.schedule('%[1]s', 'key-%[2]d', '{}'::json, interval '0.1 s')`, topic, i))
		m.Exec(fmt.Sprintf(`BEGIN; SELECT txsvc.publish('%s', 'key', '{}'::json); ROLLBACK`, topic))
	}

	m.sendMessage(topic, `"batch": [{"body": 1}, {"body": 2}]`)
}

// e2e.SendMessage sends messages without a transaction, and returns the answer.
func (m *managed) sendMessage(topic, fields string) string {
	m.T.Helper()

	request := fmt.Sprintf(`{"topic": %q, "shard_key": "key-0", %s}`, topic, fields)
	a := m.replicas[0].MustPost("/v1/messages", request, http.StatusCreated)

	var receipt struct {
		MessageIDs []string `json:"message_ids"`
	}
	if err := json.Unmarshal([]byte(a.Raw), &receipt); err != nil {
		m.T.Fatal(err)
	}
	m.withoutRow = append(m.withoutRow, receipt.MessageIDs...)

	return a.Raw
}

// awaitDelivered waits until the service calls each committed message delivered.
func (m *managed) awaitDelivered() {
	m.T.Helper()

	const open = `SELECT (SELECT count(*) FROM txsvc.published)
		+ (SELECT count(*) FROM txsvc.current WHERE state = 'committed' AND delivery <> 'delivered')`
	await.True(m.T, checkbackLimit, "each message is delivered", func() bool { return m.Value(open) == 0 })
}

// awaitConsumed waits until the gRPC consumers have got each committed message,
// and checks that they have got no other.
func (m *managed) awaitConsumed() {
	m.T.Helper()
	m.awaitDelivered()

	var messageIDs map[string]string // by id
	const query = `SELECT json_object_agg(id, uniq_key) FROM txsvc.current WHERE state = 'committed'`
	if err := m.DB.QueryRow(m.T.Context(), query).Scan(&messageIDs); err != nil {
		m.T.Fatal(err)
	}
	want := slices.AppendSeq(slices.Clone(m.withoutRow), maps.Keys(messageIDs))

	await.Success(m.T, checkbackLimit, func() error {
		missing := slices.Clone(want)
		for _, got := range m.java.Messages() {
			missing = slices.DeleteFunc(missing, func(id string) bool { return id == got.ID })
		}
		if len(missing) > 0 {
			return fmt.Errorf("the consumers lack %d of %d messages: %v", len(missing), len(want), missing)
		}
		return nil
	})

	for _, got := range m.java.Messages() {
		messageID, hasRow := messageIDs[got.ID]
		switch {
		case !slices.Contains(want, got.ID):
			m.T.Errorf("a consumer got %+v, which has not committed", got)
		case hasRow && (got.MessageID != messageID || !strings.HasPrefix(got.ShardKey, "key-")):
			m.T.Errorf("a consumer got %+v, want the message id %s and a shard key", got, messageID)
		}
	}
}

// wantQueuesOfGET checks that each message of the TRANSACTION topic is in the
// queue that GET names. It returns the number of extra copies.
func (m *managed) wantQueuesOfGET() (copies int) {
	m.T.Helper()

	reader := *m.Env
	reader.Topic = "transaction"
	queues := make(map[int]bool)
	for id, list := range reader.Visible() {
		if list[0].Properties.Get("TX_ID") == "" {
			continue
		}
		copies += len(list) - 1

		a, err := m.replicas[0].Get(id)
		for _, got := range list {
			if err != nil || a.Queue.Broker == "" || a.Queue.ID != int(got.QueueID) {
				m.T.Errorf("%s is in queue %d, and GET says %s, %v", id, got.QueueID, a.Raw, err)
			}
		}
		queues[a.Queue.ID] = true
	}

	if len(queues) < 2 {
		m.T.Errorf("got messages in the queues %v, want several", queues)
	}
	return copies
}

func (m *managed) metric(prefix string) (sum int) {
	for _, s := range m.replicas {
		sum += int(s.Metric(prefix))
	}
	return sum
}

// TestTopicTypesBehindProxy: one service sends to topics of all types, through a
// proxy that checks them. The steps build on each other, and share one stack,
// because its start takes longer than they do.
func TestTopicTypesBehindProxy(t *testing.T) {
	t.Parallel()

	for _, version := range []string{rig.BaselineVersion, devstack.RocketMQVersion} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			m := newManaged(t, version)

			m.testEachType()
			m.testNullQueues()
			m.testRefusedSettings()
			m.testLostCommits()
			m.testSwitchFromJava()
		})
	}
}

// testEachType: consumers get each committed message once, and no other.
func (m *managed) testEachType() {
	m.sendEachWay("transaction", "calm")
	m.sendEachWay("normal", "calm")
	m.replicas[1].MustPost("/v1/transactions", managedRequest("fifo", "calm-fifo", 1), http.StatusCreated)

	delayed := fmt.Sprintf(`"body": 1, "deliver_at": %q`, time.Now().Add(5*time.Second).Format(time.RFC3339))
	m.sendMessage("delay", delayed)

	for _, request := range []string{
		`{"topic": "delay", "shard_key": "k", "body": 1}`,
		`{"topic": "normal", "shard_key": "k", ` + delayed + `}`,
		`{"topic": "transaction", "shard_key": "k", ` + delayed + `}`,
	} {
		if a := m.replicas[0].MustPost("/v1/messages", request, http.StatusBadRequest); !strings.Contains(a.Raw, "DELAY") {
			m.T.Errorf("%s: got %s, want a refusal that names the type DELAY", request, a.Raw)
		}
	}

	m.awaitConsumed()
	if copies, announced := m.wantQueuesOfGET(), m.metric("txsvc_duplicates_suspected_total"); copies > announced {
		m.T.Errorf("got %d copies, of which %d were announced", copies, announced)
	}
}

// testNullQueues: no answer names a queue in the NORMAL topic.
func (m *managed) testNullQueues() {
	s := m.replicas[0]
	page := func(path string) string {
		_, text := s.Page(path)
		return text
	}
	command, err := servicetest.Command(m.T, []string{m.setting, "TXSVC_CONFIG=" + m.Config},
		"route", "normal", "--key", "k", "--json")
	if err != nil {
		m.T.Errorf("txsvc route: %v: %s", err, command)
	}

	for name, answer := range map[string]string{
		"POST":        s.MustPost("/v1/transactions", managedRequest("normal", "null", 1), http.StatusCreated).Raw,
		"GET":         page("/v1/transactions/calm-normal-0"),
		"list":        page("/v1/transactions?topic=normal"),
		"consumers":   page("/v1/transactions/calm-normal-0/consumers"),
		"receipt":     m.sendMessage("normal", `"body": 1`),
		"preview":     s.MustPost("/v1/routes/preview", `{"kind": "normal", "shard_key": "k"}`, http.StatusOK).Raw,
		"txsvc route": command,
	} {
		if !strings.Contains(answer, `"queue":null`) || strings.Contains(answer, `"queue":{`) {
			m.T.Errorf("%s: got %s, want only null queues", name, answer)
		}
	}

	for _, path := range []string{"/v1/topics/normal/queues", "/v1/topics/normal/usage"} {
		if got := page(path); !strings.Contains(got, `"broker":"broker-a"`) || strings.Contains(got, `"broker":"proxy"`) {
			m.T.Errorf("%s: got %s, want only the broker's queues", path, got)
		}
	}

	if got := strings.Count(s.Log.String(), "selectors have no effect"); got != 1 {
		m.T.Errorf("the log says %d times that selectors have no effect, want once", got)
	}
}

// testRefusedSettings: serve, check-config, doctor and a reload refuse settings
// that a topic's type cannot honour.
func (m *managed) testRefusedSettings() {
	const ordered = "topics: {normal: {ordered: true}, transaction: {ordered: true}}\n"
	settings := []string{
		m.setting, "TXSVC_DATABASE_URL=" + m.DatabaseURL, "TXSVC_LISTEN=127.0.0.1:0",
		"TXSVC_CONFIG=" + m.WriteConfig(ordered),
	}

	for _, args := range [][]string{{"serve"}, {"check-config", "--topics"}, {"doctor"}} {
		out, err := servicetest.Command(m.T, settings, args...)
		out = strings.Join(strings.Fields(out), " ")
		for _, want := range []string{
			"topic normal has the type NORMAL", "topic transaction has the type TRANSACTION", "remove `ordered`",
		} {
			if err == nil || !strings.Contains(out, want) {
				m.T.Errorf("txsvc %s: got %v and %s, want a failure with %q", args[0], err, out, want)
			}
		}
	}

	file := m.WriteConfig("topics: {normal: {}}\n")
	s := m.Start(m.setting, "TXSVC_CONFIG="+file).Ready()
	if err := os.WriteFile(file, []byte(ordered), 0o600); err != nil {
		m.T.Fatal(err)
	}
	s.Signal(syscall.SIGHUP)
	s.AwaitLog("has the type NORMAL, where", 1)
	s.MustPost("/v1/routes/preview", `{"topic": "normal", "shard_key": "k"}`, http.StatusOK)
	s.Stop()
}

// testLostCommits: the broker never gets some commits, and then the proxy and
// the senders die. Check-backs to a surviving and a new replica deliver the messages.
func (m *managed) testLostCommits() {
	m.link.LoseCommits(true)
	m.sendEachWay("transaction", "lost")
	const largeBody = 4<<20 - 200 // its check-back exceeds gRPC's default limit
	m.sendMessage("transaction", fmt.Sprintf(`"body": %q`, strings.Repeat("x", largeBody)))
	m.awaitDelivered()
	m.proxy.Kill()
	m.link.LoseCommits(false)

	lost := m.link.LostCommits()
	if lost < 40 {
		m.T.Fatalf("got %d lost commits, want at least 40", lost)
	}

	announced := int(m.replicas[0].Metric("txsvc_duplicates_suspected_total"))
	m.replicas[0].Kill()
	m.replicas[0] = m.Start(m.setting) // it learns the types only after its start
	if err := m.proxy.Start(m.T.Context()); err != nil {
		m.T.Fatal(err)
	}

	m.awaitConsumed()
	for i, s := range m.replicas {
		if s.Metric(`txsvc_checkbacks_total{answer="commit"`) == 0 {
			m.T.Errorf("replica %d has answered no check-back", i)
		}
	}

	announced += m.metric("txsvc_duplicates_suspected_total")
	if copies := m.wantQueuesOfGET(); announced < lost || copies > announced {
		m.T.Errorf("got %d announcements for %d lost commits and %d copies", announced, lost, copies)
	}
}

// testSwitchFromJava: the gRPC client's transactional producer hands the topic
// over to txsvc under traffic. Both leave half messages open, and each is asked
// about those of the other.
func (m *managed) testSwitchFromJava() {
	m.java.Produce("transaction")
	m.link.LoseCommits(true)

	const orders = 60
	for i := range orders {
		id := fmt.Sprint("switch-", i)
		if i < orders/2 || i%2 == 0 && i < orders-10 { // the old pods leave one by one
			commits := i%3 != 0
			m.java.Order(id, commits, i%5 == 0)
			if commits {
				m.withoutRow = append(m.withoutRow, id)
			}
			continue
		}

		m.Exec(fmt.Sprintf(`SELECT txsvc.publish('transaction', 'key-%d', '{}'::json, id => '%s')`, i, id))
	}

	m.awaitConsumed()
	if got := m.metric(`txsvc_checkbacks_total{answer="other_producer"`); got == 0 {
		m.T.Error("txsvc was never asked about a half message of Java")
	}
	if !slices.ContainsFunc(m.java.Asked(), func(host string) bool { return strings.HasPrefix(host, "txsvc@") }) {
		m.T.Error("Java was never asked about a half message of txsvc")
	}
	for _, s := range m.replicas {
		if _, got := s.Page("/readyz"); strings.Contains(got, "degraded") {
			m.T.Errorf("got %s, want a service that another producer does not degrade", got)
		}
	}
}
