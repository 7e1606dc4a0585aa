package tools

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestConsole uses the console only with the keyboard: it logs in, follows the
// numbers to their lists, redelivers a message, and decides in a participant's
// place.
func TestConsole(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	e.Exec(`CREATE TABLE refunds (n int CHECK (n > 0))`)
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, tag: <i>created</i>, local: {handler: orders}}
  payment: {topic: %[1]s, local: {external: {expires_after: 1h}}}
  refund: {topic: %[1]s, local: {sql: "INSERT INTO refunds VALUES ((@payload->>'n')::int)"}}
  reserve: {topic: %[1]s, local: {sql: [{check: SELECT 1 WHERE false, message: no tea, reason: out_of_stock}]}}
`, e.Topic))

	file := filepath.Join(t.TempDir(), "keys.yaml")
	key := servicetest.NewKey(t, file, "on-call", "--scope", "submit,read,read:payload,operate")
	tenantKey := servicetest.NewKey(t, file, "acme", "--scope", "read", "--tenant", "acme")
	s := e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()

	post := func(path, body string, want int) {
		t.Helper()
		request := s.Request(path, body)
		request.Header.Set("Authorization", "Bearer "+key)
		if a, err := s.Do(request); err != nil || a.HTTPStatus != want {
			t.Fatalf("got %s (%v), want %d", a.Raw, err, want)
		}
	}

	for range 32 {
		post("/v1/orders", servicetest.Order("", "customer-1879654321098765433"), http.StatusCreated)
	}
	post("/v1/orders", servicetest.Order("o-1", "<b>acme</b>"), http.StatusCreated)
	post("/v1/transactions", `{"kind": "refund", "id": "r-1", "shard_key": "acme", "payload": {"n": 0}}`,
		http.StatusUnprocessableEntity)
	post("/v1/transactions", `{"kind": "payment", "id": "p-1", "shard_key": "acme",
		"payload": {"id":1879654321098765433,"2":1.10,"1":[1e400,{},"a\",}"],"result":null}}`, http.StatusCreated)
	await.True(t, servicetest.ReadyTimeout, "the order is delivered", func() bool {
		return e.Value(`SELECT count(*) FROM txsvc.current WHERE id = 'o-1' AND delivery = 'delivered'`) == 1
	})

	c := openConsole(t, s, "Asia/Tokyo")
	c.shows("API key or token")
	c.check("login")
	c.enter("wrong")
	await.True(t, servicetest.ReadyTimeout, "the key is refused", func() bool {
		return c.value(`!!document.querySelector("[role=alert]")`) == "true"
	})

	c.enter(key)
	c.shows("All is well.", "Committed 33 33 in the last day",
		"Refused 1 1 in the last day", "Failed 0", "Times are in GMT+9")
	chart := c.value(`document.querySelector(".plot:has(canvas)").ariaLabel`)
	if !strings.HasPrefix(chart, "Committed: transactions up to ") {
		t.Errorf("got the chart %q, want committed transactions", chart)
	}
	c.check("overview")

	c.press("Last day")
	c.shows("Committed 33 33 in the last hour", "steps of 15 min")
	c.press("Refused")
	c.shows("rejected 1 ")
	c.press("1")
	c.shows("r-1 Rolled back", "1 transaction, newest first")

	c.open("overview")
	c.shows("Committed 33")
	c.press("Committed")
	c.shows("33 transactions, newest first")
	row := "order.create " + e.Topic + " <i>created</i>"
	c.shows("Kind Topic Tag", row)
	c.check("transactions")

	c.screen(390, 844, "light")
	c.shows(row)
	if got, _ := strconv.Atoi(c.value(`document.documentElement.scrollHeight`)); got > 2600 {
		t.Errorf("33 rows are %d px tall on a phone, want at most 2600", got)
	}
	c.screen(1366, 768, "light")

	c.press("o-1")
	c.shows("What happened", "<b>acme</b>", "The topic has no consumer group.")
	c.press("Redeliver")
	c.shows("Reason, for the audit record")
	c.enter("größer erlaubt")
	c.shows("The message is in its queue, so nothing was sent.")
	if got := e.Value(`SELECT count(*) FROM txsvc.audit WHERE target = 'o-1' AND reason = 'größer erlaubt'`); got != 1 {
		t.Errorf("got %d audit records with the reason, want 1", got)
	}

	post("/v1/transactions", `{"kind": "reserve", "id": "r-2", "shard_key": "acme", "payload": {}}`,
		http.StatusUnprocessableEntity)
	c.open("transactions/r-2")
	c.shows("Reason out_of_stock")

	e.Exec(`SELECT txsvc.schedule('` + e.Topic + `', 'acme', '<b>größer</b>', n * interval '1 day', id => 'later-' || n,
		keys => ARRAY['order-' || n], properties => '{"shop": "7"}') FROM generate_series(1, 2) AS n`)
	c.open("transactions")
	c.shows("later-1 Scheduled")
	c.press("Scheduled")
	c.shows("later-1 Scheduled Due", "2 scheduled messages, earliest first")
	c.check("scheduled")

	c.press("later-") // the first in the list
	c.shows("What happened", "later-1 Scheduled Cancel message", "Payload <b>größer</b>")
	c.press("Cancel message")
	c.shows("Reason, for the audit record")
	c.enter("paid by phone")
	c.shows("later-1 Cancelled", "paid by phone")
	if got := strings.Count(c.value(`document.body.innerText`), "message was cancelled"); got != 1 {
		t.Errorf("got the cancellation %d times, want it once", got)
	}

	c.open("transactions")
	c.shows("later-2 Scheduled")
	c.value(`document.querySelector("[type=search]").value = "order-2"`)
	c.press("Find key")
	c.shows("1 transaction, newest first")
	c.press("later-2")
	c.shows("Keys order-2", `Properties { "shop": "7" }`)

	// The broker asks about the half message of the transaction that nobody has
	// decided.
	c.reopen("half-messages", "p-1", "prepared, ")
	c.check("half-messages")
	c.press("Commit or roll back")
	c.shows(`{ "id": 1879654321098765433, "2": 1.10, "1": [ 1e400, {}, "a\",}" ], "result": null }`)
	c.check("prepared")
	c.press("Commit")

	c.shows("Reason, for the audit record")
	c.enter("their database says so")
	c.shows("It was decided")

	// The key of a tenant does not see the counts of others.
	c.press("Log out")
	c.shows("API key or token")
	c.enter(tenantKey)
	c.shows("No transaction has this id.")
	c.open("overview")
	c.shows("All is well.", "The counts cover all tenants")
}

// consoleIncident is a service with a broker that the test may break, and its
// console.
type consoleIncident struct {
	*servicetest.Env
	stack *devstack.Stack
	s     *servicetest.Service
	c     *consoleTab
}

// TestConsoleIncidents follows four incidents from the sentence at the top of
// the overview to their end.
func TestConsoleIncidents(t *testing.T) {
	t.Parallel()
	stack, databaseURL := stacktest.Lent(t, devstack.Options{
		BrokerConfig: map[string]string{"maxMessageSize": "65536"},
	})
	e := servicetest.NewEnvOn(t, databaseURL, stack.Nameservers())
	e.UseDeadlines()
	orders := e.Topic + "-2"
	if err := e.MQ.Admin().CreateTopic(t.Context(), orders, 2); err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, local: {handler: orders}}
topics: {%[1]s: {}, %[2]s: {ordered: true}}
`, orders, e.Topic))

	i := &consoleIncident{Env: e, stack: stack, s: e.Start().Ready()}
	e.AwaitTopic()

	i.parkedMessages()
	i.consumers()
	i.frozenBroker()
	i.emptyStore(orders)
}

// begin opens the console in a new browser, so that each incident has its own
// time limit.
func (i *consoleIncident) begin() *consoleTab {
	if i.c != nil {
		i.c.must(nil, chromedp.Cancel(i.c.ctx))
	}

	i.c = openConsole(i.T, i.s, "UTC")
	return i.c
}

func (i *consoleIncident) parkedMessages() {
	i.Publish(`'acme', repeat('x', 100000), id => 'large-1'`)
	i.Publish(`'acme', '{}', id => 'behind'`)
	i.Publish(`'globex', repeat('x', 100000), id => 'large-2'`)

	c := i.begin()
	c.shows("2 messages are parked.", "Waiting now 3", "Parked now 2")
	c.check("overview-parked")
	c.press("Waiting now")
	c.shows("3 transactions", "Blocked by large-1")
	c.check("waiting")

	c.press("behind")
	c.shows("What happened", "Blocked by large-1")
	c.check("blocked")
	c.press("large-1")
	c.shows("large-1 Parked Redeliver", "the body has 100000 bytes, and the limit is 65536 bytes")

	c.open("overview")
	c.shows("Parked now 2")
	c.press("Parked now")
	c.shows("2 transactions", "Redeliver all")

	i.Exec(`UPDATE txsvc.transactions SET body = '{}' WHERE id LIKE 'large-%'`) // removes the reason for the refusal
	c.press("Redeliver all")
	c.shows("Redeliver 2 parked messages", "large-1 large-2")
	c.check("dry-run")
	if got := i.Value(`SELECT count(*) FROM txsvc.transactions WHERE lease_until = 'infinity'`); got != 2 {
		i.T.Errorf("got %d parked messages after the dry run, want 2", got)
	}
	c.enter("they are smaller now")
	c.shows("The service tries 2 messages again.")

	i.s.AwaitDelivery("behind")
	i.s.AwaitDelivery("large-2")
	c.open("overview")
	c.shows("All is well.", "Waiting now 0")
}

func (i *consoleIncident) consumers() {
	c := i.c
	q := i.s.AwaitDelivery("behind").Queue
	for id := range servicetest.Queues {
		end, err := i.MQ.Reader().MaxOffset(i.T.Context(), q.Broker, i.Topic, id)
		c.must(nil, err)
		for group, offset := range map[string]int64{"billing": end, "mail": 0} {
			c.must(nil, i.MQ.Admin().SetConsumerOffset(i.T.Context(), q.Broker, group, i.Topic, id, offset))
		}
	}

	c.reopen("transactions/behind", "billing Passed", "mail Not yet")
	c.check("consumers")

	c.reopen("queues", i.Topic+" 4 queues", "no kinds", "2 keys in 3 messages", "billing – 0",
		fmt.Sprintf("mail %s:%d 3", q.Broker, q.ID))
	got := c.value(`[...document.querySelector("table").querySelectorAll(".share")]
		.reduce((sum, e) => sum + parseInt(e.textContent), 0)`)
	if got != "100" {
		i.T.Errorf("the shares of the keys add up to %s%%, want 100%%", got)
	}

	c.press("Where does a shard key go?")
	c.value(`(document.querySelector("select").value = "topic ` + i.Topic +
		`", document.querySelector("[name=shard_key]").focus())`)
	c.enter("acme")
	c.shows(fmt.Sprintf("acme goes to %s:%d", q.Broker, q.ID))
	c.check("queues")

	// The group catches up, because the overview would warn about it.
	for id := range servicetest.Queues {
		end, err := i.MQ.Reader().MaxOffset(i.T.Context(), q.Broker, i.Topic, id)
		c.must(nil, err)
		c.must(nil, i.MQ.Admin().UpdateConsumerOffset(i.T.Context(), q.Broker, "mail", i.Topic, id, end))
	}
}

func (i *consoleIncident) frozenBroker() {
	c := i.begin()
	c.shows("All is well.")

	i.stack.Broker(0).Pause()
	c.open("half-messages")
	c.shows("Asking the brokers for their half messages")
	c.shows("Not all of broker-a is shown")
	c.open("queues")
	c.shows("Broker broker-a does not answer.", "broker-a:0 No answer", "2 keys in 3 messages")
	c.check("queues-frozen")

	for range 20 {
		i.s.Unavailable(servicetest.Order("", "acme"), "broker_unavailable")
	}
	c.open("overview")
	c.shows("Failed 20", "Check the broker", "20 requests failed")
	c.check("overview-frozen")
	c.press("Failed")
	c.shows("broker_unavailable 20")
	c.check("failed")
}

func (i *consoleIncident) emptyStore(orders string) {
	i.stack.Broker(0).Kill()
	i.c.must(nil, os.RemoveAll(filepath.Join(i.stack.Dir(), "rocketmq", devstack.BrokerName(0), "store")))
	i.c.must(nil, i.stack.Broker(0).Start(i.T.Context()))

	for topic, n := range map[string]int{i.Topic: servicetest.Queues, orders: 2} {
		await.Success(i.T, servicetest.ReadyTimeout, func() error {
			return i.MQ.Admin().CreateTopic(i.T.Context(), topic, n)
		})
	}

	c := i.begin()
	c.shows("Broker broker-a has lost messages. Choose the time")
	c.press("Show repairs")
	c.shows("came back with an empty store", "Waits for an operator", "txsvc reconcile --since ")

	c.press("Begin at the loss")
	c.press("Compare")
	c.shows("3 messages compared: 3 missing.", "behind Missing")
	c.check("repairs")

	c.press("Repair…")
	c.shows("Reason, for the audit record")
	c.enter("a new disk")
	c.shows("3 sent again", "Decided by an operator")
	await.True(i.T, servicetest.RecoverLimit, "the messages are back", func() bool { return len(i.Visible()) == 3 })

	// An empty store has no offsets, so the browser supplies a loss with a
	// group that is ahead of the cut.
	c.value(`void (window.fetch = async () => Response.json({items: [{
		broker: "broker-a", state: "repaired", missing: 40, without_body: 0,
		groups: [{group: "billing", topic: "orders", queue: {broker: "broker-a", id: 3}, offset: 90, cut: 60}]}]}))`)
	c.shows("were ahead of the cut", "billing orders broker-a:3 90 60")
}

// TestConsoleTypes: the scripts of the console have no type errors.
func TestConsoleTypes(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../internal/http/console/static/*.js")
	if err != nil || len(files) < 5 {
		t.Fatalf("got the files %v (%v)", files, err)
	}

	args := strings.Fields("--noEmit --allowJs --checkJs --strict --target es2022 --module es2022 " +
		"--moduleResolution bundler --lib es2022,dom,dom.iterable")
	if out, err := exec.CommandContext(t.Context(), "tsc", append(args, files...)...).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
