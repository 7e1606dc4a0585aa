package database_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

const (
	checkAfter   = time.Hour
	expiresAfter = 10 * time.Hour
)

// external makes the attempt's participant decide. The service asks it.
func external(a *txn.Attempt) {
	a.Kind.Local = txn.LocalExternal
	a.Kind.External = txn.External{ExpiresAfter: expiresAfter, Checked: true, CheckAfter: checkAfter}
}

func (f *fixture) prepare(id string, options ...option) *txn.Attempt {
	f.t.Helper()

	a := f.attempt(id, append([]option{external}, options...)...)
	pgtest.WantKind(f.t, f.store.Prepare(f.ctx, a), txn.OutcomePrepared)
	return a
}

func undecided(why string) txn.CheckAnswer { return txn.CheckAnswer{State: txn.StateUnknown, Why: why} }

func choice(a *txn.Attempt, d txn.Decision, by txn.Decider) txn.Choice {
	p := txn.Prepared{ID: a.Request.ID, Topic: a.Kind.Topic, ShardKey: a.Request.ShardKey, Ordered: a.Kind.Ordered}
	return txn.Choice{Prepared: p, Decision: d, By: by}
}

// takeDecisions returns the rows that were decided, sorted by id.
func (f *fixture) takeDecisions(choices ...txn.Choice) []txn.Decided {
	f.t.Helper()

	decided, err := f.store.TakeDecisions(f.ctx, choices)
	f.do(err)
	slices.SortFunc(decided, func(a, b txn.Decided) int { return strings.Compare(a.Lease.ID, b.Lease.ID) })
	return decided
}

func TestPreparedRowIsDecidedOnce(t *testing.T) {
	onBoth(t, func(f *fixture) {
		a := f.prepare("acme/1", func(a *txn.Attempt) { a.Request.Tenant = "acme" })
		row := txn.Transaction{
			ID: "acme/1", Tenant: "acme", Kind: kind, State: txn.StatePrepared, Delivery: txn.DeliveryNone,
			ShardKey: "key", Topic: topic, Tag: "tag", Route: routeA, MessageID: uniqKey(1), CreatedAt: someTime,
			ExpiresAt: someTime, Fingerprint: txn.Fingerprint("0123456789abcdef"),
		}
		f.equal(f.decide(a, txn.ResolutionPrepared), &row, roughTimes)
		f.got(f.store.FindPrepared(f.ctx, []string{"acme/1", "unknown"})).want(map[string]txn.Prepared{
			"acme/1": {ID: "acme/1", Tenant: "acme", Kind: kind, Topic: topic, ShardKey: "key", PreparedAt: someTime},
		}, roughTimes)
		pgtest.WantKind(f.t, f.store.Prepare(f.ctx, f.attempt("acme/1", external)), txn.OutcomeTaken)
		f.got(f.store.Pending(f.ctx)).want(txn.Pending{})

		// Nothing expires before its time.
		f.equal(len(f.takeDecisions(choice(a, txn.DecisionRollback, txn.ByExpiry))), 0)

		// The participant's last answer is no reason for the committed message.
		f.do(f.store.PostponePrepared(f.ctx, "acme/1", time.Hour, undecided("unknown"), true))
		commit := choice(a, txn.DecisionCommit, txn.ByAPI)
		commit.Result = []byte(`{"paid":true}`)
		decided := f.takeDecisions(commit)[0]
		f.equal(decided.Lease, txn.Lease{ID: "acme/1", Epoch: 1, WriteBefore: someTime}, roughTimes)
		f.equal(decided.Half, txn.Half{
			UniqKey: uniqKey(1), Broker: "a", Topic: topic, CommitLogOffset: 1000, QueueOffset: 10, FromCheck: true,
		})

		row.State, row.Delivery, row.Result = txn.StateCommitted, txn.DeliveryPending, []byte(`{"paid":true}`)
		row.DecidedAt, row.ExpiresAt = someTime, time.Time{}
		f.equal(f.decide(a, txn.ResolutionCommit), &row, roughTimes)
		f.claimHalves().wantNone() // the decider holds the first lease

		// An outbox row is due at once, and can get another body.
		withBody := choice(f.prepare("2", outbox), txn.DecisionCommit, txn.ByCheck)
		withBody.Body = []byte(`{"n":2}`)
		refused := f.prepare("3")
		rollback := choice(refused, txn.DecisionRollback, txn.ByAPI)
		rollback.Result = []byte(`"declined"`)
		both := f.takeDecisions(rollback, withBody)
		f.equal([]bool{both[0].Outbox, both[1].Outbox}, []bool{true, false})
		f.equal(string(f.claimOutbox("a").want("2")[0].Message.Body), `{"n":2}`)
		f.equal(string(f.decide(refused, txn.ResolutionRollback).Result), `"declined"`)

		f.equal(len(f.takeDecisions(
			choice(a, txn.DecisionRollback, txn.ByOperator), choice(refused, txn.DecisionCommit, txn.ByOperator),
		)), 0)
		f.got(f.store.FindPrepared(f.ctx, []string{"acme/1", "2", "3"})).want(map[string]txn.Prepared{})

		// A fence stops only its own half message.
		fenced := f.attempt("4", external)
		f.decide(fenced, txn.ResolutionRollback)
		pgtest.WantKind(f.t, f.store.Prepare(f.ctx, fenced), txn.OutcomeFailed)
		f.prepare("4")

		// The commit takes the sequence number.
		early, late := f.prepare("5", withKey("k"), outbox), f.prepare("6", withKey("k"), outbox)
		f.takeDecisions(choice(late, txn.DecisionCommit, txn.ByAPI))
		f.takeDecisions(choice(early, txn.DecisionCommit, txn.ByAPI))
		f.claimKeys("k").want("6", "5")
	})
}

// question has the fields of a claimed prepared row that change.
type question struct {
	ID      string
	Asked   int
	Expired bool
}

func (f *fixture) questions(claimed []txn.Prepared, err error) result {
	f.t.Helper()

	var list []question
	for _, p := range claimed {
		list = append(list, question{p.ID, p.Asked, p.Expired})
	}
	return f.got(list, err)
}

func TestParticipantsAreAskedWhenDue(t *testing.T) {
	onBoth(t, func(f *fixture) {
		wantDue := func(want ...question) {
			f.t.Helper()
			f.questions(f.store.ClaimPrepared(f.ctx, kind, 1)).want(want)
		}

		second := f.prepare("2")
		first := f.prepare("1")
		f.prepare("unasked", func(a *txn.Attempt) { a.Kind.Name, a.Kind.External.Checked = "removed", false })

		// A check-back does not bring the first question forward.
		f.do(f.store.AskSoon(f.ctx, "1"))
		wantDue()

		// The row that is due first is claimed first, and then leased.
		f.advance(checkAfter)
		wantDue(question{ID: "2", Asked: 1})
		wantDue(question{ID: "1", Asked: 1})
		wantDue()
		f.questions(f.store.ClaimPrepared(f.ctx, "removed", 1)).want([]question{})
		f.takeDecisions(choice(second, txn.DecisionCommit, txn.ByCheck))

		f.do(f.store.AskSoon(f.ctx, "1"))
		wantDue()
		f.advance(timing.MinAskInterval)
		f.do(f.store.AskSoon(f.ctx, "1"))
		wantDue(question{ID: "1", Asked: 2})
		f.advance(timing.AskLease)
		wantDue(question{ID: "1", Asked: 3})

		// A claim without a question does not count.
		f.do(f.store.PostponePrepared(f.ctx, "1", 0, undecided("too busy to ask"), false))
		wantDue(question{ID: "1", Asked: 3})

		// No pause outlasts the expiry. Two hours and ten minutes have passed.
		f.do(f.store.PostponePrepared(f.ctx, "1", 100*time.Hour, undecided("unknown"), true))
		f.equal(f.find("1").PendingReason, "unknown")
		f.advance(7 * time.Hour)
		wantDue()
		for soon, expiring := range map[time.Duration]int64{time.Minute: 0, time.Hour: 1} {
			f.got(f.store.CountPrepared(f.ctx, soon)).want([]txn.PreparedCount{
				{Kind: kind, Count: 1, Expiring: expiring, Oldest: 9 * time.Hour},
				{Kind: "removed", Count: 1, Expiring: expiring, Oldest: 9 * time.Hour},
			}, inHours, anyOrder[txn.PreparedCount]())
		}

		// Rows of unknown kinds are left to other processes for a while.
		f.advance(50 * time.Minute)
		f.questions(f.store.ClaimOthers(f.ctx, []string{kind}, 10)).want([]question{})
		f.advance(timing.UnknownKindGrace)
		f.questions(f.store.ClaimOthers(f.ctx, []string{kind}, 10)).want([]question{{"unasked", 1, true}})

		wantDue(question{ID: "1", Asked: 4, Expired: true})
		f.equal(len(f.takeDecisions(choice(first, txn.DecisionRollback, txn.ByExpiry))), 1)
	})
}

func TestExpiredRowWaitsForAnAnswer(t *testing.T) {
	onBoth(t, func(f *fixture) {
		wantDue := func(want ...question) {
			f.t.Helper()
			f.questions(f.store.ClaimPrepared(f.ctx, kind, 1)).want(want)
		}

		f.prepare("1")
		f.advance(expiresAfter + timing.UnknownKindGrace)

		// A process without the kind cannot ask, so it leaves the row alone.
		f.questions(f.store.ClaimOthers(f.ctx, []string{"other"}, 10)).want([]question{})

		// The pause also holds after the expiry.
		wantDue(question{ID: "1", Asked: 1, Expired: true})
		f.do(f.store.PostponePrepared(f.ctx, "1", time.Hour, undecided("silent"), true))
		wantDue()
		f.advance(time.Hour)
		wantDue(question{ID: "1", Asked: 2, Expired: true})

		f.got(f.store.CountPrepared(f.ctx, time.Minute)).want([]txn.PreparedCount{
			{Kind: kind, Count: 1, Expiring: 1, Overdue: 1, Oldest: 11 * time.Hour},
		}, inHours)
	})
}

func TestRowWithoutExpiry(t *testing.T) {
	onBoth(t, func(f *fixture) {
		a := f.prepare("1", func(a *txn.Attempt) { a.Kind.External = txn.External{} })
		f.equal(f.find("1").ExpiresAt, time.Time{})
		f.got(f.store.CountPrepared(f.ctx, time.Minute)).want([]txn.PreparedCount{{Kind: kind, Count: 1}}, inHours)

		f.advance(1000 * time.Hour)
		f.questions(f.store.ClaimOthers(f.ctx, []string{"other"}, 10)).want([]question{})
		f.questions(f.store.ClaimPrepared(f.ctx, kind, 1)).want([]question{{ID: "1", Asked: 1}})
		f.do(f.store.PostponePrepared(f.ctx, "1", time.Hour, undecided(""), false))
		f.questions(f.store.ClaimPrepared(f.ctx, kind, 1)).want([]question{})
		f.got(f.store.CountPrepared(f.ctx, time.Minute)).want([]txn.PreparedCount{
			{Kind: kind, Count: 1, Overdue: 1, Oldest: 1000 * time.Hour},
		}, inHours)

		f.equal(len(f.takeDecisions(choice(a, txn.DecisionRollback, txn.ByExpiry))), 0)
		f.equal(len(f.takeDecisions(choice(a, txn.DecisionCommit, txn.ByAPI))), 1)
	})
}

func TestAnswerCommittedIsRemembered(t *testing.T) {
	onBoth(t, func(f *fixture) {
		f.prepare("1")
		f.do(f.store.PostponePrepared(f.ctx, "1", 0, txn.CheckAnswer{State: txn.StateCommitted}, true))
		f.do(f.store.PostponePrepared(f.ctx, "1", 0, undecided("unknown"), true))

		claimed, err := f.store.ClaimPrepared(f.ctx, kind, 1)
		f.do(err)
		f.equal(claimed[0].ExpiryRule, txn.ExpiresNever)
		f.got(f.store.CountPrepared(f.ctx, time.Minute)).want([]txn.PreparedCount{
			{Kind: kind, Count: 1, Overdue: 1},
		}, inHours)
	})
}
