package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// party is a fake participant. It answers the service's questions with the decisions that the test sets.
type party struct {
	*httptest.Server
	mu    sync.Mutex
	truth map[string]string // decisions by id; for other ids it answers "unknown"
	asked map[string]int
	late  string // the payload in its answers; empty: none
}

func newParty(t *testing.T) *party {
	p := &party{truth: make(map[string]string), asked: make(map[string]int)}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q struct{ ID string }
		body, err := io.ReadAll(r.Body)
		if err != nil || json.Unmarshal(body, &q) != nil || r.Header.Get("Webhook-Signature") == "" {
			t.Errorf("a question without an id or a signature: %s, %v", body, r.Header)
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.asked[q.ID]++
		state := p.truth[q.ID]
		if state == "" {
			state = "unknown"
		}
		w.Header().Set("Content-Type", "application/json")
		payload := ""
		if p.late != "" {
			payload = `, "payload": ` + p.late
		}
		_, _ = fmt.Fprintf(w, `{"state": %q%s}`, state, payload)
	}))
	t.Cleanup(p.Close)
	return p
}

func (p *party) decide(state string, ids ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range ids {
		p.truth[id] = state
	}
}

const testSecret = "TEST_SECRET=whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

// withExternalKinds configures several external kinds. The kind "ext" gets url as its check_url, and the given settings.
func withExternalKinds(e *servicetest.Env, url, settings string) {
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  ext:
    topic: %[1]s
    local: {external: {check_url: %[2]s, secret: {env: TEST_SECRET}, %[3]s}}
  ext.alone:
    topic: %[1]s
    local: {external: {expires_after: 3s}}
  ext.outbox:
    topic: %[1]s
    delivery: outbox
    local: {external: {expires_after: 1h}}
  ext.ordered:
    topic: %[1]s
    ordered: true
    local: {external: {expires_after: 1h}}
  ext.held:
    topic: %[1]s
    ordered: true
    local: {external: {expires_after: 1h, hold_key: true}}
`, e.Topic, url, settings))
}

func startExternal(e *servicetest.Env, extra ...string) *servicetest.Service {
	e.T.Helper()
	return e.Start(append([]string{testSecret, "TXSVC_CHECK_URL_ALLOW=127.0.0.1"}, extra...)...).Ready()
}

func prepare(kind, id, key string) string {
	return fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %q, "payload": {"id": %q}}`, kind, id, key, id)
}

func prepareAll(s *servicetest.Service, kind string, n int) (ids []string) {
	s.T.Helper()
	for i := range n {
		id := fmt.Sprint(kind, "-", i)
		if a := s.MustPost("/v1/transactions", prepare(kind, id, fmt.Sprint(i)), http.StatusCreated); a.State != "prepared" || a.Delivery != "none" {
			s.T.Fatalf("got %s, want it prepared", a.Raw)
		}
		ids = append(ids, id)
	}
	return ids
}

// statesByID returns the state and the delivery of each row, by id.
func statesByID(e *servicetest.Env) map[string]string {
	e.T.Helper()
	rows, err := e.DB.Query(context.Background(), `SELECT id, state || ' ' || delivery FROM txsvc.current`)
	if err != nil {
		e.T.Fatal(err)
	}
	defer rows.Close()
	found := make(map[string]string)
	for rows.Next() {
		var id, state string
		if err := rows.Scan(&id, &state); err != nil {
			e.T.Fatal(err)
		}
		found[id] = state
	}
	if err := rows.Err(); err != nil {
		e.T.Fatal(err)
	}
	return found
}

func TestExternal(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	withExternalKinds(e, newParty(t).URL, "expires_after: 1h")
	s := startExternal(e)
	for _, kind := range []string{"ext", "ext.outbox", "ext.ordered"} {
		ids := prepareAll(s, kind, 4)
		again := s.MustPost("/v1/transactions", prepare(kind, ids[0], "0"), http.StatusCreated)
		if !again.Replayed || again.State != "prepared" {
			t.Errorf("the same request: got %s, want it prepared, and replayed", again.Raw)
		}
		a := s.MustPost("/v1/transactions/"+ids[0]+"/commit?wait=delivered", `{"result": {"n": 1}}`, http.StatusOK)
		if a.State != "committed" || a.Delivery != "delivered" || string(a.Result) != `{"n":1}` {
			t.Errorf("%s: got %s, want it delivered, with its result", kind, a.Raw)
		}
		second := s.MustPost("/v1/transactions/"+ids[0]+"/commit", `{"result": 2}`, http.StatusOK)
		if string(second.Result) != `{"n":1}` {
			t.Errorf("%s: got %s, want the first result", kind, second.Raw)
		}
		if late := s.MustPost("/v1/transactions/"+ids[0]+"/rollback", ``, http.StatusConflict); !strings.Contains(late.Raw, `"state":"committed"`) {
			t.Errorf("%s: got %s, want the state", kind, late.Raw)
		}
		if a := s.MustPost("/v1/transactions/"+ids[1]+"/rollback", `{}`, http.StatusOK); a.State != "rolled_back" {
			t.Errorf("%s: got %s, want it rolled back", kind, a.Raw)
		}
		s.MustPost("/v1/transactions/"+ids[1]+"/commit", `{}`, http.StatusConflict)
		if again := s.MustPost("/v1/transactions", prepare(kind, ids[1], "1"), http.StatusCreated); again.State != "rolled_back" || !again.Replayed {
			t.Errorf("%s: got %s, want it as it is now", kind, again.Raw)
		}
		batch := s.MustPost("/v1/decisions?wait=delivered", fmt.Sprintf(`[{"id": %q, "decision": "commit"}, {"id": %q, "decision": "rollback"}, {"id": %q, "decision": "rollback"}, {"id": "nobody", "decision": "commit"}]`,
			ids[2], ids[3], ids[0]), http.StatusOK)
		for _, part := range []string{`"state":"committed","delivery":"delivered"`, `"state":"rolled_back"`, `"code":"conflict"`, `"code":"not_found"`} {
			if !strings.Contains(batch.Raw, part) {
				t.Errorf("%s: got %s, want %s in it", kind, batch.Raw, part)
			}
		}
	}
	s.MustPost("/v1/transactions", prepare("ext.outbox", "other-body", "9"), http.StatusCreated)
	s.MustPost("/v1/transactions/other-body/commit?wait=delivered", `{"payload": [1,  2]}`, http.StatusOK)
	if got := string(e.One("other-body").Body); got != "[1,  2]" {
		t.Errorf("got the body %s, want that of the commit", got)
	}
	decideByCommand(s)
	if got := e.SettleExternal(servicetest.RecoverLimit); got != 8 {
		t.Errorf("got %d committed transactions, want 8", got)
	}
}

// decideByCommand decides in place of the participant, like an operator.
func decideByCommand(s *servicetest.Service) {
	s.T.Helper()
	env := []string{"TXSVC_URL=" + s.URL}
	for _, tt := range []struct{ command, state string }{{"commit", "committed"}, {"rollback", "rolled_back"}} {
		id := "by-command/" + tt.command
		s.MustPost("/v1/transactions", prepare("ext", id, "9"), http.StatusCreated)
		if out, err := servicetest.Command(s.T, env, "tx", tt.command, id); err == nil || !strings.Contains(out, "--reason") {
			s.T.Errorf("tx %s without a reason: got %s (%v), want a refusal", tt.command, out, err)
		}
		out, err := servicetest.Command(s.T, env, "tx", tt.command, id, "--reason", "its database says "+tt.command, "--json")
		if err != nil || !strings.Contains(out, `"state":"`+tt.state+`"`) {
			s.T.Errorf("tx %s: got %s (%v), want it %s", tt.command, out, err, tt.state)
		}
		if _, audit := s.Page("/v1/audit"); !strings.Contains(audit, "its database says "+tt.command) {
			s.T.Errorf("tx %s: got the records %s, want its reason", tt.command, audit)
		}
	}
	if out, err := servicetest.Command(s.T, env, "tx", "rollback", "by-command/commit", "--reason", "too late"); err == nil || !strings.Contains(out, "conflict: ") {
		s.T.Errorf("a second decision: got %s (%v), want a conflict", out, err)
	}
}

// TestExternalKilledAt kills the service at each failpoint of an external transaction, and checks in the end which messages
// consumers see.
func TestExternalKilledAt(t *testing.T) {
	t.Parallel()
	withHalf := []string{"half-sent", "prepared", "deciding", "decided", "end-sent", "end-answered"}
	for kind, points := range map[string][]string{"ext": withHalf, "ext.ordered": withHalf, "ext.outbox": {"prepared", "deciding", "decided"}} {
		for _, point := range points {
			t.Run(kind+"/"+point, func(t *testing.T) {
				t.Parallel()
				open := servicetest.NewEnv
				if point == "half-sent" { // only a check-back ends these half messages
					open = servicetest.NewImpatientEnv
				}
				e := open(t)
				e.Timing += ",HeadWithin=8s,LeaseWithin=4s" // or ordered requests would wait too long for connections, and be answered before the point
				if kind != "ext" || point != "end-sent" {   // one case has the real lease
					e.Timing += servicetest.ShortLease
				}
				withExternalKinds(e, newParty(t).URL, "expires_after: 1h")
				posts := point == "half-sent" || point == "prepared"
				if !posts {
					s := startExternal(e)
					prepareAll(s, kind, inFlight)
					s.Stop()
				}
				s := startExternal(e, fmt.Sprintf("TXSVC_FAILPOINT=%s@%d", point, inFlight))
				var wg sync.WaitGroup
				for i := range inFlight {
					id := fmt.Sprint(kind, "-", i)
					wg.Go(func() {
						path, body := "/v1/transactions/"+id+"/commit", `{}`
						if posts {
							path, body = "/v1/transactions", prepare(kind, id, fmt.Sprint(i))
						}
						if a, err := s.Post(path, body); err == nil {
							t.Errorf("got an answer from a process that died before it: %s", a.Raw)
						}
					})
				}
				wg.Wait()
				s.AwaitDeath()
				restarted := startExternal(e)
				switch point {
				case "half-sent":
					await.True(t, time.Minute, "check-backs have fenced all half messages", func() bool { return len(statesByID(e)) == inFlight })
					restarted.AwaitMetric(`txsvc_checkbacks_total{answer="rollback"`, inFlight)
					if got := e.SettleExternal(servicetest.RecoverLimit); got != 0 {
						t.Errorf("%d transactions are committed, want none", got)
					}
				case "prepared", "deciding":
					states := statesByID(e)
					if len(states) != inFlight {
						t.Errorf("got %d rows, want %d", len(states), inFlight)
					}
					for id, state := range states {
						if state != "prepared none" {
							t.Errorf("%s is %s, want it prepared", id, state)
						}
					}
				default:
					if got := e.SettleExternal(servicetest.RecoverLimit); got != inFlight {
						t.Errorf("%d transactions are committed, want %d", got, inFlight)
					}
				}
				for i := range inFlight {
					wg.Go(func() {
						id := fmt.Sprint(kind, "-", i)
						restarted.MustPost("/v1/transactions", prepare(kind, id, fmt.Sprint(i)), http.StatusCreated)
						if a := restarted.MustPost("/v1/transactions/"+id+"/commit", `{}`, http.StatusOK); a.State != "committed" {
							t.Errorf("got %s, want it committed", a.Raw)
						}
					})
				}
				wg.Wait()
				if got := e.SettleExternal(servicetest.RecoverLimit); got != inFlight {
					t.Errorf("%d transactions are committed at the end, want %d", got, inFlight)
				}
			})
		}
	}
}

// TestExternalIsAsked: a check-back of the broker makes the service ask the participant long before its schedule, and the
// participant's answer decides. Until then there is no fence and no visible message. But the service does not ask before the
// first question is due, however often the broker asks.
func TestExternalIsAsked(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	p := newParty(t)
	withExternalKinds(e, p.URL, "check_after: 1s, check_every: 1h, expires_after: 2h")
	s := startExternal(e)
	s.MustPost("/v1/transactions", strings.Replace(prepare("ext", "later", "k"), "{", `{"check_after": "30m", `, 1), http.StatusCreated)
	ids := prepareAll(s, "ext", 20)
	askedAll := func(times int) {
		t.Helper()
		await.Success(t, 30*time.Second, func() error {
			p.mu.Lock()
			defer p.mu.Unlock()
			for _, id := range ids {
				if p.asked[id] < times {
					return fmt.Errorf("asked %d times about %s", p.asked[id], id)
				}
			}
			return nil
		})
	}
	askedAll(1)
	for id, state := range statesByID(e) {
		if state != "prepared none" {
			t.Errorf("%s is %s, want it prepared", id, state)
		}
	}
	await.Success(t, 10*time.Second, func() error {
		if a, err := s.Get(ids[0]); err != nil || !strings.Contains(a.Raw, `"code":"undecided","message":"the participant does not know yet"`) {
			return fmt.Errorf("got %s, %w", a.Raw, err)
		}
		return nil
	})
	p.decide("committed", ids[:12]...)
	p.decide("rolled_back", ids[12:]...)
	askedAll(2)
	p.mu.Lock()
	if n := p.asked["later"]; n != 0 {
		t.Errorf("asked %d times before the first question was due", n)
	}
	p.mu.Unlock()
	s.MustPost("/v1/transactions/later/rollback", ``, http.StatusOK)
	if got := e.SettleExternal(60 * time.Second); got != 12 {
		t.Errorf("%d transactions are committed, want 12", got)
	}
	if got := s.AwaitMetric(`txsvc_decisions_total{by="check",decision="commit",kind="ext"}`, 12); got != 12 {
		t.Errorf("%v commits were counted by check, want 12", got)
	}
}

// TestExternalIsAskedByItself: without a half message there are no check-backs, so the service asks by the kind's schedule, even
// if the first process has died. The answer has the payload, which the participant could not send with its commit.
func TestExternalIsAskedByItself(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	p := newParty(t)
	withExternalKinds(e, p.URL, "check_after: 1s, check_every: 1s, expires_after: 1h")
	text, err := os.ReadFile(e.Config)
	if err != nil {
		t.Fatal(err)
	}
	e.Config = e.WriteConfig(strings.Replace(string(text), "  ext:\n", "  ext:\n    delivery: outbox\n", 1))
	s := startExternal(e)
	ids := prepareAll(s, "ext", 20)
	s.Kill()
	p.late = `{"total": 1.50}`
	p.decide("committed", ids...)
	p.decide("rolled_back", ids[0])
	startExternal(e)
	if got := e.SettleExternal(60 * time.Second); got != 19 {
		t.Errorf("%d transactions are committed, want 19", got)
	}
	for id, copies := range e.Visible() {
		if body := string(copies[0].Body); body != p.late {
			t.Errorf("%s: got the message %s, want %s", id, body, p.late)
		}
	}
}

// TestExternalExpires: a transaction without a decision is rolled back for good at its expiry.
func TestExternalExpires(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	p := newParty(t)
	withExternalKinds(e, p.URL, "check_after: 1h, expires_after: 3s")
	s := startExternal(e)
	p.decide("committed", "ext-7") // the service learns this from its last question before the expiry
	ids := append(prepareAll(s, "ext.alone", 10), prepareAll(s, "ext", 10)...)
	// This transaction has its own times instead of those of its kind: the service asks about it much earlier, and it expires
	// much later than all others.
	own := strings.Replace(prepare("ext", "own", "k"), "{", `{"check_after": "1s", "expires_after": "1h", `, 1)
	p.decide("committed", "own")
	a := s.MustPost("/v1/transactions", own, http.StatusCreated)
	if left := time.Until(a.ExpiresAt); left < 58*time.Minute || left > time.Hour+time.Minute {
		t.Errorf("it expires in %s, want an hour", left)
	}
	s.MustPost("/v1/transactions", strings.Replace(own, "1h", "2h", 1), http.StatusUnprocessableEntity)
	if got := e.SettleExternal(20 * time.Second); got != 2 {
		t.Errorf("%d transactions are committed, want 2", got)
	}
	for _, id := range ids {
		if id != "ext-7" {
			s.MustPost("/v1/transactions/"+id+"/commit", `{}`, http.StatusConflict)
		}
	}
}

// TestExternalAfterTheHalfIsGone: when the commit arrives, the broker has already dropped the half message or lost it. The
// message is still published once.
func TestExternalAfterTheHalfIsGone(t *testing.T) {
	t.Parallel()
	once := maps.Clone(servicetest.Impatient)
	once["transactionCheckMax"] = "1"
	e, _ := servicetest.NewLentEnv(t, devstack.Options{BrokerConfig: once})
	withExternalKinds(e, newParty(t).URL, "check_after: 1h, expires_after: 2h")
	s := startExternal(e)
	const count = 10
	ids := prepareAll(s, "ext", count)
	await.Success(t, 60*time.Second, func() error {
		given, err := e.MQ.Reader().MaxOffset(context.Background(), devstack.BrokerName(0), "TRANS_CHECK_MAX_TIME_TOPIC", 0)
		if err != nil || given < count {
			return fmt.Errorf("%d half messages are given up (%v)", given, err)
		}
		return nil
	})
	// Half of the half messages are also lost, as if the broker had deleted that part of its log.
	if _, err := e.DB.Exec(context.Background(), `UPDATE txsvc.transactions SET commit_log_offset = commit_log_offset + 1000000000000 WHERE id = ANY ($1)`, ids[:count/2]); err != nil {
		t.Fatal(err)
	}
	for _, id := range ids {
		s.MustPost("/v1/transactions/"+id+"/commit", `{}`, http.StatusOK)
	}
	if got := e.SettleExternal(servicetest.RecoverLimit); got != count {
		t.Errorf("%d transactions are committed, want %d", got, count)
	}
	if got := s.AwaitLog("sending the stored body", count/2); got != count/2 {
		t.Errorf("%d stored bodies were sent, want %d", got, count/2)
	}
}

// TestExternalRaces sends commits, rollbacks and batches to two replicas at the same time. Meanwhile brokers send check-backs,
// the service asks participants, and some transactions expire. All answers have to agree with each other and with the topic.
func TestExternalRaces(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	p := newParty(t)
	withExternalKinds(e, p.URL, "check_after: 1s, check_every: 1s, expires_after: 3s")
	replicas := []*servicetest.Service{startExternal(e), startExternal(e)}
	const count = 1200
	type told struct{ id, state string }
	var mu sync.Mutex
	said := make(map[told]bool)
	note := func(id string, a servicetest.Answer) {
		mu.Lock()
		defer mu.Unlock()
		switch a.HTTPStatus {
		case http.StatusOK, http.StatusConflict:
			said[told{id, a.State}] = true
		default:
			t.Errorf("%s: got %s", id, a.Raw)
		}
	}
	var work sync.WaitGroup
	slots := make(chan struct{}, 16)
	run := func(do func()) {
		slots <- struct{}{}
		work.Go(func() { defer func() { <-slots }(); do() })
	}
	for i := range count {
		kind := []string{"ext", "ext.alone", "ext.outbox", "ext.ordered"}[i%4]
		id := fmt.Sprint("race-", i)
		run(func() {
			replicas[i%2].MustPost("/v1/transactions", prepare(kind, id, fmt.Sprint(i%7)), http.StatusCreated)
			p.decide([]string{"committed", "rolled_back"}[i%2], id)
			if i%5 == 4 {
				if kind == "ext" || kind == "ext.alone" {
					return // the service asks about this one, or it expires
				}
			}
			var both sync.WaitGroup
			for j, verb := range []string{"commit", "rollback"} {
				both.Go(func() {
					if a, err := replicas[(i+j)%2].Post("/v1/transactions/"+id+"/"+verb, `{}`); err != nil {
						t.Error(err)
					} else {
						note(id, a)
					}
				})
			}
			if i%3 == 0 {
				both.Go(func() {
					a, err := replicas[i/3%2].Post("/v1/decisions", fmt.Sprintf(`[{"id": %q, "decision": "rollback"}, {"id": "nobody", "decision": "commit"}]`, id))
					var batch struct {
						Items []struct{ Transaction, Problem *struct{ State string } }
					}
					if err != nil || a.HTTPStatus != http.StatusOK || json.Unmarshal([]byte(a.Raw), &batch) != nil || len(batch.Items) != 2 {
						t.Errorf("%s in a batch: got %s, %v", id, a.Raw, err)
						return
					}
					a.State = cmp.Or(batch.Items[0].Transaction, batch.Items[0].Problem).State
					note(id, a)
				})
			}
			both.Wait()
		})
	}
	work.Wait()
	committed := e.SettleExternal(60 * time.Second)
	states := statesByID(e)
	for say := range said {
		if !strings.HasPrefix(states[say.id], say.state+" ") {
			t.Errorf("%s was said to be %s, and is %s", say.id, say.state, states[say.id])
		}
	}
	byState := make(map[string]int)
	for state := range maps.Values(states) {
		byState[state]++
	}
	t.Logf("%d committed; %v", committed, byState)
	if len(states) != count || committed == 0 || committed == count {
		t.Errorf("got %v, want some of both", byState)
	}
}

// TestExternalInOrder: the messages of a key become visible in the order of the decisions.
func TestExternalInOrder(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	withExternalKinds(e, newParty(t).URL, "expires_after: 1h")
	s := startExternal(e)
	const count = 60
	var want []string
	for i := range count {
		s.MustPost("/v1/transactions", prepare("ext.ordered", fmt.Sprint("o-", i), "key"), http.StatusCreated)
	}
	for i := range count { // in another order than they were prepared
		id := fmt.Sprint("o-", (i*7)%count)
		s.MustPost("/v1/transactions/"+id+"/commit", ``, http.StatusOK)
		want = append(want, id)
	}
	e.SettleExternal(servicetest.RecoverLimit)
	var got []remoting.Message
	for copies := range maps.Values(e.Visible()) {
		got = append(got, copies...)
	}
	slices.SortFunc(got, func(a, b remoting.Message) int { return int(a.QueueOffset - b.QueueOffset) })
	ids := make([]string, len(got))
	for i := range got {
		ids[i] = got[i].Properties.Get("TX_ID")
	}
	if !slices.Equal(ids, want) {
		t.Errorf("got %v, want %v", ids, want)
	}
}

// TestExternalHoldsItsKey: while a transaction is prepared, no replica prepares the next one with the same key. That request
// waits a moment, and is then refused. Requests with other keys are not affected.
func TestExternalHoldsItsKey(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	withExternalKinds(e, newParty(t).URL, "expires_after: 1h")
	s, other := startExternal(e), startExternal(e)
	s.MustPost("/v1/transactions", prepare("ext.held", "first", "key"), http.StatusCreated)
	other.MustPost("/v1/transactions", prepare("ext.held", "elsewhere", "another key"), http.StatusCreated)
	a := other.MustPost("/v1/transactions", prepare("ext.held", "second", "key"), http.StatusServiceUnavailable)
	if a.Code != "overloaded" || !strings.Contains(a.Detail, "holds the key until it is decided; nothing was changed") {
		t.Errorf("got %s", a.Raw)
	}
	waits := make(chan servicetest.Answer, 1)
	go func() {
		a, _ := other.Post("/v1/transactions", prepare("ext.held", "second", "key"))
		waits <- a
	}()
	s.MustPost("/v1/transactions/first/commit", ``, http.StatusOK)
	if a := <-waits; a.State != "prepared" {
		t.Errorf("got %s, want it prepared once the first is committed", a.Raw)
	}
}
