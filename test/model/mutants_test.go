//go:build full || long

package model

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/delivery"
	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/broker"
	"github.com/txsvc/txsvc/test/model/database"
)

// The types rows and brokers wrap the fakes. A mutant embeds one of them, and
// overrides methods to add its bug.
type (
	rows    struct{ *database.Store }
	brokers struct{ *broker.Client }
)

// bug is a service with one bug, and the promise that the bug breaks.
type bug struct {
	name, breaks string
	from         uint64 // the first seed that is tried
	mutant       mutant
}

// The model has to find all mutants. Otherwise it would prove nothing.
var mutants = []bug{
	{"rolls back without a fence", "final", 460, store(func(s rows) Store { return unfenced{s} })},
	{"lets a fenced attempt take the row", "final", 6110, breaks(func(b *database.Bugs) { b.Fence = true })},
	{"claims what another holds", "once", 110, breaks(func(b *database.Bugs) { b.Lease = true })},
	{"gives requests no lease", "once", 9060, breaks(func(b *database.Bugs) { b.FirstLease = true })},
	{
		"takes all for expired",
		"once",
		480,
		func(_ *model, s *database.Store, c *broker.Client) parts { return parts{s, c, allExpired} },
	},
	{"does not look whether a message is visible", "once", 1, withBroker(func(b brokers) Broker { return blind{b} })},
	{
		"takes a missing reply for a request that was not sent",
		"once",
		1,
		withBroker(func(b brokers) Broker { return hasty{b} }),
	},
	{"writes when its lease is over", "once", 1920, withBroker(func(b brokers) Broker { return late{b} })},
	{
		"marks a message delivered before the answer to END_TRANSACTION",
		"truthful",
		1,
		func(_ *model, s *database.Store, c *broker.Client) parts {
			return parts{store: s, broker: early{brokers{c}, s}}
		},
	},
	{"compares no fingerprints", "idempotent", 1, store(func(s rows) Store { return forgetful{s} })},
	{"calls an unknown COMMIT committed", "truthful", 1, store(func(s rows) Store { return hopeful{s} })},
	{"aborts after an unknown COMMIT", "final", 760, store(func(s rows) Store { return rash{s} })},
	{"rolls back what is committed", "final", 1, store(func(s rows) Store { return confused{s} })},
	{"takes each row for the head of its key", "ordered", 270, store(func(s rows) Store { return pushy{s} })},
	{"claims a key's rows with gaps", "ordered", 1, breaks(func(b *database.Bugs) { b.Gaps = true })},
	{"answers check-backs out of order", "ordered", 1770, breaks(func(b *database.Bugs) { b.Ahead = true })},
	{"draws sequence numbers without a lock", "ordered", 1080, breaks(func(b *database.Bugs) { b.KeyLock = true })},

	{"believes rows that a crash can take back", "truthful", 140, breaks(func(b *database.Bugs) { b.Doubt = true })},

	{"decides what was rolled back", "final", 1, breaks(func(b *database.Bugs) { b.Twice = true })},
	{"lets transactions expire before their time", "atomic", 170, breaks(func(b *database.Bugs) { b.Early = true })},
	{"rolls back what its participant has not decided", "final", 1, store(func(s rows) Store { return impatient{s} })},
	{"takes a decision without an answer for taken", "truthful", 300, store(func(s rows) Store { return trusting{s} })},

	{
		"does not wait for attempts under way with its watermark",
		"truthful",
		1,
		withWatermarks(func(db watermarks.Database) watermarks.Database { return rushed{db} }),
	},
	{"confirms what it has to hand over", "nothing lost", 110, store(func(s rows) Store { return careless{s} })},
	{"adopts before a lease has passed", "once", 2150, breaks(func(b *database.Bugs) { b.Adopt = true })},
	{
		"looks once for what a process left",
		"nothing lost",
		520,
		withWatermarks(func(db watermarks.Database) watermarks.Database {
			return once{db, make(map[string]bool)}
		}),
	},
	{"tracks rows beyond the ceiling", "truthful", 90, breaks(func(b *database.Bugs) { b.Ceiling = true })},
	{"tracks rows that the watermark has passed", "truthful", 1, breaks(func(b *database.Bugs) { b.Mark = true })},
	{
		"takes a flush without an answer for written",
		"nothing lost",
		330,
		withWatermarks(func(db watermarks.Database) watermarks.Database { return sure{db} }),
	},
	{
		"passes what a crash has undone",
		"nothing lost",
		1740,
		withWatermarks(func(db watermarks.Database) watermarks.Database { return quick{db} }),
	},
	{"adopts no exceptions", "nothing lost", 960, breaks(func(b *database.Bugs) { b.Exceptions = true })},
	{"passes attempts that take long", "truthful", 1, withWatermarks(func(db watermarks.Database) watermarks.Database {
		return passing{db, func(time.Time) bool { return true }}
	})},
	{"names an exception once", "truthful", 1, withWatermarks(func(db watermarks.Database) watermarks.Database {
		named := make(map[time.Time]bool)
		return passing{db, func(began time.Time) bool {
			before := named[began]
			named[began] = true
			return before
		}}
	})},
	{
		"forgets a row whose lease was not renewed",
		"nothing lost",
		4010,
		store(func(s rows) Store { return forgets{s, new(sync.Map)} }),
	},
}

// featureMutants can only be found by schedules with a feature, so no others
// are tried.
var featureMutants = map[feature][]bug{
	published: {
		{
			"takes published messages that another process has taken",
			"once",
			1,
			breaks(func(b *database.Bugs) { b.Token = true }),
		},
		{
			"sends again what a dead process was sending",
			"once",
			1,
			breaks(func(b *database.Bugs) { b.Unsent = true }),
		},
		{"lets rows overtake published messages", "ordered", 1, breaks(func(b *database.Bugs) { b.Overtake = true })},
		{"lets published messages overtake rows", "ordered", 1, store(func(s rows) Store { return overtaking{s} })},
		{
			"archives published messages that got no answer",
			"truthful",
			1,
			store(func(s rows) Store { return archiving{s} }),
		},
	},
	repairs: {
		{"resends nothing", "nothing lost", 1, store(func(s rows) Store { return noResend{s} })},
		{"rewinds no group", "consumed", 1, withBroker(func(b brokers) Broker { return noRewind{b} })},
		{"lowers no offset", "consumed", 1, withBroker(func(b brokers) Broker { return noLowering{b} })},
		{"watches no group after the hold", "consumed", 1, store(func(s rows) Store { return noReview{s} })},
		{"holds no messages", "consumed", 1, store(func(s rows) Store { return noHold{s} })},
	},
	powerCuts: {
		{"commits whatever is at its offsets", "atomic", 4060, credulous},
		{"rolls back whatever is at its offsets", "final", 1090, credulous},
		{
			"rolls back because the row says delivered",
			"nothing lost",
			1,
			store(func(s rows) Store { return complacent{s} }),
		},
	},
}

func store(change func(s rows) Store) mutant {
	return func(_ *model, s *database.Store, c *broker.Client) parts {
		return parts{store: change(rows{s}), broker: c}
	}
}

func withBroker(change func(b brokers) Broker) mutant {
	return func(_ *model, s *database.Store, c *broker.Client) parts {
		return parts{store: s, broker: change(brokers{c})}
	}
}

func withWatermarks(change func(db watermarks.Database) watermarks.Database) mutant {
	return func(_ *model, s *database.Store, c *broker.Client) parts {
		s.WrapWatermarks(change)
		return parts{store: s, broker: c}
	}
}

// credulous trusts the offsets of a half message after the broker has started again.
func credulous(_ *model, s *database.Store, c *broker.Client) parts {
	c.TrustsOffsets = true
	return parts{store: s, broker: c}
}

func breaks(what func(b *database.Bugs)) mutant {
	return func(m *model, s *database.Store, c *broker.Client) parts {
		if m.started == 1 { // set the bug only once: a later write would race with the running processes
			what(m.database.Bugs())
		}
		return parts{store: s, broker: c}
	}
}

// maxSchedules is the largest number of schedules in which a mutant has to be found.
// Most need some dozens.
const maxSchedules = 5000

func TestMutantsAreFound(t *testing.T) {
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) { find(t, m, func(uint64) bool { return true }) })
	}

	for f, list := range featureMutants {
		for _, m := range list {
			t.Run(m.name, func(t *testing.T) { find(t, m, func(seed uint64) bool { return hasFeature(seed, f) }) })
		}
	}
}

// find explores the schedules that suit the mutant, until one of them breaks
// its promise.
func find(t *testing.T, m bug, isSuitable func(seed uint64) bool) {
	t.Parallel()

	tried := 0
	for seed := m.from; tried < maxSchedules; seed++ {
		if !isSuitable(seed) {
			continue
		}
		tried++

		r := run(t, seed, false, m.mutant)
		i := slices.IndexFunc(r.Violations, func(v string) bool { return strings.HasPrefix(v, m.breaks+":") })
		if i >= 0 {
			t.Logf("found after %d schedules, by seed %d: %s", tried, seed, r.Violations[i])
			return
		}
	}

	t.Errorf("not found in %d schedules", maxSchedules)
}

// unfenced answers "rollback" for an id without a row, and writes no fence.
type unfenced struct{ rows }

func (s unfenced) Decide(ctx context.Context, m txn.Message, h txn.Half) (txn.Resolution, *txn.Transaction, error) {
	t, err := s.Find(ctx, m.TxID)
	if errors.Is(err, txn.ErrNotFound) {
		return txn.ResolutionRollback, &txn.Transaction{ID: m.TxID, Abandoned: true, State: txn.StateRolledBack}, nil
	}
	if err != nil || t.Abandoned {
		return txn.ResolutionUndecided, t, err
	}
	return s.rows.Decide(ctx, m, h)
}

// expired skips the wait for evidence: it always says that no request of an
// earlier lease holder can still be executed.
type expired struct{ delivery.Evidence }

func allExpired(gathered delivery.Evidence) delivery.Evidence { return expired{gathered} }

func (expired) Expired(string, string, time.Time) (time.Duration, bool) { return 0, true }

func (expired) Indexed(string) bool { return true }

// blind reports every message as not visible.
type blind struct{ brokers }

func (b blind) Visible(
	ctx context.Context, m txn.Message, first int64, since time.Time, indexed bool,
) (txn.Copies, error) {
	_, err := b.brokers.Visible(ctx, m, first, since, indexed)
	return txn.Copies{}, err
}

// hasty treats a missing reply as "not sent".
type hasty struct{ brokers }

func (b hasty) End(ctx context.Context, h txn.Half, d txn.Decision, writeBefore time.Time) error {
	return broker.NotSent(b.brokers.End(ctx, h, d, writeBefore))
}

func (b hasty) Send(ctx context.Context, m txn.Message, writeBefore time.Time) error {
	return broker.NotSent(b.brokers.Send(ctx, m, writeBefore))
}

// late ignores writeBefore, so a process that was paused may send to the broker
// after its lease has ended.
type late struct{ brokers }

func (b late) End(ctx context.Context, h txn.Half, d txn.Decision, _ time.Time) error {
	return b.brokers.End(context.WithoutCancel(ctx), h, d, time.Time{})
}

func (b late) Send(ctx context.Context, m txn.Message, _ time.Time) error {
	return b.brokers.Send(context.WithoutCancel(ctx), m, time.Time{})
}

func (b late) SendBatch(ctx context.Context, messages []*txn.Message, _ time.Time) error {
	return b.brokers.SendBatch(context.WithoutCancel(ctx), messages, time.Time{})
}

// early marks messages as delivered before it knows that they are.
type early struct {
	brokers
	store *database.Store
}

func (b early) End(ctx context.Context, h txn.Half, d txn.Decision, writeBefore time.Time) error {
	if id := b.TxID(h); d == txn.DecisionCommit && id != "" {
		b.store.MarkDelivered(id, time.Now(), false)
	}
	return b.brokers.End(ctx, h, d, writeBefore)
}

// forgetful treats every request with a known id as a repetition, even if the
// content differs.
type forgetful struct {
	rows
}

func (s forgetful) Find(ctx context.Context, id string) (*txn.Transaction, error) {
	t, err := s.rows.Find(ctx, id)
	if err == nil && !t.Abandoned && ctx.Value(submitKey{}) != nil {
		return nil, txn.ErrNotFound // so that Run finds the row instead
	}
	return t, err
}

func (s forgetful) Run(ctx context.Context, a *txn.Attempt) txn.Outcome {
	o := s.rows.Run(ctx, a)
	if o.Kind == txn.OutcomeTaken {
		t := *o.Transaction
		t.Fingerprint = a.Fingerprint
		o.Transaction = &t
	}
	return o
}

// hopeful treats a COMMIT without an answer as committed.
type hopeful struct{ rows }

func (s hopeful) Run(ctx context.Context, a *txn.Attempt) txn.Outcome {
	o := s.rows.Run(ctx, a)
	if o.Kind == txn.OutcomeUnknown {
		o.Kind = txn.OutcomeCommitted
		o.Transaction = &txn.Transaction{
			ID:          a.Request.ID,
			Kind:        a.Kind.Name,
			State:       txn.StateCommitted,
			Delivery:    txn.DeliveryPending,
			ShardKey:    a.Request.ShardKey,
			Topic:       a.Kind.Topic,
			Route:       a.Route,
			MessageID:   a.Half.UniqKey,
			Fingerprint: a.Fingerprint,
		}
		o.Lease = txn.Lease{ID: a.Request.ID, Epoch: 1, WriteBefore: time.Now().Add(time.Second)}
	}
	return o
}

// rash treats a COMMIT without an answer as rolled back.
type rash struct{ rows }

func (s rash) Run(ctx context.Context, a *txn.Attempt) txn.Outcome {
	o := s.rows.Run(ctx, a)
	if o.Kind == txn.OutcomeUnknown {
		o.Kind = txn.OutcomeFailed
		o.Err = txn.DatabaseUnavailable(o.Err, "the database did not answer; nothing was changed")
	}
	return o
}

// confused answers "rollback" instead of "commit".
type confused struct{ rows }

func (s confused) Decide(ctx context.Context, m txn.Message, h txn.Half) (txn.Resolution, *txn.Transaction, error) {
	r, t, err := s.rows.Decide(ctx, m, h)
	if r == txn.ResolutionCommit && ctx.Value(submitKey{}) == nil {
		r = txn.ResolutionRollback
	}
	return r, t, err
}

// impatient answers "rollback" about prepared transactions.
type impatient struct{ rows }

func (s impatient) Decide(ctx context.Context, m txn.Message, h txn.Half) (txn.Resolution, *txn.Transaction, error) {
	r, t, err := s.rows.Decide(ctx, m, h)
	if r == txn.ResolutionPrepared && ctx.Value(submitKey{}) == nil {
		r = txn.ResolutionRollback
	}
	return r, t, err
}

// trusting treats a decision without an answer as carried out.
type trusting struct{ rows }

func (s trusting) TakeDecisions(ctx context.Context, choices []txn.Choice) ([]txn.Decided, error) {
	decided, err := s.rows.TakeDecisions(ctx, choices)
	if err == nil {
		return decided, nil
	}

	for _, c := range choices {
		t := &txn.Transaction{
			ID:       c.Prepared.ID,
			Kind:     c.Prepared.Kind,
			Topic:    c.Prepared.Topic,
			ShardKey: c.Prepared.ShardKey,
			State:    txn.StateRolledBack,
			Delivery: txn.DeliveryNone,
		}
		if c.Decision == txn.DecisionCommit {
			t.State = txn.StateCommitted
			t.Delivery = txn.DeliveryPending
		}
		decided = append(decided, txn.Decided{Transaction: t, Outbox: true, Lease: txn.Lease{ID: t.ID}})
	}

	return decided, nil
}

// pushy does not wait for the transactions before it with the same key.
type pushy struct{ rows }

func (s pushy) Run(ctx context.Context, a *txn.Attempt) txn.Outcome {
	o := s.rows.Run(ctx, a)
	o.Head = true
	return o
}

// rushed advances the watermark without waiting for attempts that are still running.
type rushed struct{ watermarks.Database }

func (r rushed) Write(ctx context.Context, prefix string, w watermarks.Watermark) error {
	if w.Ceiling.After(w.VisibleBefore) {
		w.VisibleBefore = w.Ceiling.Add(-time.Second)
	}
	return r.Database.Write(ctx, prefix, w)
}

// passing leaves some exceptions out of watermarks.
type passing struct {
	watermarks.Database
	leaves func(began time.Time) bool
}

func (p passing) Write(ctx context.Context, prefix string, w watermarks.Watermark) error {
	w.Exceptions = slices.DeleteFunc(w.Exceptions, p.leaves)
	w.VisibleBefore = w.PassedBefore
	if len(w.Exceptions) > 0 {
		w.VisibleBefore = w.Exceptions[0]
	}
	return p.Database.Write(ctx, prefix, w)
}

// careless does not hand rows over, although their messages may not be visible.
type careless struct{ rows }

func (s careless) EndAttempt(began time.Time, _ bool) { s.Untrack(began) }

// once adopts the rows of a dead process only once, and so misses rows that
// commit later.
type once struct {
	watermarks.Database
	looked map[string]bool
}

func (o once) Silent(ctx context.Context) (gone []string, err error) {
	all, err := o.Database.Silent(ctx)
	for _, prefix := range all {
		if !o.looked[prefix] {
			o.looked[prefix] = true
			gone = append(gone, prefix)
		}
	}
	return gone, err
}

// sure treats a watermark as written although the database did not answer.
type sure struct{ watermarks.Database }

func (s sure) Write(ctx context.Context, prefix string, w watermarks.Watermark) error {
	_ = s.Database.Write(ctx, prefix, w)
	return nil
}

// quick writes watermarks without waiting for the disk, and without checking
// that the previous one has survived.
type quick struct{ watermarks.Database }

func (q quick) Write(ctx context.Context, prefix string, w watermarks.Watermark) error {
	w.Durable = false
	w.After = nil
	return q.Database.Write(ctx, prefix, w)
}

// forgets stops tracking a row after Renew, even if Renew has failed to make
// the row explicit.
type forgets struct {
	rows
	began *sync.Map // Attempt.CreatedAt by transaction id
}

func (s forgets) Run(ctx context.Context, a *txn.Attempt) txn.Outcome {
	s.began.Store(a.Request.ID, a.CreatedAt)
	return s.rows.Run(ctx, a)
}

func (s forgets) Renew(ctx context.Context, lease txn.Lease) (txn.Lease, bool, error) {
	lease, held, err := s.rows.Renew(ctx, lease)
	if began, ok := s.began.Load(lease.ID); ok {
		s.Untrack(began.(time.Time))
	}
	return lease, held, err
}

// overtaking sends published messages without waiting for the pending rows of
// their key.
type overtaking struct{ rows }

func (s overtaking) TakePublished(
	ctx context.Context, topics []string, limit int, route func([]txn.Publication),
) (txn.Taken, error) {
	taken, err := s.rows.TakePublished(ctx, topics, limit, route)
	for _, list := range taken.ByTopic {
		for i := range list {
			list[i].Behind = false
		}
	}
	return taken, err
}

// archiving treats published messages that may have been sent as visible.
type archiving struct{ rows }

func (s archiving) FinishPublished(
	ctx context.Context, topics []string, sent []txn.Publication, at time.Time, moved []txn.Moved,
) error {
	for _, m := range moved {
		if m.Sent {
			sent = append(slices.Clip(sent), m.Publication)
		}
	}
	return s.rows.FinishPublished(ctx, topics, sent, at, moved)
}

// complacent answers "rollback" about a delivered row, without looking for the
// message.
type complacent struct{ rows }

func (s complacent) Decide(ctx context.Context, m txn.Message, h txn.Half) (txn.Resolution, *txn.Transaction, error) {
	r, t, err := s.rows.Decide(ctx, m, h)
	if r == txn.ResolutionDelivered {
		r = txn.ResolutionRollback
	}
	return r, t, err
}

// noResend leaves the rows of lost messages as they are.
type noResend struct{ rows }

func (noResend) Resend(context.Context, []txn.Sent, string, string) (int64, error) { return 0, nil }

// noRewind reports success without asking the broker.
type noRewind struct{ brokers }

func (noRewind) Rewind(context.Context, *txn.Truncation, string, int64) (string, error) {
	return "", nil
}

// noLowering leaves the offsets of stopped groups alone.
type noLowering struct{ brokers }

func (b noLowering) StoreOffset(ctx context.Context, t *txn.Truncation, group string, offset int64) (string, error) {
	if group == broker.Stopped {
		return "", nil
	}
	return b.Client.StoreOffset(ctx, t, group, offset)
}

func (b noLowering) Rewind(ctx context.Context, t *txn.Truncation, group string, offset int64) (string, error) {
	if group == broker.Stopped {
		return "", nil
	}
	return b.Client.Rewind(ctx, t, group, offset)
}

// noReview takes all groups for safe when the hold ends.
type noReview struct{ rows }

func (s noReview) ReleaseLoss(ctx context.Context, l *txn.Loss, pause time.Duration) error {
	for i := range l.Truncations {
		if l.Truncations[i].State == txn.TruncationReleased {
			l.Truncations[i].Done = broker.Groups
			l.Truncations[i].Watched = nil
		}
	}

	return s.Store.ReleaseLoss(ctx, l, pause)
}

// noHold releases the other replicas as soon as a comparison begins.
type noHold struct{ rows }

func (s noHold) TouchIncarnation(ctx context.Context, name, run string, at time.Time) (txn.KnownBroker, error) {
	known, err := s.Store.TouchIncarnation(ctx, name, run, at)
	if known.Comparing {
		err = s.EndComparison(ctx, txn.Loss{Broker: name, NoticedAt: known.NoticedAt})
	}

	return known, err
}
