package ways

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/manual"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

const schedulingKinds = `topics: {%[1]s: {ordered: true}}
kinds:
  later:
    topic: %[1]s
    ordered: true
    local: {sql: select 1}
    messages: [{topic: %[1]s, delay: 30m, id: [expire-, /payload/order]}]
  timed:
    topic: %[1]s
    ordered: true
    local: {sql: select 1}
    messages: [{topic: %[1]s, deliver_at: /payload/at, id: [remind-, /payload/order], tag: reminder}]
  twice:
    topic: %[1]s
    ordered: false
    local: {sql: select 1}
    messages: [{topic: %[1]s, each: /payload, delay: 1h, id: [item-, /item]}]
`

// TestKindSchedules: a kind's message waits for its time, and an operator can
// list and cancel it.
func TestKindSchedules(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(schedulingKinds, e.Topic))
	s := e.Start().Ready()

	post := func(kind, payload string, status int) servicetest.Answer {
		t.Helper()
		return s.MustPost("/v1/transactions",
			fmt.Sprintf(`{"kind": %q, "shard_key": "k", "payload": %s}`, kind, payload), status)
	}
	tx := func(args ...string) (string, error) {
		return servicetest.Command(t, []string{"TXSVC_URL=" + s.URL}, append([]string{"tx"}, args...)...)
	}

	// The scheduled message holds up neither its parent nor its key.
	parent := s.AwaitDelivery(post("later", `{"order": 1}`, http.StatusCreated).ID)
	if !strings.Contains(parent.Raw, `"delivery":"pending","deliver_at":"`) {
		t.Errorf("got %s, want a pending further message with deliver_at", parent.Raw)
	}

	at := time.Now().Add(time.Second).Truncate(time.Millisecond)
	local := at.In(time.FixedZone("", 8*3600)).Format(time.RFC3339Nano)
	timed := post("timed", `{"order": 2, "at": "`+local+`"}`, http.StatusCreated)

	var shown struct {
		DeliverAt time.Time `json:"deliver_at"`
	}
	if err := json.Unmarshal([]byte(s.AwaitDelivery("remind-2").Raw), &shown); err != nil ||
		shown.DeliverAt.Before(at) {
		t.Errorf("got deliver_at %s (%v), want %s", shown.DeliverAt, err, at)
	}
	m := e.AwaitOneMessage("remind-2")
	if time.UnixMilli(m.StoredAt).Before(at) || m.Properties.Get("TX_PARENT") != timed.ID {
		t.Errorf("got a message at %s with %v, want one of %s from %s on",
			time.UnixMilli(m.StoredAt), m.Properties, timed.ID, at)
	}

	for payload, want := range map[string]string{
		`{"order": 3}`: "/payload/at",
		`{"order": 3, "at": "2030-01-31T09:00:00"}`:  "must be a time with its zone",
		`{"order": 3, "at": "2999-01-31T09:00:00Z"}`: "at most ten years",
		`{"at": "2030-01-31T09:00:00Z"}`:             "/payload/order",
	} {
		if a := post("timed", payload, http.StatusBadRequest); !strings.Contains(a.Raw, want) {
			t.Errorf("%s: got %s, want %s", payload, a.Raw, want)
		}
	}

	if out, err := tx("list", "--scheduled"); err != nil || !strings.Contains(out, "expire-1") ||
		strings.Contains(out, "remind-2") {
		t.Errorf("tx list: got %s (%v), want only expire-1", out, err)
	}
	if out, err := tx("cancel", "remind-2", "--reason", "too late"); err == nil ||
		!strings.Contains(out, "delivered already") {
		t.Errorf("tx cancel: got %s (%v), want a conflict", out, err)
	}
	s.MustPost("/v1/transactions/expire-1/cancel", "", http.StatusBadRequest)
	if out, err := tx("cancel", "expire-1", "--reason", "paid by phone"); err != nil {
		t.Errorf("tx cancel: got %s (%v), want a success", out, err)
	}

	if a, err := s.Get("expire-1"); err != nil || a.Delivery != "none" || !strings.Contains(a.Raw, "paid by phone") {
		t.Errorf("got %s (%v), want the delivery none, and the reason in the history", a.Raw, err)
	}
	s.MustPost("/v1/transactions/expire-1/redeliver", "", http.StatusConflict)

	// A message's id is used once, and a request that breaks this rule is told so.
	a := post("later", `{"order": 1, "other": true}`, http.StatusUnprocessableEntity)
	if !strings.Contains(a.Raw, "TX028") {
		t.Errorf("a taken id: got %s, want TX028", a.Raw)
	}
	a = post("twice", `["a", "b", "a"]`, http.StatusBadRequest)
	if !strings.Contains(a.Raw, "/payload/2: gives two messages") {
		t.Errorf("one id for two messages: got %s, want the second one named", a.Raw)
	}

	if got := e.Value(`SELECT count(*) FROM txsvc.audit
		WHERE target = 'expire-1' AND reason = 'paid by phone' AND outcome = 'done'`); got != 1 {
		t.Errorf("got %d audit records, want 1", got)
	}
}

// TestAtomicWhenScheduledKilledAt: a replica dies while it publishes due
// messages, and cancellations race their times. Consumers get each message once
// and not early, unless its cancellation has succeeded.
func TestAtomicWhenScheduledKilledAt(t *testing.T) {
	t.Parallel()
	for _, point := range []string{"schedule-due", "schedule-released"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			e := e2e.WithPublishing(servicetest.NewEnv(t), true)
			e.ShortenLease()
			dying := e.Start("TXSVC_FAILPOINT=" + point).Ready()

			// The first message is cancelled for certain, and the second is not.
			const messages = 400
			e.Exec(fmt.Sprintf(`CREATE TABLE cancelled (n int);
				SELECT txsvc.schedule('%s', 'key-' || n %% 10, 'x', now() + n * interval '10 ms', id => 'm' || n)
				FROM generate_series(1, %d) AS n;
				INSERT INTO cancelled SELECT 1 WHERE txsvc.cancel('m1')`, e.Topic, messages))
			dying.AwaitDeath()
			e.Replicas(2)

			for n := 3; n <= messages; n += 2 {
				e.Exec(fmt.Sprintf(`SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
					SELECT pg_sleep_until(deliver_at + %[1]d %% 30 * interval '1 ms')
					FROM txsvc.transactions WHERE id = 'm%[1]d';
					INSERT INTO cancelled SELECT %[1]d WHERE txsvc.cancel('m%[1]d')`, n))
			}
			e2e.AwaitNothingUnsent(e)

			visible := e.Visible()
			for n := 1; n <= messages; n++ {
				id := fmt.Sprint("m", n)
				want := 1 - e.Value(fmt.Sprint(`SELECT count(*) FROM cancelled WHERE n = `, n))
				if got := len(visible[id]); got != want {
					t.Errorf("%s: got %d copies, want %d", id, got, want)
				}

				due := e.Value(`SELECT floor(extract(epoch FROM deliver_at) * 1000)::bigint
					FROM txsvc.transactions WHERE id = '` + id + `'`)
				for _, m := range visible[id] {
					if early := int64(due) - m.StoredAt; early > 0 {
						t.Errorf("%s: got it %d ms early", id, early)
					}
				}
			}
		})
	}
}

// TestSchedulingInTheManual runs the SQL of the README and of the manual.
func TestSchedulingInTheManual(t *testing.T) {
	t.Parallel()
	e := e2e.WithPublishing(servicetest.NewEnv(t), false)
	e.Start().Ready().Stop()

	for _, page := range []string{"README.md", "docs/schedule.md", "docs/testing.md"} {
		for _, block := range manual.Blocks(t, "../../../"+page, "sql") {
			e.Exec(strings.ReplaceAll(block, "'orders'", "'"+e.Topic+"'"))
		}
	}

	if got := e.Value(`SELECT count(*) FROM txsvc.transactions WHERE delivery = 'none' AND deliver_at > now()`); got != 1 {
		t.Errorf("got %d cancelled messages, want 1", got)
	}
	if got := e.Value(`SELECT count(*) FROM txsvc.unsent`); got != 1 {
		t.Errorf("got %d unsent messages, want only the moved one", got)
	}
}

func TestKindMovesAReminder(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`kinds:
  remind:
    topic: %[1]s
    local: {sql: "select txsvc.cancel('remind-1')"}
    messages: [{topic: %[1]s, deliver_at: /payload/at, id: [remind-, /payload/order]}]
`, e.Topic))
	s := e.Start().Ready()

	var payload string
	for _, at := range []string{time.Now().Add(time.Hour).Format("2006-01-02 15:04:05 -0700"), "2020-01-31T09:00+08:00[Asia/Shanghai]"} {
		payload = `{"order":1,"at":"` + at + `"}`
		s.MustPost("/v1/transactions", `{"kind": "remind", "shard_key": "k", "payload": `+payload+`}`, http.StatusCreated)
	}

	if a := s.AwaitDelivery("remind-1"); !strings.Contains(a.Raw, `"deliver_at":"2020-01-31T01:00:00`) {
		t.Errorf("got %s, want the requested time", a.Raw)
	}
	if got := string(e.AwaitOneMessage("remind-1").Body); got != payload {
		t.Errorf("got the body %s, want %s", got, payload)
	}
	if log := s.Log.String(); !strings.Contains(log, "more than ten minutes in the past") {
		t.Errorf("got no warning about the time:\n%s", log)
	}
}

// TestLockedRowStopsNoOtherKey: only the later messages of its own key wait for it.
func TestLockedRowStopsNoOtherKey(t *testing.T) {
	t.Parallel()
	e := e2e.WithPublishing(servicetest.NewEnv(t), true)
	e.Start().Ready().Stop()
	e.Publish(`'k', 'x', id => 'locked'`)
	e.Publish(`'k', 'x', id => 'behind'`)

	tx, err := e.DB.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	unlock := func() { _ = tx.Rollback(t.Context()) } // the second call fails
	defer unlock()
	if _, err := tx.Exec(t.Context(), `SELECT FROM txsvc.transactions WHERE id = 'locked' FOR UPDATE`); err != nil {
		t.Fatal(err)
	}

	s := e.Start().Ready()
	for _, id := range []string{"first", "second"} {
		e.Publish(`'other', 'x', id => '` + id + `'`)
		s.AwaitDelivery(id)
	}

	unlock()
	if e.AwaitOneMessage("locked").QueueOffset > e.AwaitOneMessage("behind").QueueOffset {
		t.Error("got the messages of the locked key out of order")
	}
}

func TestStrandedTimerIsReported(t *testing.T) {
	t.Parallel()
	e := e2e.WithPublishing(servicetest.NewEnv(t), false)
	s := e.Start().Ready()
	e.Exec(`INSERT INTO txsvc.topics (name, ordered, selector) VALUES ('removed', false, 'hash');
		SELECT txsvc.schedule('removed', 'k', 'not JSON', interval '1 hour', id => 'stranded')`)

	if a, err := s.Get("stranded"); err != nil || !strings.Contains(a.Raw, `"error":null`) {
		t.Errorf("before its time: got %s (%v), want no error", a.Raw, err)
	}

	e.Exec(`UPDATE txsvc.transactions SET deliver_at = now() - interval '2 days' WHERE id = 'stranded'`)
	const want = "the message is overdue: topic removed is not in this service's configuration"
	if a, err := s.Get("stranded"); err != nil || !strings.Contains(a.Raw, want) {
		t.Errorf("got %s (%v), want %q", a.Raw, err, want)
	}

	settings := []string{"TXSVC_DATABASE_URL=" + e.DatabaseURL, "TXSVC_NAMESERVERS=" + e.Nameservers[0], "TXSVC_CONFIG=" + e.Config}
	if out, err := servicetest.Command(t, settings, "doctor"); err == nil || !strings.Contains(out, "topic:removed") {
		t.Errorf("doctor: got %s (%v), want a problem with the topic", out, err)
	}
}
