//go:build full || long

package commands

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/client"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

const blockedKinds = `
topics: {%[1]s: {ordered: true}}
kinds:
  half: {topic: %[1]s, ordered: true, local: {sql: "SELECT 1"}}
  outbox: {topic: %[1]s, ordered: true, delivery: outbox, local: {sql: "SELECT 1"}}
  parent: {topic: %[1]s, ordered: true, local: {sql: "SELECT 1"}, messages: [{topic: %[1]s, shard_key: k, body: /payload}]}
`

// TestOnCall follows an operator from messages that wait behind a parked one,
// through an outage of the broker, to their consumers.
func TestOnCall(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	e.UseDeadlines()
	e.Config = e.WriteConfig(fmt.Sprintf(blockedKinds, e.Topic))
	s := e.Start().Ready()
	e.AwaitTopic()

	c, err := client.New(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	o := onCall{e, s, c}

	o.post("half", "first", "k")
	first := s.AwaitDelivery("first")
	if _, err := e.DB.Exec(t.Context(), `INSERT INTO txsvc.transactions
		(id, kind, state, delivery, shard_key, topic, tag, broker, queue_id, selector, reason,
			uniq_key, commit_log_offset, queue_offset, body, created_at, decided_at,
			lease_until, last_error, outbox, ordered, seq)
		VALUES ('head', 'outbox', 'committed', 'pending', 'k', $1, '', 'broker-a', $2, '', '',
			upper(md5($1)), -1, -1, '{}', now(), now(),
			'infinity', 'too large', true, true, nextval('txsvc.seq'))`, e.Topic, first.Queue.ID); err != nil {
		t.Fatal(err)
	}

	o.post("half", "half", "k")
	o.post("outbox", "outbox", "k")
	further := o.post("parent", "parent", "other").Messages[1].ID
	behind := []string{"half", "outbox", further, e.Publish(`'k', '{}'`), e.Publish(`'k', '{}', id => 'chosen'`)}
	o.wantBlocked(behind)

	stack.Broker(0).Pause()
	defer stack.Broker(0).Resume()
	const countNamingBroker = `SELECT count(*) FROM txsvc.transactions WHERE last_error LIKE '%route gone%'`
	await.True(t, servicetest.RecoverLimit, "the rows name the silent broker", func() bool {
		return o.count(countNamingBroker) == len(behind)
	})

	took := await.Measure(func() {
		o.wantCommand("tx get first", `consumers +not known: broker broker-a does not answer\n$`)
		e2e.WantPage(s, "/v1/topics/"+e.Topic+"/usage",
			`"messages":8,.*"groups":\[\],"complete":false,"detail":"broker broker-a does not answer"`)
	})
	if took > 9*time.Second { // without a limit of its own, each request would wait 5 s
		t.Errorf("two answers about a silent broker took %s", took)
	}

	stack.Broker(0).Resume()
	o.wantBlocked(behind)
	await.True(t, servicetest.RecoverLimit, "no row names the broker", func() bool {
		return o.count(countNamingBroker) == 0
	})

	o.wantCommand("tx list --delivery pending",
		`  half\n  delayed: the earlier message head of this topic and shard key is parked`)
	o.wantCommand("tx list --parked", `^CREATED.*\n.* head\n  undeliverable: too large\n$`)
	e2e.WantPage(s, "/v1/transactions/half/consumers",
		`"offset":null,"groups":\[\],"complete":false,"detail":"the message is not known to be visible`)
	o.wantCommand("tx redeliver --parked --dry-run --reason counting", `would be tried again: 1;`)
	o.wantBlocked(behind)

	o.wantCommand("tx redeliver --parked --reason fixed", `are tried again: 1\n$`)
	for _, id := range behind {
		s.AwaitDelivery(id)
	}
	if n := o.count(`SELECT count(*) FROM txsvc.audit WHERE reason = 'fixed'`); n != 1 {
		t.Errorf("got %d audit records of the action, want 1", n)
	}

	o.wantConsumers(first.Queue.ID, further)
}

// onCall has the means of an operator.
type onCall struct {
	*servicetest.Env
	s   *servicetest.Service
	api *client.Client
}

func (o onCall) post(kind, id, key string) servicetest.Answer {
	o.T.Helper()
	return o.s.MustPost("/v1/transactions", e2e.CountedRequest(kind, id, key), http.StatusCreated)
}

func (o onCall) count(query string) (n int) {
	o.T.Helper()
	if err := o.DB.QueryRow(o.T.Context(), query).Scan(&n); err != nil {
		o.T.Fatal(err)
	}
	return n
}

func (o onCall) wantCommand(args, want string) {
	o.T.Helper()
	if err := o.checkCommand(args, want); err != nil {
		o.T.Error(err)
	}
}

// awaitCommand is for commands that show consumers. The service waits only 2 s
// for the broker, and then reports that it does not know them.
func (o onCall) awaitCommand(args, want string) {
	o.T.Helper()
	await.Success(o.T, servicetest.ReadyTimeout, func() error { return o.checkCommand(args, want) })
}

func (o onCall) checkCommand(args, want string) error {
	o.T.Helper()
	out, err := servicetest.Command(o.T, []string{"TXSVC_URL=" + o.s.URL}, strings.Fields(args)...)
	if err != nil || !regexp.MustCompile(want).MatchString(out) {
		return fmt.Errorf("txsvc %s: got %s (%v), want %s", args, out, err, want)
	}
	return nil
}

// wantBlocked checks that the messages name the parked one, by id, in the list,
// and in the transaction "parent".
func (o onCall) wantBlocked(ids []string) {
	o.T.Helper()
	want := client.TransactionError{
		Code:      client.ReasonDelayed,
		BlockedBy: "head",
		Message:   "the earlier message head of this topic and shard key is parked, and waits for an operator",
	}

	page, err := o.api.ListPage(o.T.Context(), client.Filter{Delivery: client.DeliveryPending}, "")
	if err != nil {
		o.T.Fatal(err)
	}

	reasons := map[string]*client.TransactionError{}
	for _, id := range ids {
		reasons["by id: "+id] = o.get(id).Error
		reasons["listed: "+id] = nil
		for _, item := range page.Items {
			if item.ID == id {
				reasons["listed: "+id] = item.Error
			}
		}
	}
	reasons["in its parent"] = o.get("parent").Messages[1].Error

	for name, got := range reasons {
		if got == nil || *got != want {
			o.T.Errorf("%s: got the reason %+v, want %+v", name, got, want)
		}
	}
}

func (o onCall) get(id string) *client.Transaction {
	o.T.Helper()
	got, err := o.api.Get(o.T.Context(), id)
	if err != nil {
		o.T.Fatal(err)
	}
	return got
}

// wantConsumers lets one group pass the further message, and stops another
// group right before it.
func (o onCall) wantConsumers(queueID int, further string) {
	o.T.Helper()
	ctx := o.T.Context()
	at := o.AwaitOneMessage(further).QueueOffset
	await.Success(o.T, servicetest.RecoverLimit, func() error { // the broker's index follows its queue
		got, err := o.api.Consumers(ctx, further)
		found := err == nil && got.Complete && *got.Offset == at
		if !found || len(got.Groups) > 0 {
			return fmt.Errorf("without groups: got %+v, %v, want the offset %d", got, err, at)
		}
		return nil
	})

	for group, offset := range map[string]int64{"ahead": at + 1, "before": at} {
		if err := o.MQ.Admin().SetConsumerOffset(ctx, "broker-a", group, o.Topic, queueID, offset); err != nil {
			o.T.Fatal(err)
		}
	}
	o.awaitCommand("tx get parent", fmt.Sprintf(
		`%[1]s: ahead has passed the message \(group at offset %[3]d, message at %[2]d\)\n`+
			`consumers +%[1]s: before has not passed the message`, further, at, at+1))
	o.awaitCommand("tx get half", `consumers +ahead has passed .*\nconsumers +before has passed `)
	o.awaitCommand("tx get chosen", `consumers +ahead has not passed .*\nconsumers +before has not passed `)

	var usage struct {
		Complete bool
		Queues   []struct {
			ID, Messages int
			Share        float64 `json:"key_share"`
		}
		Groups []struct{ Queues []struct{ ID, Lag int } }
	}
	var page string
	await.Success(o.T, servicetest.ReadyTimeout, func() error { // the same 2 s apply here
		_, page = o.s.Page("/v1/topics/" + o.Topic + "/usage")
		if !strings.Contains(page, `"complete":true`) {
			return fmt.Errorf("got %s, want a complete answer", page)
		}
		return nil
	})

	err := json.Unmarshal([]byte(page), &usage)
	listsAll := len(usage.Queues) == servicetest.Queues && len(usage.Groups) == 2
	if err != nil || !usage.Complete || !listsAll {
		o.T.Fatalf("got %s (%v), want %d queues and 2 groups", page, err, servicetest.Queues)
	}

	if got := usage.Queues[queueID]; got.Messages != 7 || got.Share != 0.5 {
		o.T.Errorf("got %+v, want 7 messages and one of the two keys", got)
	}
	for i, want := range []int{2, 3} { // two published messages follow the further one
		if lag := fmt.Sprintf("{%d %d}", queueID, want); !strings.Contains(fmt.Sprint(usage.Groups[i].Queues), lag) {
			o.T.Errorf("group %d: got %v, want the queue and lag %s", i, usage.Groups[i].Queues, lag)
		}
	}
}
