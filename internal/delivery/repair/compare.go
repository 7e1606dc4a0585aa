package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	maxConcurrentQueues  = 64
	maxConcurrentLookups = 32
	// maxSeen is the number of messages above which a comparison forgets what
	// it has read, between two pages.
	maxSeen = 2_000_000
	// resendBatchSize is the number of rows in one statement.
	resendBatchSize = 1000
	// minRetention is how long a broker that does not describe itself is
	// taken to keep a message. It is the lowest fileReservedTime.
	minRetention = time.Hour
)

// ErrReconnected means that a broker may have restarted during a comparison.
var ErrReconnected error = txn.BrokerUnavailable(nil, "the connection to a broker has ended during the comparison")

// comparison compares rows with queues in four steps:
//
//  1. It reads the part of each queue that was stored around the times of the rows.
//  2. If messages are not there, it waits until the queues have followed the
//     log, and reads on.
//  3. It asks the broker's index for the rest, because a wrong clock may have
//     hidden them.
//  4. Before messages are sent again, it reads further in both directions,
//     where a crash may have left a hole in the index.
//
// A message that is still not found, and not deleted for its age, is missing.
// No request for it is under way, because its row says delivered. So it can be
// sent again without a further search. A comparison is not safe for concurrent
// use.
type comparison struct {
	reconciler *Reconciler

	// needsEvidence makes step 2 wait for evidence, as it must before a message is
	// sent again. The evidence costs index probes. Without it, the step only
	// pauses.
	needsEvidence bool
	// automatic makes the comparison read the queues of a broker that was
	// declared gone. Such a broker has just connected, and only has not
	// answered a probe yet.
	automatic bool
	// nearFirst makes step 1 read back a whole margin only for messages that are
	// not near the times of their rows. It can overlook second copies.
	nearFirst       bool
	survivorsBefore time.Time // see queueScan.newestSurvivor

	ahead   time.Duration // how far the database's clock is ahead of this process's
	brokers map[string]*broker
	queues  map[topicQueue]*queueScan

	// onRead gets each message of a transaction, if it is not nil.
	onRead func(*queueScan, txn.Queued)
}

// broker is what a comparison knows about a broker.
type broker struct {
	name        string
	connection  uint64 // 0: it does not answer
	gone        bool
	incarnation txn.Incarnation
	ahead       time.Duration // how far its clock is ahead of the database's
	queued      time.Time     // the messages that were stored before this time are in their queues
}

// anomaly is a row that is not simply in its queue once.
type anomaly struct {
	txn.Sent
	verdict  txn.Verdict
	copies   int
	loggedAt time.Time // see txn.Located
}

func (a *anomaly) isMissing() bool {
	return a.verdict == txn.VerdictMissing || a.verdict == txn.VerdictWithoutBody
}

func (r *Reconciler) begin(ctx context.Context) (*comparison, error) {
	now, err := r.ports.Store.Now(ctx)

	return &comparison{
		reconciler: r,
		ahead:      time.Until(now),
		brokers:    make(map[string]*broker),
		queues:     make(map[topicQueue]*queueScan),
	}, err
}

func (c *comparison) now() time.Time { return time.Now().Add(c.ahead).UTC() }

func (c *comparison) broker(ctx context.Context, name string) (*broker, error) {
	if b := c.brokers[name]; b != nil {
		return b, nil
	}

	b := &broker{
		name:       name,
		connection: c.reconciler.ports.Logs.Connection(name),
		gone:       !c.automatic && c.reconciler.ports.IsGone(name),
	}
	c.brokers[name] = b
	if b.gone || b.connection == 0 {
		return b, nil
	}

	err := c.describe(ctx, b)
	old := c.now().Add(-c.reconciler.timing.AssumedIndexLag)
	if !b.incarnation.Started.IsZero() && b.incarnation.Started.Add(-b.ahead).Before(old) {
		b.queued = old
	}

	return b, err
}

func (c *comparison) describe(ctx context.Context, b *broker) (err error) {
	b.incarnation, err = c.reconciler.ports.Logs.Incarnation(ctx, b.name)
	b.ahead = b.incarnation.ClockAhead - c.ahead

	return err
}

// hasExpired reports whether the broker has deleted the messages of the row's
// time because of their age.
func (c *comparison) hasExpired(b *broker, row *txn.Sent) bool {
	if b.incarnation.Started.IsZero() {
		return !b.gone && c.now().Sub(row.At) > minRetention
	}

	return b.incarnation.Trimmed && row.Earliest.Add(b.ahead-c.reconciler.margin()).Before(b.incarnation.Oldest)
}

// walk calls page with the rows that match, oldest first, and with the time
// that they reach.
func (c *comparison) walk(
	ctx context.Context, q txn.SentQuery, page func(rows []txn.Sent, reached time.Time) error,
) error {
	for q.Since.Before(q.Until) {
		rows, next, err := c.reconciler.ports.Store.SentPage(ctx, q)
		if err != nil {
			return err
		}
		if err := page(rows, next); err != nil {
			return err
		}

		q.Since = next

		seen := 0
		for _, read := range c.queues {
			seen += len(read.seen)
		}
		if seen > maxSeen {
			for _, read := range c.queues {
				read.forget()
			}
		}
	}

	return nil
}

// judge compares rows with their queues, and returns those that are not there
// exactly once, in the same order. An unconfirmed row that is not there has no
// verdict.
func (c *comparison) judge(ctx context.Context, rows []txn.Sent) (anomalies []anomaly, err error) {
	began := time.Now()
	if err := c.search(ctx, rows); err != nil {
		return nil, err
	}

	var unseen []txn.Sent
	for i := range rows {
		q := c.queues[queueOf(&rows[i])]
		if rows[i].Confirmed && q.isRead() && q.seen[keyOf(rows[i].UniqKey)].copies == 0 {
			unseen = append(unseen, rows[i])
		}
	}
	if err := errors.Join(c.awaitQueues(ctx, unseen, began), c.cover(ctx, unseen)); err != nil {
		return nil, err
	}

	for i := range rows {
		row := &rows[i]
		q := c.queues[queueOf(row)]
		a := anomaly{Sent: *row, copies: q.copies(row)}
		switch {
		case a.copies == 1:
			continue
		case a.copies > 1:
			a.verdict = txn.VerdictDoubled
		case !row.Confirmed:
		case q.unreadable != nil:
			a.verdict = txn.VerdictUnchecked
		case c.hasExpired(q.broker, row):
			a.verdict = txn.VerdictExpired
		case row.HasBody:
			a.verdict = txn.VerdictMissing
		default:
			a.verdict = txn.VerdictWithoutBody
		}
		anomalies = append(anomalies, a)
	}

	if anomalies, err = c.withoutMisdated(ctx, anomalies); err != nil {
		return nil, err
	}

	return anomalies, c.checkConnections()
}

func (q *queueScan) isRead() bool { return q.seen != nil && !q.absent && q.unreadable == nil }

// search is step 1.
func (c *comparison) search(ctx context.Context, rows []txn.Sent) error {
	if !c.nearFirst {
		return c.cover(ctx, rows)
	}

	// coverSpans subtracts the margin again.
	near := func(row *txn.Sent) time.Time { return row.At.Add(c.reconciler.margin() - clockError) }
	if err := c.coverSpans(ctx, spansOf(rows, near)); err != nil {
		return err
	}

	var unseen []txn.Sent
	for i := range rows {
		if c.queues[queueOf(&rows[i])].seen[keyOf(rows[i].UniqKey)].copies == 0 {
			unseen = append(unseen, rows[i])
		}
	}

	return c.cover(ctx, unseen)
}

// cover reads the queues around the times of the rows.
func (c *comparison) cover(ctx context.Context, rows []txn.Sent) error {
	return c.coverSpans(ctx, spansOf(rows, func(row *txn.Sent) time.Time { return row.Earliest }))
}

// spansOf returns the span of the rows in each queue.
func spansOf(rows []txn.Sent, since func(*txn.Sent) time.Time) map[topicQueue]span {
	spans := make(map[topicQueue]span)
	for i := range rows {
		row := &rows[i]
		s, ok := spans[queueOf(row)]
		if !ok {
			s = span{since(row), row.At}
		}
		spans[queueOf(row)] = span{earlier(s.since, since(row)), later(s.until, row.At)}
	}

	return spans
}

type span struct{ since, until time.Time }

// coverSpans reads each queue around its span.
func (c *comparison) coverSpans(ctx context.Context, spans map[topicQueue]span) error {
	for queue := range spans {
		b, err := c.broker(ctx, queue.Broker)
		if err != nil {
			return err
		}
		if c.queues[queue] == nil {
			c.queues[queue] = &queueScan{topicQueue: queue, broker: b}
			if b.connection == 0 && !b.gone {
				c.queues[queue].unreadable = &txn.SendError{
					Outcome: txn.Unsent,
					Reason:  txn.ReasonUnreachable,
					Detail:  "the broker does not answer",
				}
			}
		}
	}

	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentQueues)
	for queue, s := range spans {
		g.Go(func() error {
			return c.queues[queue].cover(ctx, c, s.since.Add(-c.reconciler.margin()), s.until.Add(c.reconciler.margin()))
		})
	}

	return g.Wait()
}

// awaitQueues waits until the queues have the messages of the rows, if their
// brokers' logs have them. The rows were read before the time began, by this
// process's clock.
func (c *comparison) awaitQueues(ctx context.Context, rows []txn.Sent, began time.Time) error {
	newest := make(map[*broker]*txn.Sent)
	for i := range rows {
		newest[c.brokers[rows[i].Queue.Broker]] = &rows[i]
	}
	for b, row := range newest {
		recent := row.At.Add(c.reconciler.margin()).After(b.queued)
		switch {
		case recent && c.needsEvidence:
			for !c.reconciler.ports.Evidence.Queued(b.name, row.Topic, began) {
				if !pause.For(ctx, c.reconciler.timing.PollInterval) || c.checkConnections() != nil {
					return errors.Join(ctx.Err(), c.checkConnections())
				}
			}
			b.queued = began.Add(c.ahead)
		case recent:
			pause.For(ctx, time.Until(began.Add(c.reconciler.timing.ProbeInterval)))
		}

		if c.now().Sub(rows[0].At) > txn.RepairedSpan { // the broker may have deleted old messages meanwhile
			if err := c.describe(ctx, b); err != nil {
				return err
			}
		}
	}

	return nil
}

// withoutMisdated removes the missing messages that the broker has at other
// times than their rows say; these are steps 3 and 4.
func (c *comparison) withoutMisdated(ctx context.Context, anomalies []anomaly) ([]anomaly, error) {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentLookups)

	widened := make(map[*queueScan]bool)
	for i := range anomalies {
		a := &anomalies[i]
		q := c.queues[queueOf(&anomalies[i].Sent)]
		if !a.isMissing() || !q.isRead() {
			continue
		}

		if c.needsEvidence && !widened[q] {
			widened[q] = true
			g.Go(func() error { return q.widen(ctx, c) })
		}

		g.Go(func() error {
			found, err := c.reconciler.ports.Logs.Locate(ctx, a.Topic, a.Queue, a.UniqKey)
			a.loggedAt = found.LoggedAt
			if found.InQueue {
				a.verdict = txn.VerdictThere
			}
			return err
		})
	}

	if err := g.Wait(); err != nil {
		return nil, err
	}

	return slices.DeleteFunc(anomalies, func(a anomaly) bool {
		return a.verdict == txn.VerdictThere || a.isMissing() && c.queues[queueOf(&a.Sent)].copies(&a.Sent) > 0
	}), nil
}

// checkConnections returns an error if a broker may have restarted, because its
// queues may be others then.
func (c *comparison) checkConnections() error {
	for _, b := range c.brokers {
		if b.connection != 0 && !b.gone && c.reconciler.ports.Logs.Connection(b.name) != b.connection {
			return fmt.Errorf("broker %s: %w", b.name, ErrReconnected)
		}
	}

	return nil
}

// resend makes the rows of the missing messages pending, oldest first, and
// returns how many it has changed.
func (c *comparison) resend(ctx context.Context, anomalies []anomaly, by, reason string) (resent int64, err error) {
	byBroker := make(map[string][]txn.Sent)
	for i := range anomalies {
		if anomalies[i].isMissing() {
			byBroker[anomalies[i].Queue.Broker] = append(byBroker[anomalies[i].Queue.Broker], anomalies[i].Sent)
		}
	}

	for name, missing := range byBroker {
		for rows := range slices.Chunk(missing, resendBatchSize) {
			n, err := c.reconciler.ports.Store.Resend(ctx, rows, by, reason)
			if err != nil {
				return resent, err
			}
			resent += n
			c.reconciler.ports.Wake()

			if c.reconciler.ports.Lost != nil {
				hasBody := func(row txn.Sent) bool { return row.HasBody }
				withoutBody := len(slices.DeleteFunc(slices.Clone(rows), hasBody))
				c.reconciler.ports.Lost.WithLabelValues(name, string(txn.VerdictResent)).Add(float64(n))
				c.reconciler.ports.Lost.WithLabelValues(name, string(txn.VerdictWithoutBody)).Add(float64(withoutBody))
			}
		}
	}

	return resent, nil
}

// unreadable returns the queues that could not be read, sorted.
func (c *comparison) unreadable() []txn.UnreadableQueue {
	var list []txn.UnreadableQueue
	for _, queue := range slices.SortedFunc(maps.Keys(c.queues), topicQueue.compare) {
		if err := c.queues[queue].unreadable; err != nil {
			list = append(list, txn.UnreadableQueue{Topic: queue.topic, Queue: queue.Queue, Reason: txn.FailureReason(err)})
		}
	}

	return list
}

// queuesOf returns all queues of the topics, sorted.
func (c *comparison) queuesOf(ctx context.Context, topics []string) ([]topicQueue, error) {
	all, err := gather(ctx, topics, func(ctx context.Context, topic string) (own []topicQueue, err error) {
		queues, err := c.reconciler.ports.Logs.AllQueues(ctx, topic)
		for _, q := range queues {
			own = append(own, topicQueue{topic, q})
		}
		return own, err
	})
	slices.SortFunc(all, topicQueue.compare)

	return all, err
}

// gather calls ask for several items at once, and joins the results in order.
func gather[T, R any](ctx context.Context, items []T, ask func(context.Context, T) ([]R, error)) ([]R, error) {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentQueues)

	results := make([][]R, len(items))
	for i, item := range items {
		g.Go(func() (err error) {
			results[i], err = ask(ctx, item)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}

	return slices.Concat(results...), nil
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
