//go:build long

package manual

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

var asShipped = flag.Bool("as-shipped", false, "TestIncidents waits as long as the shipped alerts do: some two hours")

// TestIncidents plays incidents on a real stack. Each one fires its alert, the
// steps in docs/alerts.md fix it, and the alert ends. The test uses the shipped
// alerts with shorter times.
//
//	go test ./test/e2e/manual -tags long -run TestIncidents -v
func TestIncidents(t *testing.T) {
	t.Parallel()
	p := newDrill(t)
	p.run(p.parked(), p.stuckKey(), p.skew(), p.expiredKey(), p.hungParticipant(), p.retentionBehind(), p.duplicate())
	p.run(p.scheduledLate())
	p.run(p.missingTopic())
	p.run(p.readOnly())
	p.run(p.brokerAway())
}

// drill is a service whose alerts a real Prometheus watches.
type drill struct {
	*servicetest.Env
	s          *servicetest.Service
	keyed      *servicetest.Service // another replica, which requires API keys
	keysFile   string
	stack      *devstack.Stack
	prometheus string
	limit      time.Duration // how long to wait for an alert to fire or to end
	answers    atomic.Bool   // whether the participant answers
}

// incident is a failure that fires an alert. end follows the alert's section in
// docs/alerts.md.
type incident struct {
	name, alert string
	begin, end  func()
}

// newDrill starts a service with a kind for each incident, and a Prometheus with
// the shipped rules.
func newDrill(t *testing.T) *drill {
	t.Helper()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{
		BrokerConfig: map[string]string{"maxMessageSize": "65536", "timerWheelEnable": "true"},
	})
	e.UseDeadlines()
	p := &drill{Env: e, stack: stack, limit: 2 * time.Minute, keysFile: filepath.Join(t.TempDir(), "keys.yaml")}

	for topic, queues := range map[string]int{"wide-": 8, "line-": 1, "missing-": 1} {
		if err := e.MQ.Admin().CreateTopic(t.Context(), topic+e.Topic, queues); err != nil {
			t.Fatal(err)
		}
	}

	participant := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil || !p.answers.Load() {
			<-r.Context().Done()
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"state": "committed"}`)
	}))
	t.Cleanup(participant.Close)

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, local: {handler: orders}}
  busy: {topic: wide-%[1]s, local: {sql: SELECT 1 AS one}}
  line: {topic: line-%[1]s, ordered: true, delivery: outbox, body: result, result_limit: 1MiB, local: {sql: "SELECT repeat('x', (@payload->>'size')::int) AS x"}}
  relayed: {topic: %[1]s, delivery: outbox, local: {sql: SELECT 1 AS one}}
  missing: {topic: missing-%[1]s, local: {sql: SELECT 1 AS one}}
  asked: {topic: %[1]s, local: {external: {check_url: "%[2]s", secret: {env: WEBHOOK_SECRET}, expires_after: 1h, check_after: 1s, check_every: 1s}}}
`, e.Topic, participant.URL))

	servicetest.NewKey(t, p.keysFile, "on-call", "--scope", "submit")
	settings := []string{"WEBHOOK_SECRET=" + servicetest.WebhookSecret, "TXSVC_CHECK_URL_ALLOW=127.0.0.1"}
	p.s = e.Start(settings...).Ready()
	p.keyed = e.Start(append(settings, "TXSVC_API_KEYS_FILE="+p.keysFile)...).Ready()

	targets := strings.TrimPrefix(p.s.URL, "http://") + "', '" + strings.TrimPrefix(p.keyed.URL, "http://")
	p.prometheus = e2e.StartPrometheus(t, targets, p.rules())
	return p
}

// rules returns the name of a file with the shipped alert rules. Their
// durations are shortened unless -as-shipped is set.
func (p *drill) rules() string {
	p.T.Helper()
	text, err := os.ReadFile("../../../deploy/prometheus/rules.yml")
	if err != nil {
		p.T.Fatal(err)
	}

	if *asShipped {
		p.limit = 2 * time.Hour
	} else {
		for pattern, shorter := range map[string]string{
			`for: \d+m`:   "for: 1s",
			`\[\d+[mh]\]`: "[10s]",
			`> 60\b`:      "> 1",
		} {
			text = regexp.MustCompile(pattern).ReplaceAll(text, []byte(shorter))
		}
	}

	file := filepath.Join(p.T.TempDir(), "rules.yml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		p.T.Fatal(err)
	}
	return file
}

// run begins incidents, waits for the alert of each, ends them, and waits until
// the alerts are silent.
func (p *drill) run(incidents ...incident) {
	p.T.Helper()
	began := time.Now()
	for _, i := range incidents {
		i.begin()
	}
	for _, i := range incidents {
		p.await(i, "1")
		p.T.Logf("%s: %s fires after %s", i.name, i.alert, time.Since(began).Round(time.Second))
	}

	began = time.Now()
	for _, i := range incidents {
		i.end()
	}
	for _, i := range incidents {
		p.await(i, "")
		p.T.Logf("%s: %s is silent %s after the first step of the manual",
			i.name, i.alert, time.Since(began).Round(time.Second))
	}
}

func (p *drill) await(i incident, want string) {
	p.T.Helper()
	await.Success(p.T, p.limit, func() error {
		got, err := servicetest.QueryPrometheus(p.prometheus,
			`max(ALERTS{alertstate="firing",alertname="`+i.alert+`"})`)
		if err != nil || got != want {
			return fmt.Errorf("%s: %s: got %q (%w), want %q", i.name, i.alert, got, err, want)
		}
		return nil
	})
}

// submit runs a transaction.
func (p *drill) submit(kind, id, key, payload string) {
	p.T.Helper()
	p.s.MustPost("/v1/transactions", fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %q, "payload": %s}`,
		kind, id, key, payload), http.StatusCreated)
}

// repeat calls the function in the background, with this pause before each call,
// until the test ends.
func (p *drill) repeat(pause time.Duration, do func(n int)) {
	stop := make(chan struct{})
	done := make(chan struct{})
	p.T.Cleanup(func() {
		close(stop)
		<-done
	})

	go func() {
		defer close(done)
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			case <-time.After(pause):
				do(n)
			}
		}
	}()
}

// parked: a message is larger than the broker takes.
func (p *drill) parked() incident {
	begin := func() {
		p.submit("line", "large", "k", `{"size": 100000}`)
	}

	end := func() {
		older := time.Now().Add(-2 * time.Second).UTC().Format(time.RFC3339)
		_, text := p.s.Page("/v1/transactions?delivery=pending&limit=5&created_before=" + older)
		if !strings.Contains(text, `"undeliverable"`) {
			p.T.Errorf("the list of what waits does not say why: %s", text)
		}

		p.Env.Exec(`UPDATE txsvc.transactions SET body = '{}' WHERE id = 'large'`)
		a := p.s.MustPost("/v1/redeliveries", `{"dry_run": true, "reason": "it is shorter now"}`, http.StatusOK)
		if !strings.Contains(a.Raw, `"count":1`) {
			p.T.Errorf("got %s, want one parked message", a.Raw)
		}
		p.s.MustPost("/v1/redeliveries", `{"dry_run": false, "reason": "it is shorter now"}`, http.StatusAccepted)
		p.s.AwaitDelivery("large")
	}

	return incident{"a parked message", "TxsvcMessagesParked", begin, end}
}

// stuckKey: the messages of a key wait behind the parked one.
func (p *drill) stuckKey() incident {
	begin := func() { p.submit("line", "behind", "k", `{"size": 1}`) }
	end := func() { p.s.AwaitDelivery("behind") }

	return incident{"a stuck ordered key", "TxsvcDeliveriesWait", begin, end}
}

// skew: one shard key has nearly all messages, until the client uses more
// specific keys.
func (p *drill) skew() incident {
	var finer atomic.Bool

	begin := func() {
		for n := range 40 {
			p.submit("busy", fmt.Sprint("even-", n), fmt.Sprint("customer-", n), `{}`)
		}
		p.repeat(50*time.Millisecond, func(n int) {
			key := "busy"
			if finer.Load() {
				key = fmt.Sprint("order-", n)
			}
			// Fails while the stack is broken.
			_, _ = p.s.Post("/v1/transactions", fmt.Sprintf(`{"kind": "busy", "shard_key": %q, "payload": {}}`, key))
		})
	}
	end := func() { finer.Store(true) }

	return incident{"skew", "TxsvcQueueSkew", begin, end}
}

// expiredKey: a client keeps using an expired key until it gets a new one.
func (p *drill) expiredKey() incident {
	var key atomic.Value
	key.Store(servicetest.NewKey(p.T, p.keysFile, "shop", "--scope", "submit", "--expires", "1m"))
	text, err := os.ReadFile(p.keysFile)
	if err == nil { // backdate the key instead of waiting for it to expire
		text = regexp.MustCompile(`(created|expires): 2.*`).ReplaceAll(text, []byte("$1: 2026-01-01T00:00:00Z"))
		err = os.WriteFile(p.keysFile, text, 0o600)
	}
	if err != nil {
		p.T.Fatal(err)
	}

	begin := func() {
		p.repeat(200*time.Millisecond, func(int) {
			e2e.AskService(p.keyed, key.Load().(string), "POST /v1/orders", servicetest.Order("", "k"))
		})
	}

	end := func() {
		if out, err := servicetest.Command(p.T, nil, "keys", "list", "--file", p.keysFile); err != nil ||
			!strings.Contains(out, "shop") {
			p.T.Errorf("keys list: got %s (%v), want when the key of shop expired", out, err)
		}
		key.Store(servicetest.NewKey(p.T, p.keysFile, "shop-2", "--scope", "submit"))
	}

	return incident{"an expired key", "TxsvcKeysUnknown", begin, end}
}

// hungParticipant: a participant takes questions and does not answer.
func (p *drill) hungParticipant() incident {
	begin := func() { p.submit("asked", "invoice", "k", `{}`) }
	end := func() {
		p.answers.Store(true)
		p.s.AwaitDelivery("invoice")
	}

	return incident{"a hung participant", "TxsvcParticipantSilent", begin, end}
}

// retentionBehind: a forgotten session locks a row that retention has to delete.
func (p *drill) retentionBehind() incident {
	var held pgx.Tx
	// The next regular sweep may be an hour away.
	sweep := func() { p.Env.Exec(`UPDATE txsvc.retention SET next_at = clock_timestamp()`) }

	begin := func() {
		p.submit("busy", "old", "k", `{}`)
		p.s.AwaitDelivery("old")
		p.Env.Exec(`UPDATE txsvc.transactions SET delivery = 'delivered', lease_until = NULL, delivered_at = now() - interval '9 days',
			created_at = now() - interval '9 days', decided_at = now() - interval '9 days'
			WHERE id = 'old'`)

		var err error
		held, err = p.DB.Begin(p.T.Context())
		if err == nil {
			_, err = held.Exec(p.T.Context(), `SELECT FROM txsvc.transactions WHERE id = 'old' FOR UPDATE`)
		}
		if err != nil {
			p.T.Fatal(err)
		}
		sweep()
	}

	end := func() {
		p.Env.Exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity
			WHERE datname = current_database() AND state = 'idle in transaction' AND query LIKE '%FOR UPDATE'`)
		_ = held.Rollback(p.T.Context())
		sweep()
	}

	return incident{"retention behind", "TxsvcRetentionBehind", begin, end}
}

// duplicate: somebody has sent a message once more, as a proxy before the broker may.
func (p *drill) duplicate() incident {
	begin := func() {
		p.s.MustPost("/v1/orders", servicetest.Order("twice", "k"), http.StatusCreated)
		p.s.AwaitDelivery("twice")

		m := p.AwaitOneMessage("twice")
		copied := &remoting.SendRequest{
			Topic:      p.Topic,
			QueueID:    int(m.QueueID),
			UniqKey:    m.UniqKey(),
			Body:       m.Body,
			Properties: remoting.Properties{{Name: "TX_ID", Value: "twice"}},
		}
		if _, err := p.MQ.Sender().Send(p.T.Context(), devstack.BrokerName(0), copied); err != nil {
			p.T.Fatal(err)
		}

		p.Env.Exec(`UPDATE txsvc.transactions SET delivery = 'pending', delivered_at = NULL,
			lease_until = clock_timestamp() - interval '1 minute' WHERE id = 'twice'`)
	}

	end := func() {
		if log := p.s.Log.String() + p.keyed.Log.String(); !strings.Contains(log, `"twice"`) {
			p.T.Error("the log does not name the transaction")
		}
		if got := len(p.Visible()["twice"]); got != 2 {
			p.T.Errorf("the topic shows %d copies, want 2", got)
		}
	}

	return incident{"a suspected duplicate", "TxsvcDuplicatesSuspected", begin, end}
}

// scheduledLate: a forgotten session has cancelled a message, and does not commit.
func (p *drill) scheduledLate() incident {
	var forgotten pgx.Tx

	begin := func() {
		p.Env.Exec(`SELECT txsvc.schedule('` + p.Topic + `', 'k', 'unpaid?', now() + interval '5 s', id => 'expire')`)

		var err error
		forgotten, err = p.DB.Begin(p.T.Context())
		if err != nil {
			p.T.Fatal(err)
		}
		if _, err := forgotten.Exec(p.T.Context(), `SELECT txsvc.cancel('expire')`); err != nil {
			p.T.Fatal(err)
		}
	}

	end := func() {
		var late string
		err := p.DB.QueryRow(p.T.Context(), `SELECT id FROM txsvc.unsent WHERE deliver_at < now()`).Scan(&late)
		if err != nil || late != "expire" {
			p.T.Errorf("txsvc.unsent: got %q (%v), want expire", late, err)
		}

		if err := forgotten.Rollback(p.T.Context()); err != nil {
			p.T.Fatal(err)
		}
		p.s.AwaitDelivery("expire")
	}

	return incident{"a late scheduled message", "TxsvcScheduledLate", begin, end}
}

// missingTopic: somebody has deleted a topic.
func (p *drill) missingTopic() incident {
	topic := "missing-" + p.Topic

	begin := func() {
		if err := p.MQ.Admin().DeleteTopic(p.T.Context(), topic); err != nil {
			p.T.Fatal(err)
		}
	}

	end := func() {
		p.s.AwaitNotReady("topic:" + topic)
		if err := p.MQ.Admin().CreateTopic(p.T.Context(), topic, 1); err != nil {
			p.T.Fatal(err)
		}
	}

	return incident{"a missing topic", "TxsvcNotReady", begin, end}
}

// readOnly: the database takes no writes, as a standby.
func (p *drill) readOnly() incident {
	begin := func() {
		p.Env.Exec(`DO $$ BEGIN
			EXECUTE 'ALTER DATABASE ' || current_database() || ' SET default_transaction_read_only = on'; END $$`)
		p.Env.Exec(`SELECT count(pg_terminate_backend(pid, 20000)) FROM pg_stat_activity
			WHERE datname = current_database() AND application_name = 'txsvc'`)
	}

	end := func() {
		p.s.AwaitNotReady("the database is read-only")
		p.Env.Exec(`DO $$ BEGIN
			EXECUTE 'ALTER DATABASE ' || current_database() || ' RESET default_transaction_read_only'; END $$`)
	}

	return incident{"a read-only database", "TxsvcNotReady", begin, end}
}

// brokerAway: committed messages wait for a broker that is away.
func (p *drill) brokerAway() incident {
	begin := func() {
		p.stack.Broker(0).Kill()
		await.Success(p.T, p.limit, func() error {
			a, err := p.s.Post("/v1/transactions",
				`{"kind": "relayed", "id": "stranded", "shard_key": "k", "payload": {}}`)
			if err == nil && a.HTTPStatus != http.StatusCreated {
				err = errors.New(a.Raw)
			}
			return err
		})
	}

	end := func() {
		p.s.AwaitNotReady("broker:" + devstack.BrokerName(0))
		if err := p.stack.Broker(0).Start(p.T.Context()); err != nil {
			p.T.Fatal(err)
		}
		p.s.AwaitDelivery("stranded")
	}

	return incident{"a broker away", "TxsvcMessagesStranded", begin, end}
}
