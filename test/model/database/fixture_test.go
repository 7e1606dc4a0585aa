package database_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/model"
	"github.com/txsvc/txsvc/test/model/database"
)

// The values of an attempt that has no options.
const (
	kind     = "plain"
	slowKind = "slow" // its COMMIT waits for the test
	topic    = "orders"
	prefix   = "0A000001000100000001" // of the process's UNIQ_KEYs
)

var (
	brokerA     = []string{"a"}
	bothBrokers = []string{"a", "b"}
	routeA      = txn.Route{Queue: txn.Queue{Broker: "a", ID: 1}, Selector: "hash", Reason: "by key"}
	routeB      = txn.Route{Queue: txn.Queue{Broker: "b", ID: 2}, Selector: "lanes", Lane: "fast", Reason: "by lane"}
)

// store has the ports of one process, and the calls that write its watermarks.
type store interface {
	model.Store
	Register(ctx context.Context, prefix string) error
	Flush(ctx context.Context) error
}

// fixture is one process on an empty database.
type fixture struct {
	server

	t          *testing.T
	ctx        context.Context
	store      store
	watermarks watermarks.Database
	attempts   int
}

func newFixture(t *testing.T, s server) *fixture {
	f := &fixture{server: s, t: t, ctx: t.Context()}
	f.store, f.watermarks = s.connect()

	return f
}

// otherProcess returns a second process on the same database.
func (f *fixture) otherProcess() *fixture { return newFixture(f.t, f.server) }

// do ends the test after an error.
func (f *fixture) do(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// result is the result of a call that has succeeded.
type result struct {
	t     *testing.T
	value any
}

// got takes the results of a call, as in f.got(f.store.Idle(f.ctx)).want(true).
func (f *fixture) got(value any, err error) result {
	f.t.Helper()
	f.do(err)

	return result{f.t, value}
}

func (r result) want(want any, options ...cmp.Option) {
	r.t.Helper()
	if diff := cmp.Diff(want, r.value, append(options, cmpopts.EquateEmpty())...); diff != "" {
		r.t.Errorf("(-want +got):\n%s", diff)
	}
}

func (f *fixture) equal(got, want any, options ...cmp.Option) {
	f.t.Helper()
	result{f.t, got}.want(want, options...)
}

var (
	// someTime stands for any time but zero, under the option roughTimes.
	someTime   = time.Unix(1, 0)
	roughTimes = cmp.Comparer(func(a, b time.Time) bool { return a.IsZero() == b.IsZero() })
	// inHours makes durations equal that have the same number of whole hours.
	inHours = cmp.Comparer(func(a, b time.Duration) bool { return a/time.Hour == b/time.Hour })
)

// anyOrder compares lists whose order the ports leave open.
func anyOrder[T any]() cmp.Option {
	return cmpopts.SortSlices(func(a, b T) bool { return fmt.Sprint(a) < fmt.Sprint(b) })
}

// uniqKey returns the UNIQ_KEY of a test's nth attempt, from 1.
func uniqKey(n int) string { return fmt.Sprintf("%s%012X", prefix, n) }

// option changes an attempt.
type option func(a *txn.Attempt)

func outbox(a *txn.Attempt)   { a.Via = txn.ViaOutbox }
func buffered(a *txn.Attempt) { a.Via, a.WantsLease = txn.ViaOutbox, true }
func onB(a *txn.Attempt)      { a.Route = routeB }
func rejected(a *txn.Attempt) { a.Request.Payload = []byte(database.Refused) }

func inTopic(name string) option { return func(a *txn.Attempt) { a.Kind.Topic = name } }

func withKey(shardKey string) option {
	return func(a *txn.Attempt) {
		a.Kind.Ordered = true
		a.Request.ShardKey = shardKey
	}
}

// attempt returns a new attempt with its own half message.
func (f *fixture) attempt(id string, options ...option) *txn.Attempt {
	f.attempts++
	a := &txn.Attempt{
		Kind:        &txn.Kind{Name: kind, Destination: txn.Destination{Topic: topic}, Timeout: patient.Timeout},
		Request:     txn.Request{ID: id, Kind: kind, ShardKey: "key", Tag: "tag", Payload: []byte(`{"n":1}`)},
		Fingerprint: txn.Fingerprint("0123456789abcdef"),
		Route:       routeA,
		CreatedAt:   time.Now(),
	}
	for _, change := range options {
		change(a)
	}

	a.Half = txn.Half{
		UniqKey: uniqKey(f.attempts), Broker: a.Route.Queue.Broker, CommitLogOffset: txn.NoHalf, QueueOffset: txn.NoHalf,
	}
	if a.Via != txn.ViaOutbox {
		a.Half.Topic = a.Kind.Topic
		a.Half.CommitLogOffset = 1000
		a.Half.QueueOffset = 10
		a.Half.Connection = 7
	}

	a.Message = txn.Message{
		UniqKey: a.Half.UniqKey, Topic: a.Kind.Topic, Tag: a.Request.Tag, ShardKey: a.Request.ShardKey,
		Keys: a.Request.Keys, Properties: a.Request.Properties,
		TxID: id, Kind: a.Kind.Name, Body: a.Request.Payload, Queue: a.Route.Queue,
	}
	return a
}

// run runs the attempt, which must have this outcome.
func (f *fixture) run(a *txn.Attempt, want txn.OutcomeKind) txn.Outcome {
	f.t.Helper()

	o := f.store.Run(f.ctx, a)
	pgtest.WantKind(f.t, o, want)
	return o
}

// commit commits an explicit row.
func (f *fixture) commit(id string, options ...option) txn.Outcome {
	f.t.Helper()
	return f.run(f.attempt(id, options...), txn.OutcomeCommitted)
}

// commitTracked commits a tracked row. The process must be registered.
func (f *fixture) commitTracked(id string, options ...option) txn.Outcome {
	f.t.Helper()

	a := f.attempt(id, options...)
	a.CreatedAt = f.store.Begin()
	f.do(f.store.Flush(f.ctx)) // raises the ceiling, however slow the machine is

	o := f.run(a, txn.OutcomeCommitted)
	f.equal(o.Leased, true)
	return o
}

// deliver writes the delivered marks of explicit rows, in this order.
func (f *fixture) deliver(ids ...string) {
	f.t.Helper()

	for _, id := range ids {
		f.store.MarkDelivered(id, time.Now(), false)
		f.do(f.store.FlushMarks(f.ctx))
	}
}

func (f *fixture) find(id string) *txn.Transaction {
	f.t.Helper()

	t, err := f.store.Find(f.ctx, id)
	f.do(err)
	return t
}

func (f *fixture) now() time.Time {
	f.t.Helper()

	now, err := f.store.Now(f.ctx)
	f.do(err)
	return now
}

// delivery is what a row says about its message.
type delivery struct {
	State  txn.Delivery
	Reason string
	Parked bool
}

var (
	pending   = delivery{State: txn.DeliveryPending}
	delivered = delivery{State: txn.DeliveryDelivered}
)

func pendingFor(reason string) delivery { return delivery{State: txn.DeliveryPending, Reason: reason} }
func parkedFor(reason string) delivery  { return delivery{txn.DeliveryPending, reason, true} }

func (f *fixture) wantDelivery(id string, want delivery) {
	f.t.Helper()

	t := f.find(id)
	f.equal(delivery{t.Delivery, t.PendingReason, t.Parked}, want)
}

// claims is the result of a claim that has succeeded.
type claims struct {
	f    *fixture
	list []txn.Claim
}

func (f *fixture) claims(list []txn.Claim, err error) claims {
	f.t.Helper()
	f.do(err)

	return claims{f, list}
}

// claimOne claims the row of a test's nth attempt.
func (f *fixture) claimOne(id string, n int) claims {
	f.t.Helper()

	c, ok, err := f.store.ClaimOne(f.ctx, id, uniqKey(n))
	if !ok {
		return f.claims(nil, err)
	}
	return f.claims([]txn.Claim{c}, err)
}

// claimHalves claims all due rows that have a half message and are not ordered.
func (f *fixture) claimHalves() claims {
	f.t.Helper()
	return f.claims(f.store.ClaimDue(f.ctx, bothBrokers, 100))
}

// claimOutbox claims all due outbox rows of the broker that are not ordered.
func (f *fixture) claimOutbox(broker string) claims {
	f.t.Helper()
	return f.claims(f.store.ClaimOutbox(f.ctx, broker, topic, 100))
}

// claimKeys claims all due rows of the keys.
func (f *fixture) claimKeys(shardKeys ...string) claims {
	f.t.Helper()
	return f.claims(f.store.ClaimKeys(f.ctx, topic, shardKeys, bothBrokers, 100))
}

// want checks the ids and their order, and returns the claims.
func (c claims) want(ids ...string) []txn.Claim {
	c.f.t.Helper()

	var got []string
	for _, claim := range c.list {
		got = append(got, claim.Lease.ID)
	}

	if !cmp.Equal(got, ids, cmpopts.EquateEmpty()) {
		c.f.t.Fatalf("claimed %q, want %q", got, ids)
	}
	return c.list
}

func (c claims) wantNone() {
	c.f.t.Helper()
	c.want()
}

// held has the fields of a claim that tell its holder what may have been sent.
type held struct {
	Epoch    int64
	Attempts int
	Outbox   bool
}

// wantOne checks that only this row was claimed, and returns its claim.
func (c claims) wantOne(id string, want held) txn.Claim {
	c.f.t.Helper()

	claim := c.want(id)[0]
	c.f.equal(held{claim.Lease.Epoch, claim.Attempts, claim.Outbox}, want)
	return claim
}
