package ways

import (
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

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// fakeParticipant answers the service's questions with the
// decisions that the test sets.
type fakeParticipant struct {
	*httptest.Server
	mu        sync.Mutex
	decisions map[string]string // decisions by id; for other ids it answers "unknown"
	asked     map[string]int
	late      string // the payload in its answers; empty: none
	result    string // the result in its answers; empty: none
}

func newParticipant(t *testing.T) *fakeParticipant {
	p := &fakeParticipant{decisions: make(map[string]string), asked: make(map[string]int)}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q struct{ ID string }
		body, err := io.ReadAll(r.Body)
		if err != nil || json.Unmarshal(body, &q) != nil || r.Header.Get("Webhook-Signature") == "" {
			t.Errorf("a question without an id or a signature: %s, %v", body, r.Header)
		}

		p.mu.Lock()
		defer p.mu.Unlock()
		p.asked[q.ID]++
		state := p.decisions[q.ID]
		if state == "" {
			state = "unknown"
		}

		w.Header().Set("Content-Type", "application/json")
		more := ""
		if p.late != "" {
			more += `, "payload": ` + p.late
		}
		if p.result != "" {
			more += `, "result": ` + p.result
		}
		_, _ = fmt.Fprintf(w, `{"state": %q%s}`, state, more)
	}))
	t.Cleanup(p.Close)
	return p
}

func (p *fakeParticipant) decide(state string, ids ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range ids {
		p.decisions[id] = state
	}
}

const testSecret = "TEST_SECRET=whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

// withExternalKinds configures several external kinds. The kind "ext" gets url
// as its check_url, and the given settings.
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

func TestExternal(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	withExternalKinds(e, newParticipant(t).URL, "expires_after: 1h")
	s := startExternal(e)

	for _, kind := range []string{"ext", "ext.outbox", "ext.ordered"} {
		ids := e2e.PrepareAll(s, kind, 4)
		again := s.MustPost("/v1/transactions", e2e.PrepareRequest(kind, ids[0], "0"), http.StatusCreated)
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

		late := s.MustPost("/v1/transactions/"+ids[0]+"/rollback", ``, http.StatusConflict)
		if !strings.Contains(late.Raw, `"state":"committed"`) {
			t.Errorf("%s: got %s, want the state", kind, late.Raw)
		}

		if a := s.MustPost("/v1/transactions/"+ids[1]+"/rollback", `{}`, http.StatusOK); a.State != "rolled_back" {
			t.Errorf("%s: got %s, want it rolled back", kind, a.Raw)
		}
		s.MustPost("/v1/transactions/"+ids[1]+"/commit", `{}`, http.StatusConflict)
		again = s.MustPost("/v1/transactions", e2e.PrepareRequest(kind, ids[1], "1"), http.StatusCreated)
		if again.State != "rolled_back" || !again.Replayed {
			t.Errorf("%s: got %s, want it as it is now", kind, again.Raw)
		}

		batch := s.MustPost("/v1/decisions?wait=delivered",
			fmt.Sprintf(`[{"id": %q, "decision": "commit"}, {"id": %q, "decision": "rollback"}, `+
				`{"id": %q, "decision": "rollback"}, {"id": "nobody", "decision": "commit"}]`,
				ids[2], ids[3], ids[0]), http.StatusOK)
		for _, part := range []string{
			`"state":"committed","delivery":"delivered"`, `"state":"rolled_back"`, `"code":"conflict"`,
			`"code":"not_found"`,
		} {
			if !strings.Contains(batch.Raw, part) {
				t.Errorf("%s: got %s, want %s in it", kind, batch.Raw, part)
			}
		}
	}

	s.MustPost("/v1/transactions", e2e.PrepareRequest("ext.outbox", "other-body", "9"), http.StatusCreated)
	s.MustPost("/v1/transactions/other-body/commit?wait=delivered", `{"payload": [1,  2]}`, http.StatusOK)
	if got := string(e.AwaitOneMessage("other-body").Body); got != "[1,  2]" {
		t.Errorf("got the body %s, want that of the commit", got)
	}

	decideByCommand(s)
	if got := e.CheckExternal(servicetest.RecoverLimit); got != 8 {
		t.Errorf("got %d committed transactions, want 8", got)
	}
}

// decideByCommand decides in place of the participant, like an operator.
func decideByCommand(s *servicetest.Service) {
	s.T.Helper()
	env := []string{"TXSVC_URL=" + s.URL}
	for _, tt := range []struct{ command, state string }{{"commit", "committed"}, {"rollback", "rolled_back"}} {
		id := "by-command/" + tt.command
		s.MustPost("/v1/transactions", e2e.PrepareRequest("ext", id, "9"), http.StatusCreated)
		if out, err := servicetest.Command(s.T, env, "tx", tt.command, id); err == nil ||
			!strings.Contains(out, "--reason") {
			s.T.Errorf("tx %s without a reason: got %s (%v), want a refusal", tt.command, out, err)
		}

		out, err := servicetest.Command(s.T, env, "tx", tt.command, id, "--reason",
			"its database says "+tt.command, "--json")
		if err != nil || !strings.Contains(out, `"state":"`+tt.state+`"`) {
			s.T.Errorf("tx %s: got %s (%v), want it %s", tt.command, out, err, tt.state)
		}

		if _, audit := s.Page("/v1/audit"); !strings.Contains(audit, "its database says "+tt.command) {
			s.T.Errorf("tx %s: got the records %s, want its reason", tt.command, audit)
		}
	}

	out, err := servicetest.Command(s.T, env, "tx", "rollback", "by-command/commit", "--reason", "too late")
	if err == nil || !strings.Contains(out, "conflict: ") {
		s.T.Errorf("a second decision: got %s (%v), want a conflict", out, err)
	}
}

// TestExternalIsAskedByItself: without a half message there are no check-backs,
// so the service asks by the kind's schedule, even if the first process has
// died. The answer has the payload, which the participant could not send with
// its commit.
func TestExternalIsAskedByItself(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	p := newParticipant(t)
	withExternalKinds(e, p.URL, "check_after: 1s, check_every: 1s, expires_after: 1h")
	text, err := os.ReadFile(e.Config)
	if err != nil {
		t.Fatal(err)
	}
	e.Config = e.WriteConfig(strings.Replace(string(text), "  ext:\n", "  ext:\n    delivery: outbox\n", 1))

	// If the process dies during a question, the row waits for AskLease. The
	// usual timeouts of tests make that four minutes.
	e.Timing.ReplyTimeout = 10 * time.Second
	e.Timing.StatementTimeout = 10 * time.Second
	e.Timing.LeaseUpdateTimeout = e.Timing.StatementTimeout / 2
	e.Timing.AskLease = e.Timing.ReplyTimeout + 3*e.Timing.StatementTimeout

	s := startExternal(e)
	ids := e2e.PrepareAll(s, "ext", 20)
	s.Kill()

	p.mu.Lock()
	p.late = `{"total": 1.50}`
	p.mu.Unlock()
	p.decide("committed", ids...)
	p.decide("rolled_back", ids[0])
	startExternal(e)

	if got := e.CheckExternal(60 * time.Second); got != 19 {
		t.Errorf("%d transactions are committed, want 19", got)
	}
	for id, copies := range e.Visible() {
		if body := string(copies[0].Body); body != p.late {
			t.Errorf("%s: got the message %s, want %s", id, body, p.late)
		}
	}
}

// TestOrderedWhenExternal: the messages of a key become visible in the order of the
// decisions.
func TestOrderedWhenExternal(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	withExternalKinds(e, newParticipant(t).URL, "expires_after: 1h")
	s := startExternal(e)

	const count = 60
	var want []string
	for i := range count {
		s.MustPost("/v1/transactions", e2e.PrepareRequest("ext.ordered", fmt.Sprint("o-", i), "key"), http.StatusCreated)
	}

	for i := range count { // in another order than they were prepared
		id := fmt.Sprint("o-", (i*7)%count)
		s.MustPost("/v1/transactions/"+id+"/commit", ``, http.StatusOK)
		want = append(want, id)
	}
	e.CheckExternal(servicetest.RecoverLimit)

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

// TestExternalHoldsItsKey: while a transaction is prepared, no replica prepares
// the next one with the same key. That request waits a moment, and is then
// refused. Requests with other keys are not affected.
func TestExternalHoldsItsKey(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	withExternalKinds(e, newParticipant(t).URL, "expires_after: 1h")
	s := startExternal(e)

	// Only this replica gives up early, so a slow commit cannot fail the
	// request that waits at the first one.
	e.Timing.ShardKeyTimeout = txn.DefaultTiming().ShardKeyTimeout
	other := startExternal(e)

	s.MustPost("/v1/transactions", e2e.PrepareRequest("ext.held", "first", "key"), http.StatusCreated)
	other.MustPost("/v1/transactions", e2e.PrepareRequest("ext.held", "elsewhere", "another key"), http.StatusCreated)

	a := other.MustPost("/v1/transactions", e2e.PrepareRequest("ext.held", "second", "key"), http.StatusServiceUnavailable)
	if a.Code != "overloaded" || !strings.Contains(a.Detail, "holds the key until it is decided; nothing was changed") {
		t.Errorf("got %s", a.Raw)
	}

	waits := make(chan servicetest.Answer, 1)
	go func() {
		a, _ := s.Post("/v1/transactions", e2e.PrepareRequest("ext.held", "second", "key"))
		waits <- a
	}()
	other.MustPost("/v1/transactions/first/commit", ``, http.StatusOK)
	if a := <-waits; a.State != "prepared" {
		t.Errorf("got %s, want it prepared once the first is committed", a.Raw)
	}
}
