package repair

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// These texts go into the history of a row.
const (
	byRepair = "repair"
	whyLost  = "the broker has lost the message that it had confirmed"
)

// errEmptyStore ends a walk early.
var errEmptyStore = errors.New("the store is empty")

// repair is a comparison of the deliveries that a new incarnation of a broker may
// lack.
type repair struct {
	reconciler *Reconciler
	comparison *comparison

	known  txn.KnownBroker
	broker *broker
	loss   txn.Loss

	// late means that the hold has ended, so new messages follow the truncation.
	late bool
	// checkpointAt is the time of a checkpoint that has survived; zero: none.
	checkpointAt time.Time
	// firstCheckAt is when this repair had first checked the groups, by the local clock; zero: not yet.
	firstCheckAt time.Time
	// own lists the broker's queues of the service's topics.
	own []topicQueue
	// resent has the times at which the resent messages were first delivered.
	resent map[topicQueue][]time.Time
	// lacking has the queues with missing messages; true if some are not resent.
	lacking map[topicQueue]bool
}

// Repair finds the messages that the broker's present incarnation lacks, and makes
// their rows pending, unless the loss has to wait for an operator. It then keeps
// consumer groups from skipping messages. The caller has to hold all messages to
// the broker meanwhile.
//
// Repair records the loss and returns it. If nothing is lost, its State is empty.
func (r *Reconciler) Repair(ctx context.Context, known txn.KnownBroker) (txn.Loss, error) {
	r.awaitListing(ctx, known.Name)

	p, err := r.beginRepair(ctx, known)
	if err != nil {
		return txn.Loss{}, err
	}

	if err := p.findLost(ctx); err != nil {
		return txn.Loss{}, err
	}
	if err := p.protectGroups(ctx); err != nil {
		return txn.Loss{}, err
	}

	return p.loss, p.comparison.checkConnections()
}

func (r *Reconciler) beginRepair(ctx context.Context, known txn.KnownBroker) (*repair, error) {
	c, err := r.begin(ctx)
	if err != nil {
		return nil, err
	}
	c.automatic = true

	// A replica can see a master for a moment after another has taken over.
	c.survivorsBefore = known.SeenAt.Add(-r.margin() / 2)

	b, err := c.broker(ctx, known.Name)
	if err != nil {
		return nil, err
	}
	if b.connection == 0 {
		return nil, ErrReconnected
	}

	own, err := c.queuesOn(ctx, known.Name)
	if err != nil {
		return nil, err
	}

	return &repair{
		reconciler: r,
		comparison: c,
		known:      known,
		broker:     b,
		loss:       newLoss(known),
		own:        own,
		resent:     make(map[topicQueue][]time.Time),
		lacking:    make(map[topicQueue]bool),
	}, nil
}

// queuesOn returns the broker's queues of the database's topics.
func (c *comparison) queuesOn(ctx context.Context, broker string) ([]topicQueue, error) {
	topics, _, err := c.reconciler.topics(ctx)
	if err != nil {
		return nil, err
	}

	all, err := c.queuesOf(ctx, topics)
	return slices.DeleteFunc(all, func(q topicQueue) bool { return q.Broker != broker }), err
}

func newLoss(known txn.KnownBroker) txn.Loss {
	return txn.Loss{Broker: known.Name, NoticedAt: known.NoticedAt, SeenAt: known.SeenAt}
}

// findLost compares, makes the rows of lost messages pending, and records the loss.
func (p *repair) findLost(ctx context.Context) error {
	if err := p.measure(ctx); err != nil && !errors.Is(err, errEmptyStore) {
		return err
	}

	switch {
	case p.loss.Missing == 0:
	case p.loss.EmptyStore || p.loss.From.Before(p.known.SeenAt.Add(-txn.RepairedSpan)):
		p.loss.State = txn.LossWaiting
	default:
		if err := p.resendAll(ctx); err != nil {
			return err
		}
	}

	for _, q := range p.comparison.unreadable() {
		if !p.isRemoved(topicQueue{q.Topic, q.Queue}) {
			p.loss.Unreadable = append(p.loss.Unreadable, q)
		}
	}
	if p.loss.Missing == 0 && len(p.loss.Unreadable) == 0 {
		return nil
	}

	return p.record(ctx)
}

func (p *repair) record(ctx context.Context) error {
	p.loss.State = cmp.Or(p.loss.State, txn.LossRepairing)
	return p.reconciler.ports.Store.RecordLoss(ctx, &p.loss)
}

// isRemoved reports whether the topic has shrunk, and no longer has the queue.
func (p *repair) isRemoved(queue topicQueue) bool {
	hasTopic := slices.ContainsFunc(p.own, func(other topicQueue) bool { return other.topic == queue.topic })
	return hasTopic && !slices.Contains(p.own, queue)
}

// measure finds the span of the loss. A broker loses the end of its log, so
// each message that it still has from the earlier incarnation vouches for all
// before it. measure goes back in growing steps until it has passed a survivor.
// So its work grows with the lost span, and not with the table or the queues.
//
// All rows within a margin before the survivor are compared, too. Rows do not
// show the order of the log: the message of a slow request can be the last one
// in the log, and be lost although the messages of all newer rows survive.
func (p *repair) measure(ctx context.Context) error {
	p.checkpointAt = p.findCheckpoint(ctx)
	p.comparison.nearFirst = !p.late

	limit := later(p.known.KnownSince, p.known.SeenAt.Add(-txn.RepairedSpan-p.reconciler.margin()))
	since := later(p.comparison.survivorsBefore.Add(-p.reconciler.margin()), limit)
	until := p.comparison.now().Add(txn.ClockSkew)
	if p.late {
		until = p.known.NoticedAt.Add(p.reconciler.margin())
	}

	countPage := func(rows []txn.Sent, _ time.Time) error { return p.count(ctx, rows) }
	for {
		if err := p.comparison.walk(ctx, p.query(since, until), countPage); err != nil {
			return err
		}

		safe := later(p.safeBefore(), p.known.KnownSince)
		switch {
		case !safe.Before(since):
			return nil
		case since.After(limit):
			step := p.known.SeenAt.Sub(since)
			until = since
			since = later(later(safe, limit), since.Add(-step))
			continue
		}

		// One older row shows whether the loss is longer than a repair goes back.
		last, err := p.reconciler.ports.Store.LastSent(ctx, p.known.Name, safe, since)
		if err != nil {
			return err
		}

		for _, q := range p.comparison.queues {
			q.forget()
		}
		return p.count(ctx, last)
	}
}

// safeBefore returns the time before which no delivery is lost.
func (p *repair) safeBefore() (safe time.Time) {
	oldest := p.broker.incarnation.Oldest.Add(-p.broker.ahead)
	if !p.broker.incarnation.Oldest.IsZero() && oldest.Before(p.comparison.survivorsBefore) {
		safe = oldest
	}

	safe = later(safe, p.checkpointAt)
	for _, q := range p.comparison.queues {
		safe = later(safe, q.newestSurvivor)
	}
	if p.loss.Missing > 0 { // matters if the broker's clock was set
		safe = earlier(safe, p.loss.From)
	}

	return safe.Add(-p.reconciler.margin())
}

func (p *repair) query(since, until time.Time) txn.SentQuery {
	return txn.SentQuery{Reconciliation: txn.Reconciliation{Since: since, Until: until}, Broker: p.known.Name}
}

// count adds the missing messages among the rows to the loss. A tracked row
// that is not confirmed yet is left to its next holder, because its process may
// have had the confirmation from the earlier incarnation.
func (p *repair) count(ctx context.Context, rows []txn.Sent) error {
	anomalies, err := p.comparison.judge(ctx, rows)
	if err != nil {
		return err
	}

	var doubted []string
	for i := range anomalies {
		if anomalies[i].verdict == "" && anomalies[i].Earliest.Before(p.known.NoticedAt) {
			doubted = append(doubted, anomalies[i].ID)
		}
	}
	if err := p.reconciler.ports.Store.MarkInDoubt(ctx, doubted); err != nil {
		return err
	}

	if anomalies, err = p.lost(ctx, anomalies); err != nil {
		return err
	}

	p.add(anomalies)
	p.loss.EmptyStore = len(anomalies) > 0 && p.isEmpty(p.loss.From)
	if p.loss.EmptyStore {
		return errEmptyStore
	}

	return nil
}

// lost returns the missing messages that no operator has deleted.
func (p *repair) lost(ctx context.Context, anomalies []anomaly) ([]anomaly, error) {
	var lost []anomaly
	for i := range anomalies {
		if !anomalies[i].isMissing() {
			continue
		}

		deleted, err := p.wasDeleted(ctx, &anomalies[i])
		if err != nil {
			return nil, err
		}
		if !deleted {
			lost = append(lost, anomalies[i])
		}
	}

	return lost, nil
}

// wasDeleted reports whether a missing message was deleted with its topic. The
// log then still has the message, and its queue is gone or has started over.
func (p *repair) wasDeleted(ctx context.Context, a *anomaly) (bool, error) {
	q := p.comparison.queues[queueOf(&a.Sent)]
	if q.absent {
		return !p.isEmpty(a.At), nil
	}

	loggedAt := a.loggedAt
	if isSame := p.known.Incarnation != "" && !p.known.IncarnationChanged; isSame && loggedAt.IsZero() {
		// The index may be off, but the log of a running master does not shrink.
		loggedAt = a.Earliest.Add(p.broker.ahead - clockError)
	}
	if loggedAt.IsZero() {
		return false, nil
	}

	began, err := q.beganAt(ctx, p.comparison)
	return began.After(loggedAt), err
}

// isEmpty reports whether the broker's log started over after a delivery.
func (p *repair) isEmpty(delivered time.Time) bool {
	incarnation := p.broker.incarnation
	if incarnation.Started.IsZero() || incarnation.Trimmed {
		return false
	}
	if incarnation.Oldest.IsZero() {
		return true
	}

	hasStartedOver := !incarnation.Oldest.Before(incarnation.Started)
	return hasStartedOver && incarnation.Oldest.After(delivered.Add(p.broker.ahead+clockError))
}

func (p *repair) add(lost []anomaly) {
	for i := range lost {
		if p.loss.Missing == 0 {
			p.loss.From = lost[i].At
		}
		p.loss.From = earlier(p.loss.From, lost[i].At)
		p.loss.Until = later(p.loss.Until, lost[i].At)

		p.loss.Missing++
		if !lost[i].HasBody {
			p.loss.WithoutBody++
		}

		queue := queueOf(&lost[i].Sent)
		p.lacking[queue] = p.lacking[queue] || !lost[i].HasBody
	}
}

// resendAll compares the span of the loss again, now with evidence, and makes
// the rows pending. It counts only the rows that it has changed, because
// another replica may do the same.
func (p *repair) resendAll(ctx context.Context) error {
	span := p.query(p.loss.From, p.loss.Until.Add(time.Microsecond))
	p.comparison.needsEvidence = true
	p.loss = newLoss(p.known)
	clear(p.lacking)

	var resent int64
	err := p.comparison.walk(ctx, span, func(rows []txn.Sent, _ time.Time) error {
		anomalies, err := p.comparison.judge(ctx, rows)
		if err != nil {
			return err
		}
		if anomalies, err = p.lost(ctx, anomalies); err != nil {
			return err
		}

		p.add(anomalies)
		p.recordResent(anomalies)

		n, err := p.comparison.resend(ctx, anomalies, byRepair, whyLost)
		resent += n
		return err
	})

	p.loss.Missing = resent + p.loss.WithoutBody
	return err
}

func (p *repair) recordResent(lost []anomaly) {
	for i := range lost {
		queue := queueOf(&lost[i].Sent)
		p.resent[queue] = append(p.resent[queue], lost[i].At)
	}
}
