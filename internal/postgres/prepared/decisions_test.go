package prepared_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/invariants"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// setup is a database for prepared transactions.
type setup struct {
	*pgtest.Env
	t *testing.T
}

func newSetup(t *testing.T, opts ...pgtest.Option) setup {
	t.Helper()
	t.Parallel()
	return setup{pgtest.New(t, opts...), t}
}

// prepare writes the prepared row of a new attempt.
func (s setup) prepare(id string, change ...func(a *txn.Attempt)) *txn.Attempt {
	s.t.Helper()
	a := pgtest.External(pgtest.Attempt("external", id, `{"n":1}`))
	for _, c := range change {
		c(a)
	}

	o := s.Store.Prepare(s.t.Context(), a)
	pgtest.WantKind(s.t, o, txn.OutcomePrepared)
	return a
}

// take decides transactions, and returns the rows that it has decided, by id.
func (s setup) take(decision txn.Decision, ids ...string) map[string]txn.Decided {
	s.t.Helper()
	decided, err := s.decide(decision, false, ids...)
	if err != nil {
		s.t.Fatal(err)
	}
	return decided
}

func (s setup) decide(decision txn.Decision, expired bool, ids ...string) (map[string]txn.Decided, error) {
	found, err := s.Store.FindPrepared(context.Background(), ids)
	if err != nil {
		return nil, err
	}

	var choices []txn.Choice
	for _, id := range ids {
		p, ok := found[id]
		if !ok {
			p = txn.Prepared{ID: id}
		}
		choices = append(choices, txn.Choice{
			Prepared: p,
			Decision: decision,
			Result:   json.RawMessage(`{"by":"` + id + `"}`),
			By:       deciders[expired],
		})
	}

	list, err := s.Store.TakeDecisions(context.Background(), choices)
	byID := make(map[string]txn.Decided)
	for _, d := range list {
		byID[d.Transaction.ID] = d
	}
	return byID, err
}

// deciders maps the parameter expired of decide to the author of the decision.
var deciders = map[bool]txn.Decider{false: txn.ByAPI, true: txn.ByExpiry}

func TestPreparedAndCommitted(t *testing.T) {
	s := newSetup(t)
	a := s.prepare("tx")

	row := s.Find("tx")
	isUndecided := row.State == txn.StatePrepared && row.Delivery == txn.DeliveryNone && row.DecidedAt.IsZero()
	if !isUndecided || time.Until(row.ExpiresAt).Round(time.Minute) != time.Hour {
		t.Errorf("got %+v, want a prepared row that expires in an hour", row)
	}

	if diff := cmp.Diff(s.Store.Prepare(t.Context(), pgtest.External(pgtest.SameRequest(a))),
		txn.Outcome{Kind: txn.OutcomeTaken, Transaction: row}); diff != "" {
		t.Errorf("the same id again (-got +want):\n%s", diff)
	}

	resolution, _ := s.Decide(a)
	pgtest.WantResolution(t, resolution, txn.ResolutionPrepared)
	resolution, _ = s.Decide(pgtest.SameRequest(a))
	pgtest.WantResolution(t, resolution, txn.ResolutionRollback)

	d := s.take(txn.DecisionCommit, "tx")["tx"]
	want := txn.Half{
		UniqKey:         a.Half.UniqKey,
		Broker:          a.Half.Broker,
		Topic:           a.Kind.Topic,
		CommitLogOffset: a.Half.CommitLogOffset,
		QueueOffset:     a.Half.QueueOffset,
		FromCheck:       true,
	}
	if diff := cmp.Diff(d.Half, want); diff != "" || d.Outbox {
		t.Errorf("half message (-got +want), outbox %t:\n%s", d.Outbox, diff)
	}

	row = s.Find("tx")
	isCommitted := row.State == txn.StateCommitted && row.Delivery == txn.DeliveryPending
	hasTimesOfDecision := row.ExpiresAt.IsZero() && !row.DecidedAt.IsZero()
	if !isCommitted || string(row.Result) != `{"by":"tx"}` || !hasTimesOfDecision {
		t.Errorf("got %+v, want a committed row that is pending", row)
	}
	if got := s.Count(`txsvc.prepared`); got != 0 {
		t.Errorf("got %d entries of work, want none", got)
	}

	// The decider holds the lease, so nobody else can claim the row before it ends.
	if claims, err := s.Store.ClaimDue(t.Context(), []string{a.Half.Broker}, 10); err != nil || len(claims) != 0 {
		t.Errorf("got %d claims (%v) during the lease, want none", len(claims), err)
	}

	if _, err := s.Store.Release(t.Context(), d.Lease); err != nil {
		t.Fatal(err)
	}
	claims, err := s.Store.ClaimOutbox(t.Context(), a.Half.Broker, a.Kind.Topic, 10)
	if err != nil || len(claims) != 1 || string(claims[0].Message.Body) != `{"n":1}` {
		t.Errorf("got claims %+v (%v), want the row with its body", claims, err)
	}

	if again := s.take(txn.DecisionRollback, "tx"); len(again) != 0 {
		t.Errorf("a committed row was decided again: %+v", again)
	}
}

func TestRolledBackForGood(t *testing.T) {
	s := newSetup(t)
	a := s.prepare("tx")

	s.take(txn.DecisionRollback, "tx")
	if again := s.take(txn.DecisionCommit, "tx"); len(again) != 0 {
		t.Errorf("a row that was rolled back was decided again: %+v", again)
	}
	if row := s.Find("tx"); row.State != txn.StateRolledBack || row.Delivery != txn.DeliveryNone || row.Abandoned {
		t.Errorf("got %+v, want a row that is rolled back", row)
	}
	if kept := pgtest.Value[bool](s.Env, `SELECT body IS NOT NULL FROM txsvc.transactions`); kept {
		t.Error("the body of a message that never comes is kept")
	}

	resolution, _ := s.Decide(a)
	pgtest.WantResolution(t, resolution, txn.ResolutionRollback)
	o := s.Store.Prepare(t.Context(), pgtest.External(pgtest.SameRequest(a)))
	pgtest.WantKind(t, o, txn.OutcomeTaken)
}

// TestPrepareAfterAFence: an attempt that was answered "rollback" is never
// prepared, but another attempt with its id can be.
func TestPrepareAfterAFence(t *testing.T) {
	s := newSetup(t)
	fenced := pgtest.External(pgtest.Attempt("external", "tx", `{}`))
	resolution, _ := s.Decide(fenced)
	pgtest.WantResolution(t, resolution, txn.ResolutionRollback)
	pgtest.WantFailed(t, s.Store.Prepare(t.Context(), fenced), txn.CodeDatabaseUnavailable, "given up")

	other := pgtest.External(pgtest.SameRequest(fenced))
	pgtest.WantKind(t, s.Store.Prepare(t.Context(), other), txn.OutcomePrepared)
	resolution, _ = s.Decide(fenced)
	pgtest.WantResolution(t, resolution, txn.ResolutionRollback)
	resolution, _ = s.Decide(other)
	pgtest.WantResolution(t, resolution, txn.ResolutionPrepared)
	if row := s.Find("tx"); row.State != txn.StatePrepared || row.Abandoned || !row.DecidedAt.IsZero() {
		t.Errorf("got %+v, want a prepared row", row)
	}
}

// TestExpiryIsTheDatabases: an expiry has no effect before its time, by the
// database's clock.
func TestExpiryIsTheDatabases(t *testing.T) {
	s := newSetup(t)
	s.prepare("tx")

	if early, err := s.decide(txn.DecisionRollback, true, "tx"); err != nil || len(early) != 0 {
		t.Fatalf("decided before its time: %v, %v", early, err)
	}

	s.Exec(`UPDATE txsvc.transactions SET expires_at = clock_timestamp() WHERE id = $1`, "tx")
	if got, err := s.decide(txn.DecisionRollback, true, "tx"); err != nil || len(got) != 1 {
		t.Fatalf("got %v, %v, want it rolled back", got, err)
	}
}

func TestOutboxBody(t *testing.T) {
	s := newSetup(t)
	s.prepare("kept", func(a *txn.Attempt) { pgtest.Outbox(a) })
	s.prepare("replaced", func(a *txn.Attempt) { pgtest.Outbox(a) })

	found, err := s.Store.FindPrepared(t.Context(), []string{"kept", "replaced", "nobody"})
	if err != nil || len(found) != 2 {
		t.Fatalf("got %v, %v, want two prepared transactions", found, err)
	}

	decided, err := s.Store.TakeDecisions(t.Context(), []txn.Choice{
		{Prepared: found["kept"], Decision: txn.DecisionCommit},
		{Prepared: found["replaced"], Decision: txn.DecisionCommit, Body: []byte(`[2]`)},
	})
	if err != nil || len(decided) != 2 || !decided[0].Outbox {
		t.Fatalf("got %+v, %v, want two rows of the outbox", decided, err)
	}

	claims, err := s.Store.ClaimOutbox(t.Context(), decided[0].Half.Broker, decided[0].Transaction.Topic, 10)
	claims2, err2 := s.Store.ClaimOutbox(t.Context(), decided[1].Half.Broker, decided[1].Transaction.Topic, 10)
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}

	bodies := make(map[string]string)
	for _, c := range append(claims, claims2...) {
		bodies[c.Lease.ID] = string(c.Message.Body)
	}
	if diff := cmp.Diff(bodies, map[string]string{"kept": `{"n":1}`, "replaced": `[2]`}); diff != "" {
		t.Errorf("bodies (-got +want):\n%s", diff)
	}
}

// TestSeqsFollowTheDecisions: ordered rows get their sequence numbers when they are
// decided, in the order of the COMMITs. So they wait for a transaction that has the key's
// lock.
func TestSeqsFollowTheDecisions(t *testing.T) {
	s := newSetup(t)
	ordered := func(a *txn.Attempt) {
		a.Kind.Ordered = true
		a.Request.ShardKey = "key"
	}

	s.prepare("first", ordered)
	s.prepare("second", ordered)
	s.take(txn.DecisionCommit, "second")
	s.take(txn.DecisionCommit, "first")

	got := pgtest.Value[[]string](s.Env, `SELECT array_agg(id ORDER BY seq) FROM txsvc.transactions`)
	if want := []string{"second", "first"}; !slices.Equal(got, want) {
		t.Errorf("got the order %v, want %v", got, want)
	}
	if first := s.Find("first"); s.Store.AwaitHead(t.Context(), first) {
		t.Error("nothing is pending before a row that stands behind another")
	}

	s.prepare("third", ordered)
	open := s.Lock(`SELECT txsvc.lock_key(txsvc.key_lock($1, 'key'))`, s.Find("third").Topic)
	done := make(chan error, 1)
	go func() {
		_, err := s.decide(txn.DecisionCommit, false, "third")
		done <- err
	}()
	s.AwaitWaiters(1)
	open()
	if err := pgtest.Wait(t, "decision", done); err != nil {
		t.Error(err)
	}
}

// TestAsking: each due transaction is given to one process at a time, and to
// another one if that process has died. A check-back makes a transaction due
// only if its participant was asked before, at least MinAskInterval ago.
func TestAsking(t *testing.T) {
	timing := patient.Timing()
	timing.AskLease = 3 * time.Minute
	timing.MinAskInterval = 2 * time.Minute
	s := newSetup(t, pgtest.WithTiming(timing))
	s.prepare("tx")
	s.prepare("unasked", func(a *txn.Attempt) { a.Kind.External.Checked = false })

	claim := func() (ids []string) {
		t.Helper()
		claimed, err := s.Store.ClaimPrepared(t.Context(), "external", 10)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range claimed {
			ids = append(ids, fmt.Sprint(p.ID, " ", p.Asked, " ", p.Expired))
		}
		slices.Sort(ids)
		return ids
	}
	want := func(what string, got []string, want ...string) {
		t.Helper()
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", what, got, want)
		}
	}
	elapse := func(d time.Duration) {
		t.Helper()
		s.Exec(`UPDATE txsvc.prepared SET due_at = due_at - $1::interval, asked_at = asked_at - $1::interval
			WHERE id = 'tx'`, d)
	}

	want("before its time", claim())
	soon := func(id string) {
		t.Helper()
		if err := s.Store.AskSoon(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}

	soon("tx")
	soon("unasked")
	soon("nobody")
	want("a check-back before the first question", claim())

	s.Exec(`UPDATE txsvc.prepared SET due_at = clock_timestamp() WHERE id = 'tx'`)
	want("in its time", claim(), "tx 1 false")
	soon("tx")
	want("while another process asks", claim())

	elapse(timing.AskLease)
	want("when the other process has died", claim(), "tx 2 false")

	answer := txn.CheckAnswer{State: txn.StateUnknown, Why: "does not know"}
	if err := s.Store.PostponePrepared(t.Context(), "tx", time.Hour, answer, true); err != nil {
		t.Fatal(err)
	}
	if row := s.Find("tx"); row.PendingReason != "does not know" {
		t.Errorf("got %q, want what the participant said", row.PendingReason)
	}
	page, err := s.Store.List(t.Context(), txn.Filter{State: txn.StatePrepared}, 10, nil)
	if err != nil || len(page.Items) != 2 ||
		page.Items[0].PendingReason+page.Items[1].PendingReason != "does not know" {
		t.Errorf("got the list %+v (%v), want what the participant said", page.Items, err)
	}
	want("postponed", claim())

	elapse(timing.MinAskInterval)
	soon("tx")
	want("a check-back after a question", claim(), "tx 3 false")

	s.Exec(`UPDATE txsvc.prepared SET expires_at = clock_timestamp(), due_at = clock_timestamp()`)
	want("expired", claim(), "tx 4 true", "unasked 1 true")

	s.prepare("another kind", func(a *txn.Attempt) { a.Kind.Name = "another" })
	// Capped at a fifth of each transaction's lifetime.
	counts, err := s.Store.CountPrepared(t.Context(), 1000*time.Hour)
	for i := range counts {
		if age := counts[i].Oldest; age <= 0 || age > time.Minute {
			t.Errorf("got the age %s", age)
		}
		counts[i].Oldest = 0
	}
	slices.SortFunc(counts, func(a, b txn.PreparedCount) int { return strings.Compare(a.Kind, b.Kind) })
	if diff := cmp.Diff(counts, []txn.PreparedCount{
		{Kind: "another", Count: 1}, {Kind: "external", Count: 2, Expiring: 2, Overdue: 2},
	}); diff != "" || err != nil {
		t.Errorf("counted, %v (-got +want):\n%s", err, diff)
	}
	s.take(txn.DecisionRollback, "another kind")

	others, err := s.Store.ClaimOthers(t.Context(), []string{"external"}, 10)
	if err != nil || len(others) != 0 {
		t.Errorf("got %v, %v, want none of another kind", others, err)
	}

	s.Exec(`UPDATE txsvc.prepared
		SET expires_at = clock_timestamp() - interval '11 minutes', due_at = clock_timestamp()`)
	others, err = s.Store.ClaimOthers(t.Context(), []string{"other"}, 10)
	if err != nil || len(others) != 1 || others[0].ID != "unasked" {
		t.Errorf("got %v, %v, want only the one that needs no answer", others, err)
	}
}

// races is the number of transactions in TestOneDecision.
const races = 1200

// TestOneDecision: two processes decide the same transactions in all ways at
// once: requests, batches, the expiry, check-backs, and repeated requests. Only
// one decision is taken, it stays, and all callers learn it.
func TestOneDecision(t *testing.T) {
	s := newSetup(t)
	stores := []*pgtest.Store{s.Store, s.NewReplicaStore()}

	var attempts []*txn.Attempt
	for i := range races {
		attempts = append(attempts, s.prepare(fmt.Sprint("tx-", i), func(a *txn.Attempt) {
			a.Kind.Ordered = i%3 == 0
			a.Request.ShardKey = fmt.Sprint("key-", i%5)
			if i%4 == 0 {
				a.Kind.External.ExpiresAfter = time.Millisecond
			}
		}))
	}

	var wins [races]atomic.Int32
	var ways [races]atomic.Value
	won := func(d map[string]txn.Decided, how string) {
		for id, one := range d {
			var i int
			_, _ = fmt.Sscanf(id, "tx-%d", &i)
			wins[i].Add(1)
			ways[i].Store(how + " " + string(one.Transaction.State))
		}
	}

	var racers sync.WaitGroup
	for i := 0; i < races; i += 3 {
		batch := []string{fmt.Sprint("tx-", i), fmt.Sprint("tx-", i+1), fmt.Sprint("tx-", i+2)}
		rand.Shuffle(3, func(a, b int) { batch[a], batch[b] = batch[b], batch[a] })
		work := []func(){
			func() { s.race(stores[0], won, "batch", txn.DecisionCommit, false, batch...) },
			func() { s.race(stores[1], won, "batch", txn.DecisionRollback, false, batch[1], batch[0]) },
		}
		for j := i; j < i+3; j++ {
			id := fmt.Sprint("tx-", j)
			work = append(work,
				func() { s.race(stores[j%2], won, "api", txn.DecisionCommit, false, id) },
				func() { s.race(stores[(j+1)%2], won, "api", txn.DecisionRollback, false, id) },
				func() { s.race(stores[j%2], won, "expiry", txn.DecisionRollback, true, id) },
				func() { _, _, _ = stores[j%2].Decide(context.Background(), attempts[j].Message, attempts[j].Half) },
				func() { stores[j%2].Prepare(context.Background(), pgtest.External(pgtest.SameRequest(attempts[j]))) },
			)
		}

		rand.Shuffle(len(work), func(a, b int) { work[a], work[b] = work[b], work[a] })
		for _, w := range work {
			racers.Go(w)
		}
		racers.Wait()
	}

	seen := make(map[string]int)
	for i := range races {
		id := fmt.Sprint("tx-", i)
		if n := wins[i].Load(); n != 1 {
			t.Errorf("%s was decided %d times, want once", id, n)
			continue
		}
		how, _ := ways[i].Load().(string)
		seen[how]++
		row := s.Find(id)
		if how != "batch "+string(row.State) && how != "api "+string(row.State) && how != "expiry "+string(row.State) {
			t.Errorf("%s: %s decided it, and the row is %s", id, how, row.State)
		}

		resolution, _ := s.Decide(attempts[i])
		want := txn.ResolutionRollback
		if row.State == txn.StateCommitted {
			want = txn.ResolutionCommit
		}
		pgtest.WantResolution(t, resolution, want)
	}

	t.Logf("decided by %v", seen)
	for _, how := range []string{
		"batch committed", "batch rolled_back", "api committed", "api rolled_back",
		"expiry rolled_back",
	} {
		if seen[how] == 0 {
			t.Errorf("%q never won", how)
		}
	}

	if left := s.Count(`txsvc.prepared`); left != 0 {
		t.Errorf("got %d entries of work at the end, want none", left)
	}
	if gaps := s.Count(`txsvc.transactions WHERE state = 'committed' AND ordered <> (seq IS NOT NULL)`); gaps != 0 {
		t.Errorf("%d committed rows have no sequence number although ordered, or the reverse", gaps)
	}
}

func (s setup) race(
	store *pgtest.Store,
	won func(map[string]txn.Decided, string),
	how string,
	d txn.Decision,
	expired bool,
	ids ...string,
) {
	found, err := store.FindPrepared(context.Background(), ids)
	if err != nil {
		s.t.Error(err)
		return
	}

	var choices []txn.Choice
	for _, id := range ids {
		if p, ok := found[id]; ok {
			choices = append(choices, txn.Choice{Prepared: p, Decision: d, By: deciders[expired]})
		}
	}

	list, err := store.TakeDecisions(context.Background(), choices)
	if err != nil {
		s.t.Error(err)
	}
	byID := make(map[string]txn.Decided)
	for _, d := range list {
		byID[d.Transaction.ID] = d
	}
	won(byID, how)
}

// TestHeldKey: with hold_key, the next transaction of a shard key is prepared
// only once the previous one is decided. It is refused if the wait exceeds
// ShardKeyTimeout.
func TestHeldKey(t *testing.T) {
	timing := patient.Timing()
	timing.ShardKeyTimeout = 300 * time.Millisecond
	s := newSetup(t, pgtest.WithTiming(timing))
	attempt := func(id, key string) *txn.Attempt {
		a := pgtest.External(pgtest.Attempt("external", id, `{}`))
		a.Kind.Ordered = true
		a.Kind.External.HoldsKey = true
		a.Request.ShardKey = key
		return a
	}

	pgtest.WantKind(t, s.Store.Prepare(t.Context(), attempt("first", "key")), txn.OutcomePrepared)
	pgtest.WantKind(t, s.Store.Prepare(t.Context(), attempt("other", "another key")), txn.OutcomePrepared)
	pgtest.WantFailed(t, s.Store.Prepare(t.Context(), attempt("second", "key")), txn.CodeOverloaded,
		"holds the key until it is decided")
	if n := s.Count(`txsvc.transactions WHERE id = 'second'`); n != 0 {
		t.Errorf("got %d rows of a transaction that was refused", n)
	}
	if n := s.Count(`txsvc.prepared WHERE id = 'first' AND holds = 5146927982171581139`); n != 1 {
		t.Error("the key does not have the number that releases have stored for it")
	}

	done := make(chan txn.Outcome, 1)
	timing.ShardKeyTimeout = pgtest.Patience
	unhurried := s.NewReplicaStore(pgtest.WithTiming(timing))
	go func() { done <- unhurried.Prepare(context.Background(), attempt("second", "key")) }()
	s.take(txn.DecisionCommit, "first")
	pgtest.WantKind(t, pgtest.Wait(t, "outcome", done), txn.OutcomePrepared)
}

// Decided transactions leave txsvc.prepared, although their participant is
// asked about them at the same moment.
func TestDecideBesideQuestions(t *testing.T) {
	t.Parallel()
	invariants.Waive(t, "txsvc.prepared is padded with entries that have no rows", "prepared")
	s := setup{pgtest.NewWithJoinFault(t), t}

	ids := []string{"tx-1", "tx-2", "tx-3"}
	for _, id := range ids {
		s.prepare(id)
	}

	// The other rows make PostgreSQL use the index on id.
	s.Exec(`INSERT INTO txsvc.prepared
		SELECT other.* FROM txsvc.prepared p, generate_series(1, 10000) AS n,
			jsonb_populate_record(p, jsonb_build_object('id', 'other-' || n)) AS other
		WHERE p.id = 'tx-1'`)
	s.Exec(`ANALYZE txsvc.prepared`)

	s.Interleave(`UPDATE txsvc.prepared SET asked = asked + 1 WHERE id LIKE 'tx-%'`, func() error {
		_, err := s.decide(txn.DecisionCommit, false, ids...)
		return err
	})

	if got := s.Count(`txsvc.prepared WHERE id = ANY ($1)`, ids); got != 0 {
		t.Errorf("got %d decided transactions that still count as prepared, want 0", got)
	}
}
