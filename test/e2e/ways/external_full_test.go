//go:build full || long

package ways

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestAtomicWhenExternalKilledAt kills the service at each failpoint of an external
// transaction, and checks in the end which messages consumers see.
func TestAtomicWhenExternalKilledAt(t *testing.T) {
	t.Parallel()
	withHalf := []string{"half-sent", "prepared", "deciding", "decided", "end-sent", "end-answered"}
	for kind, points := range map[string][]string{
		"ext":         withHalf,
		"ext.ordered": withHalf,
		"ext.outbox":  {"prepared", "deciding", "decided"},
	} {
		for _, point := range points {
			t.Run(kind+"/"+point, func(t *testing.T) {
				t.Parallel()
				open := servicetest.NewEnv
				if point == "half-sent" { // only a check-back ends these half messages
					open = servicetest.NewImpatientEnv
				}
				e := open(t)
				if kind != "ext" || point != "end-sent" { // one case has the real lease
					e.ShortenLease()
				}
				withExternalKinds(e, newParticipant(t).URL, "expires_after: 1h")

				posts := point == "half-sent" || point == "prepared"
				if !posts {
					s := startExternal(e)
					e2e.PrepareAll(s, kind, e2e.InFlight)
					s.Stop()
				}

				s := startExternal(e, fmt.Sprintf("TXSVC_FAILPOINT=%s@%d", point, e2e.InFlight))
				var wg sync.WaitGroup
				for i := range e2e.InFlight {
					id := fmt.Sprint(kind, "-", i)
					wg.Go(func() {
						path := "/v1/transactions/" + id + "/commit"
						body := `{}`
						if posts {
							path = "/v1/transactions"
							body = e2e.PrepareRequest(kind, id, fmt.Sprint(i))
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
					await.True(t, time.Minute, "check-backs have fenced all half messages", func() bool {
						return len(e2e.StatesByID(e)) == e2e.InFlight
					})
					restarted.AwaitMetric(`txsvc_checkbacks_total{answer="rollback"`, e2e.InFlight)
					if got := e.CheckExternal(servicetest.RecoverLimit); got != 0 {
						t.Errorf("%d transactions are committed, want none", got)
					}
				case "prepared", "deciding":
					states := e2e.StatesByID(e)
					if len(states) != e2e.InFlight {
						t.Errorf("got %d rows, want %d", len(states), e2e.InFlight)
					}
					for id, state := range states {
						if state != "prepared none" {
							t.Errorf("%s is %s, want it prepared", id, state)
						}
					}
				default:
					if got := e.CheckExternal(servicetest.RecoverLimit); got != e2e.InFlight {
						t.Errorf("%d transactions are committed, want %d", got, e2e.InFlight)
					}
				}

				for i := range e2e.InFlight {
					wg.Go(func() {
						id := fmt.Sprint(kind, "-", i)
						restarted.MustPost("/v1/transactions", e2e.PrepareRequest(kind, id, fmt.Sprint(i)),
							http.StatusCreated)
						a := restarted.MustPost("/v1/transactions/"+id+"/commit", `{}`, http.StatusOK)
						if a.State != "committed" {
							t.Errorf("got %s, want it committed", a.Raw)
						}
					})
				}
				wg.Wait()
				if got := e.CheckExternal(servicetest.RecoverLimit); got != e2e.InFlight {
					t.Errorf("%d transactions are committed at the end, want %d", got, e2e.InFlight)
				}
			})
		}
	}
}

// TestExternalIsAsked: a check-back of the broker makes the service ask the
// participant long before its schedule, and the participant's answer decides.
// Until then there is no fence and no visible message. But the service does not
// ask before the first question is due, however often the broker asks.
func TestExternalIsAsked(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	p := newParticipant(t)
	withExternalKinds(e, p.URL, "check_after: 1s, check_every: 1h, expires_after: 2h")
	s := startExternal(e)

	s.MustPost("/v1/transactions", strings.Replace(e2e.PrepareRequest("ext", "later", "k"), "{",
		`{"check_after": "30m", `, 1),
		http.StatusCreated)
	ids := e2e.PrepareAll(s, "ext", 20)

	awaitQuestions := func(times int) {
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

	awaitQuestions(1)
	for id, state := range e2e.StatesByID(e) {
		if state != "prepared none" {
			t.Errorf("%s is %s, want it prepared", id, state)
		}
	}
	await.Success(t, 10*time.Second, func() error {
		if a, err := s.Get(ids[0]); err != nil ||
			!strings.Contains(a.Raw, `"code":"undecided","message":"the participant does not know yet"`) {
			return fmt.Errorf("got %s, %w", a.Raw, err)
		}
		return nil
	})

	p.decide("committed", ids[:12]...)
	p.decide("rolled_back", ids[12:]...)
	awaitQuestions(2)
	p.mu.Lock()
	if n := p.asked["later"]; n != 0 {
		t.Errorf("asked %d times before the first question was due", n)
	}
	p.mu.Unlock()

	s.MustPost("/v1/transactions/later/rollback", ``, http.StatusOK)
	if got := e.CheckExternal(60 * time.Second); got != 12 {
		t.Errorf("%d transactions are committed, want 12", got)
	}
	if got := s.AwaitMetric(`txsvc_decisions_total{by="check",decision="commit",kind="ext"}`, 12); got != 12 {
		t.Errorf("%v commits were counted by check, want 12", got)
	}
}

// TestFinalWhenExternalExpires: a transaction without a decision is rolled back
// for good at its expiry, if its participant answers "unknown" or cannot be asked.
func TestFinalWhenExternalExpires(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	p := newParticipant(t)
	withExternalKinds(e, p.URL, "check_after: 1h, expires_after: 3s")
	s := startExternal(e)

	p.decide("committed", "ext-7") // the service learns this from its last question before the expiry
	ids := append(e2e.PrepareAll(s, "ext.alone", 10), e2e.PrepareAll(s, "ext", 10)...)

	// This transaction has its own times instead of those of its kind: the
	// service asks about it much earlier, and it expires much later than all
	// others.
	own := strings.Replace(e2e.PrepareRequest("ext", "own", "k"), "{", `{"check_after": "1s", "expires_after": "1h", `, 1)
	p.decide("committed", "own")
	a := s.MustPost("/v1/transactions", own, http.StatusCreated)
	if left := time.Until(a.ExpiresAt); left < 58*time.Minute || left > time.Hour+time.Minute {
		t.Errorf("it expires in %s, want an hour", left)
	}
	s.MustPost("/v1/transactions", strings.Replace(own, "1h", "2h", 1), http.StatusUnprocessableEntity)

	if got := e.CheckExternal(20 * time.Second); got != 2 {
		t.Errorf("%d transactions are committed, want 2", got)
	}
	for _, id := range ids {
		if id != "ext-7" {
			s.MustPost("/v1/transactions/"+id+"/commit", `{}`, http.StatusConflict)
		}
	}
}

// TestExternalAfterTheHalfIsGone: when the commit arrives, the broker has
// already dropped the half message or lost it. The message is still published
// once.
func TestExternalAfterTheHalfIsGone(t *testing.T) {
	t.Parallel()
	once := maps.Clone(servicetest.Impatient)
	once["transactionCheckMax"] = "1"
	e, _ := servicetest.NewLentEnv(t, devstack.Options{BrokerConfig: once})
	withExternalKinds(e, newParticipant(t).URL, "check_after: 1h, expires_after: 2h")
	s := startExternal(e)

	const count = 10
	ids := e2e.PrepareAll(s, "ext", count)
	await.Success(t, 60*time.Second, func() error {
		discarded, err := e.MQ.Reader().MaxOffset(context.Background(), devstack.BrokerName(0),
			"TRANS_CHECK_MAX_TIME_TOPIC", 0)
		if err != nil || discarded < count {
			return fmt.Errorf("%d half messages are given up (%v)", discarded, err)
		}
		return nil
	})

	// Half of the half messages are also lost, as if the broker had deleted
	// that part of its log.
	if _, err := e.DB.Exec(context.Background(),
		`UPDATE txsvc.transactions SET commit_log_offset = commit_log_offset + 1000000000000
			WHERE NOT outbox AND id = ANY ($1)`,
		ids[:count/2]); err != nil {
		t.Fatal(err)
	}

	for _, id := range ids {
		s.MustPost("/v1/transactions/"+id+"/commit", `{}`, http.StatusOK)
	}
	if got := e.CheckExternal(servicetest.RecoverLimit); got != count {
		t.Errorf("%d transactions are committed, want %d", got, count)
	}
	if got := s.AwaitMetric(`txsvc_deliveries_total{path="relay",result="delivered"`, count/2); got != count/2 {
		t.Errorf("%v stored bodies were sent, want %d", got, count/2)
	}
}

// TestExternalRaces sends commits, rollbacks and batches to two replicas at the
// same time. Meanwhile brokers send check-backs, the service asks participants,
// and some transactions expire. All answers have to agree with each other and
// with the topic.
func TestExternalRaces(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	p := newParticipant(t)
	withExternalKinds(e, p.URL, "check_after: 1s, check_every: 1s, expires_after: 3s")
	replicas := []*servicetest.Service{startExternal(e), startExternal(e)}

	const count = 1200
	type outcome struct{ id, state string }
	var mu sync.Mutex
	reported := make(map[outcome]bool)
	note := func(id string, a servicetest.Answer) {
		mu.Lock()
		defer mu.Unlock()
		switch a.HTTPStatus {
		case http.StatusOK, http.StatusConflict:
			reported[outcome{id, a.State}] = true
		default:
			t.Errorf("%s: got %s", id, a.Raw)
		}
	}

	var work sync.WaitGroup
	slots := make(chan struct{}, 16)
	run := func(do func()) {
		slots <- struct{}{}
		work.Go(func() {
			defer func() { <-slots }()
			do()
		})
	}

	for i := range count {
		kind := []string{"ext", "ext.alone", "ext.outbox", "ext.ordered"}[i%4]
		id := fmt.Sprint("race-", i)
		run(func() {
			replicas[i%2].MustPost("/v1/transactions", e2e.PrepareRequest(kind, id, fmt.Sprint(i%7)), http.StatusCreated)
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
					a, err := replicas[i/3%2].Post("/v1/decisions",
						fmt.Sprintf(`[{"id": %q, "decision": "rollback"}, {"id": "nobody", "decision": "commit"}]`, id))
					var batch struct {
						Items []struct{ Transaction, Problem *struct{ State string } }
					}
					answered := err == nil && a.HTTPStatus == http.StatusOK
					if !answered || json.Unmarshal([]byte(a.Raw), &batch) != nil || len(batch.Items) != 2 {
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

	committed := e.CheckExternal(60 * time.Second)
	states := e2e.StatesByID(e)
	for answer := range reported {
		if !strings.HasPrefix(states[answer.id], answer.state+" ") {
			t.Errorf("%s was said to be %s, and is %s", answer.id, answer.state, states[answer.id])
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
