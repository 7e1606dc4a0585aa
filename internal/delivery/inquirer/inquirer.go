// Package inquirer finds out the outcome of prepared transactions. It asks
// their participants from time to time, and rolls back expired transactions as
// far as txn.ExpiryRule allows. This package only decides when to ask: an Asker
// sends the question, and a Decider carries out the decision.
//
// Each kind has its own loop and its own limit on concurrent questions, so that
// a slow participant only delays its own kinds. All replicas share the work: a
// process that claims a row has it alone for a while, and if the process dies,
// another one claims the row afterwards.
package inquirer

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/budget"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// askInterval is the interval of the search for due rows of each kind.
	askInterval = time.Second
	// othersInterval is the same for the kinds that this process does not have.
	// Their rows have expired minutes ago.
	othersInterval = 10 * time.Second
	// emptyInterval is the interval of the count that replaces the searches of the
	// kinds without transactions. A new row is not due at once, so its first
	// question comes no later than with the searches.
	emptyInterval = min(txn.MinCheckAfter, txn.MinExpiresAfter) + askInterval
)

// Rows stores the prepared transactions.
type Rows interface {
	// ClaimPrepared claims up to limit due transactions of the kind for the
	// time Timing.AskLease.
	ClaimPrepared(ctx context.Context, kind string, limit int) ([]txn.Prepared, error)
	// ClaimOthers claims transactions whose kind is not in kinds, once they
	// have been expired for Timing.UnknownKindGrace. It claims only those with
	// the rule txn.ExpiresAlways.
	ClaimOthers(ctx context.Context, kinds []string, limit int) ([]txn.Prepared, error)
	// PostponePrepared makes the transaction due again after pause, or at its
	// expiry if that is earlier and the last claim came before it. It stores the
	// participant's answer, and after "committed" the rule txn.ExpiresNever.
	// asked says whether a question was sent.
	PostponePrepared(ctx context.Context, id string, pause time.Duration, answer txn.CheckAnswer, asked bool) error
	// CountPrepared counts the prepared transactions of each kind that has any.
	// A transaction counts as expiring when the time until its expiry is at
	// most a fifth of its lifetime, and at most the duration soon. It counts as
	// overdue when it has expired, has the rule txn.ExpiresNever, or has no
	// expiry and is older than txn.OverdueAfter.
	CountPrepared(ctx context.Context, soon time.Duration) ([]txn.PreparedCount, error)
}

// Decider decides a transaction; flow.Service implements it. If somebody else
// has already decided, that is no error.
type Decider interface {
	DecideOne(ctx context.Context, decider txn.Decider, d txn.DecisionRequest) error
}

// Asker sends questions to participants.
type Asker interface {
	// Ask asks for the outcome of a transaction. asked is false if the question
	// was not sent, because the participant's host has failed lately.
	Ask(ctx context.Context, p txn.Prepared) (a txn.CheckAnswer, asked bool)
}

const (
	maxQuestionsPerKind = 8 // limit on concurrent questions for one kind
	// maxPauseFactor is the largest factor by which the pause between two questions
	// grows beyond CheckInterval.
	maxPauseFactor = 10
	gaugesInterval = 5 * time.Second
	// expiringSoon is the longest time before its expiry at which a transaction
	// counts as expiring; see Rows.CountPrepared.
	expiringSoon = 10 * time.Minute
	warnInterval = 30 * time.Second
)

// Inquirer asks the participants of the configured kinds. Run may be called
// only once.
type Inquirer struct {
	rows    Rows
	decider Decider
	asker   Asker
	kinds   []*txn.Kind
	timing  txn.Timing
	budget  *budget.Time
	log     *slog.Logger
	gauges  *gauges

	searches map[string]*search // by kind
	others   *search            // for the kinds that this process does not have
	warnings rate.Sometimes
}

// search is the state of one loop that looks for due transactions.
type search struct {
	interval time.Duration
	isPaused atomic.Bool
	wake     chan struct{}
}

func newSearch(interval time.Duration) *search {
	return &search{interval: interval, wake: make(chan struct{}, 1)}
}

func (s *search) setPaused(isPaused bool) {
	if s.isPaused.Swap(isPaused) && !isPaused {
		pause.Wake(s.wake)
	}
}

// New returns the Inquirer of the external kinds among the given ones, and
// registers their gauges.
func New(
	rows Rows,
	decider Decider,
	asker Asker,
	kinds []*txn.Kind,
	timing txn.Timing,
	budget *budget.Time,
	reg prometheus.Registerer,
	log *slog.Logger,
) *Inquirer {
	i := &Inquirer{
		rows:     rows,
		decider:  decider,
		asker:    asker,
		timing:   timing,
		budget:   budget,
		log:      log,
		warnings: rate.Sometimes{Interval: warnInterval},
		searches: make(map[string]*search),
		others:   newSearch(othersInterval),
	}

	for _, kind := range kinds {
		if kind.IsExternal() {
			i.kinds = append(i.kinds, kind)
			i.searches[kind.Name] = newSearch(askInterval)
		}
	}
	i.gauges = newGauges(reg, i.kinds)

	return i
}

// Run asks participants and rolls back expired transactions until ctx is done.
// It still carries out answers that have arrived by then. Another process
// repeats the interrupted questions.
func (i *Inquirer) Run(ctx context.Context) {
	var loops sync.WaitGroup

	names := make([]string, 0, len(i.kinds))
	for _, kind := range i.kinds {
		names = append(names, kind.Name)
		claim := func(limit int) ([]txn.Prepared, error) { return i.rows.ClaimPrepared(ctx, kind.Name, limit) }
		loops.Go(func() { i.loop(ctx, i.searches[kind.Name], claim, func(t txn.Prepared) { i.ask(ctx, kind, t) }) })
	}

	claimOthers := func(limit int) ([]txn.Prepared, error) { return i.rows.ClaimOthers(ctx, names, limit) }
	loops.Go(func() { i.loop(ctx, i.others, claimOthers, func(t txn.Prepared) { i.expire(ctx, t) }) })

	pause.Loop(ctx, nil, i.measure)
	loops.Wait()
}

// loop claims due transactions and calls work for each, at most
// maxQuestionsPerKind at a time, until ctx is done.
func (i *Inquirer) loop(
	ctx context.Context,
	s *search,
	claim func(limit int) ([]txn.Prepared, error),
	work func(txn.Prepared),
) {
	var running sync.WaitGroup
	defer running.Wait()

	slots := make(chan struct{}, maxQuestionsPerKind)
	pause.Loop(ctx, s.wake, func(ctx context.Context) time.Duration {
		if s.isPaused.Load() {
			return pause.Forever
		}

		slots <- struct{}{} // waits until at least one slot is free
		limit := maxQuestionsPerKind - len(slots) + 1
		<-slots

		claimed, err := claim(limit)
		if err != nil {
			i.warn(ctx, err)
		}

		for _, t := range claimed {
			slots <- struct{}{}
			running.Go(func() {
				defer func() { <-slots }()
				work(t)
			})
		}

		if len(claimed) < limit {
			return s.interval
		}
		return 0
	})
}

// ask asks the participant about one transaction, and then decides it or
// postpones it.
func (i *Inquirer) ask(ctx context.Context, kind *txn.Kind, t txn.Prepared) {
	answer := txn.CheckAnswer{State: txn.StateUnknown}
	asked := false
	if kind.External.Checked {
		asking, cancel := context.WithTimeout(ctx, i.timing.ReplyTimeout)
		answer, asked = i.asker.Ask(asking, t)
		cancel()
	}

	stopped := ctx.Err() != nil
	ctx = context.WithoutCancel(ctx)

	switch {
	case stopped && answer.State == txn.StateUnknown: // the process ends during the question, so another process asks
	case answer.State == txn.StateCommitted:
		i.commit(ctx, kind, t, answer)
	case answer.State == txn.StateRolledBack:
		// A rollback can never be invalid.
		_ = i.decide(ctx, txn.ByCheck, t, txn.DecisionRequest{Decision: txn.DecisionRollback})
	case endsByExpiry(kind, t, answer):
		i.expire(ctx, t)
	default:
		i.postpone(ctx, kind, t, answer, asked)
	}
}

// endsByExpiry reports whether to roll back a transaction about which the
// answer has no decision.
func endsByExpiry(kind *txn.Kind, t txn.Prepared, answer txn.CheckAnswer) bool {
	switch {
	case !t.Expired || t.ExpiryRule == txn.ExpiresNever:
		return false
	case kind.External.Checked:
		return answer.SaysUnknown()
	default:
		// The transaction may be from a time when its kind had a check_url. Its
		// expiry may then be a default, which nobody has chosen.
		return t.ExpiryRule == txn.ExpiresAlways || kind.External.ExpiresAfter > 0
	}
}

func (i *Inquirer) postpone(ctx context.Context, kind *txn.Kind, t txn.Prepared, answer txn.CheckAnswer, asked bool) {
	if err := i.rows.PostponePrepared(ctx, t.ID, i.pauseAfter(kind, t, answer), answer, asked); err != nil {
		i.warn(ctx, err) // the transaction is due again when its claim ends
	}
}

// pauseAfter is the pause before the next question about a transaction. If the
// participant said that it does not know yet, the pause is CheckInterval on
// average. Without such an answer, it grows with each question. The pause also
// depends on the id, so that transactions which were prepared together are not
// always asked about together.
func (i *Inquirer) pauseAfter(kind *txn.Kind, t txn.Prepared, answer txn.CheckAnswer) time.Duration {
	if !kind.External.Checked {
		return kind.External.FirstDue() // nobody to ask
	}

	span := kind.External.CheckInterval
	if !answer.SaysUnknown() {
		span *= time.Duration(min(max(t.Asked, 1), maxPauseFactor))
	}

	h := fnv.New32a()
	_, _ = fmt.Fprint(h, t.Asked, t.ID) // writing to a hash never fails

	return span/2 + span*time.Duration(h.Sum32()%1024)/1024
}

func (i *Inquirer) expire(ctx context.Context, t txn.Prepared) {
	_ = i.decide(context.WithoutCancel(ctx), txn.ByExpiry, t, txn.DecisionRequest{Decision: txn.DecisionRollback})
}

// commit commits a transaction that its participant has committed. If the
// payload or the result in the answer is invalid, the transaction stays prepared
// until the participant or an operator sends a valid one.
func (i *Inquirer) commit(ctx context.Context, kind *txn.Kind, t txn.Prepared, answer txn.CheckAnswer) {
	invalid := i.decide(ctx, txn.ByCheck, t, txn.DecisionRequest{
		Decision: txn.DecisionCommit, Payload: answer.Payload, Result: answer.CommitResult,
	})
	if invalid == nil {
		return
	}
	i.log.WarnContext(ctx, "a participant has committed with an invalid payload or result",
		"id", t.ID, "kind", t.Kind, "error", invalid)

	answer.Why = "the participant has committed with an invalid payload or result: " + invalid.Detail
	i.postpone(ctx, kind, t, answer, true)
}

// decide carries out a decision. It returns an error only if the decision
// itself is invalid, and logs other failures.
func (i *Inquirer) decide(
	ctx context.Context, decider txn.Decider, t txn.Prepared, d txn.DecisionRequest,
) *txn.Error {
	d.ID = t.ID
	err := i.decider.DecideOne(ctx, decider, d)

	invalid, ok := errors.AsType[*txn.Error](err)
	if ok && (invalid.Code == txn.CodeInvalidRequest || invalid.Code == txn.CodePayloadTooLarge) {
		return invalid
	}
	if err != nil {
		i.warn(ctx, err) // the transaction is due again when its claim ends
		return nil
	}

	i.log.InfoContext(ctx, "prepared transaction decided",
		"id", t.ID, "kind", t.Kind, "decision", d.Decision, "by", decider, "asked", t.Asked)

	return nil
}

// warn logs a failure, at most once per warnInterval.
func (i *Inquirer) warn(ctx context.Context, err error) {
	if ctx.Err() == nil {
		i.warnings.Do(func() {
			i.log.WarnContext(ctx, "failed to process prepared transactions; retrying",
				"error", err)
		})
	}
}
