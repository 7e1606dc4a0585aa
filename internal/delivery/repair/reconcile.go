package repair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// reconciliation is a comparison for an operator.
type reconciliation struct {
	reconciler *Reconciler
	comparison *comparison

	txn.Reconciliation
	result txn.Reconciled
	found  func(txn.Finding)

	losses []txn.Loss          // the recorded ones
	scope  []topicQueue        // the queues in which messages without a row are looked for
	asked  map[topicQueue]bool // queues whose consumer groups were asked for their offsets
}

// Reconcile compares the rows of a span with their queues. It calls found with
// each finding, and progress after each page of rows.
//
// With Repair, it makes the rows of missing messages pending, and waits while
// the running service sends them. A repair of all topics up to now also ends
// the wait of recorded losses. Reconcile can be cancelled and repeated at any
// time.
func (r *Reconciler) Reconcile(
	ctx context.Context, q txn.Reconciliation, found func(txn.Finding), progress func(txn.Reconciled),
) (txn.Reconciled, error) {
	c, err := r.begin(ctx)
	if err != nil {
		return txn.Reconciled{}, err
	}
	c.needsEvidence = q.Repair

	began := c.now()
	endsNow := q.Until.IsZero()
	if endsNow {
		q.Until = later(began, time.Now().UTC())
	}
	q.Since = q.Since.Truncate(time.Microsecond)
	q.Until = q.Until.Truncate(time.Microsecond)

	job := &reconciliation{
		reconciler:     r,
		comparison:     c,
		Reconciliation: q,
		found:          found,
		result:         txn.Reconciled{Since: q.Since, Until: q.Until, Reached: q.Since},
	}
	if err := job.prepare(ctx); err != nil {
		return job.result, err
	}

	err = c.walk(ctx, txn.SentQuery{Reconciliation: q}, func(rows []txn.Sent, reached time.Time) error {
		if err := job.page(ctx, rows, reached); err != nil {
			return err
		}
		job.result.Reached = reached.UTC()
		progress(job.result)
		return nil
	})
	if err == nil {
		err = job.finish(ctx)
	}

	repairsAll := q.Repair && endsNow && job.isUnfiltered()
	if err == nil && repairsAll && job.result.Unchecked == 0 {
		err = r.ports.Store.HandleLosses(ctx, began)
	}

	if err == nil && job.result.Resent > 0 {
		err = job.awaitSent(ctx, began, progress)
	}

	return job.result, err
}

// prepare checks the topic, and reads what all pages need.
func (job *reconciliation) prepare(ctx context.Context) (err error) {
	job.asked = make(map[topicQueue]bool)
	job.comparison.onRead = job.recordUnmatched

	topics := job.reconciler.config.Topics
	if job.Topic != "" {
		topics = []string{job.Topic}
	}
	topics = slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return !allows(job.Topics, topic) })

	job.scope, err = job.comparison.queuesOf(ctx, topics)
	if err != nil {
		return err
	}

	// A topic that has left the configuration can still have rows and queues.
	configured := len(topics) > 0 && slices.Contains(job.reconciler.config.Topics, job.Topic)
	if job.Topic != "" && !configured && len(job.scope) == 0 {
		return txn.Invalid(txn.FieldError{
			Pointer: "/topic",
			Message: fmt.Sprintf("no topic has the name %q", job.Topic),
		})
	}

	job.losses, err = job.reconciler.ports.Store.Losses(ctx)
	return err
}

// allows reports whether a caller's list includes the name. An empty list
// includes all names.
func allows(list []string, name string) bool {
	return len(list) == 0 || slices.Contains(list, name)
}

func (job *reconciliation) isUnfiltered() bool {
	return job.Topic == "" && job.Tenant == nil && len(job.Kinds)+len(job.Topics) == 0
}

func (job *reconciliation) page(ctx context.Context, rows []txn.Sent, reached time.Time) error {
	anomalies, err := job.comparison.judge(ctx, rows)
	if err != nil {
		return err
	}
	if err := job.nameGroups(ctx, anomalies); err != nil {
		return err
	}

	if job.Repair {
		if _, err := job.comparison.resend(ctx, anomalies, job.By, whyLost+"; "+job.Reason); err != nil {
			return err
		}
	}

	job.result.Compared += int64(len(rows))
	for i := range anomalies {
		job.count(&anomalies[i])
	}
	job.countLate()

	return job.findOrphans(ctx, reached)
}

// nameGroups names the consumer groups that are beyond a missing message. It
// skips the messages of recorded losses, whose records know the groups better.
func (job *reconciliation) nameGroups(ctx context.Context, anomalies []anomaly) error {
	for _, a := range slices.Backward(anomalies) {
		q := job.comparison.queues[queueOf(&a.Sent)]
		if !a.isMissing() || job.asked[q.topicQueue] || !q.isRead() {
			continue
		}
		job.asked[q.topicQueue] = true

		explains := func(l txn.Loss) bool { return l.Broker == q.Broker && l.NoticedAt.After(a.At) }
		if slices.ContainsFunc(job.losses, explains) {
			continue
		}
		if err := job.nameGroupsAfter(ctx, q, a.At); err != nil {
			return err
		}
	}

	return nil
}

func (job *reconciliation) nameGroupsAfter(ctx context.Context, q *queueScan, delivered time.Time) error {
	groups, err := job.reconciler.ports.Consumers.GroupOffsets(ctx, q.topic, q.Queue)
	if err != nil || len(groups) == 0 {
		return err
	}

	truncation := txn.Truncation{Topic: q.topic, Queue: q.Queue, Time: delivered.Add(q.broker.ahead + clockError/2)}
	truncation.Offset, err = job.reconciler.ports.Logs.Offset(ctx, q.topic, q.Queue, truncation.Time)
	if err != nil {
		return err
	}

	for _, group := range groups {
		at := position{GroupOffset: group, truncation: &candidate{Truncation: truncation}}
		if at.offset() > truncation.Offset {
			job.result.Groups = append(job.result.Groups,
				job.reconciler.forOperator(ctx, at, truncation.Offset, "the service has not noticed this loss by itself"))
		}
	}

	return nil
}

func (job *reconciliation) count(a *anomaly) {
	r := &job.result
	verdict := a.verdict
	switch verdict {
	case txn.VerdictExpired:
		r.Expired++
		return
	case txn.VerdictUnchecked:
		r.Unchecked++
		return
	case txn.VerdictDoubled:
		r.Doubled++
	case txn.VerdictWithoutRow:
		r.WithoutRow++
	case txn.VerdictWithoutBody:
		r.Missing++
		r.WithoutBody++
	case txn.VerdictMissing:
		r.Missing++
		if job.Repair {
			verdict = txn.VerdictResent
			r.Resent++
		}
	default: // its process may still be sending it
		r.Compared--
		return
	}

	job.found(txn.Finding{
		Verdict:   verdict,
		ID:        a.ID,
		MessageID: a.UniqKey,
		Topic:     a.Topic,
		Queue:     a.Queue,
		Copies:    a.copies,
		At:        a.At,
	})
}

// countLate counts the second copies that were read after their rows.
func (job *reconciliation) countLate() {
	for _, q := range job.comparison.queues {
		for _, m := range q.late {
			job.countMessage(q, m, txn.VerdictDoubled, 2)
		}
		q.late = nil
	}
}

func (job *reconciliation) countMessage(q *queueScan, m txn.Queued, verdict txn.Verdict, copies int) {
	sent := txn.Sent{ID: m.TxID, UniqKey: m.UniqKey, Topic: q.topic, Queue: q.Queue, At: q.storedAt(m)}
	job.count(&anomaly{Sent: sent, verdict: verdict, copies: copies})
}

// finish reads the rest of the queues for late copies, and adds the facts that
// no page has.
func (job *reconciliation) finish(ctx context.Context) error {
	for _, q := range job.comparison.queues {
		if q.isRead() {
			if err := q.cover(ctx, job.comparison, q.since, job.Until.Add(job.reconciler.margin())); err != nil {
				return err
			}
		}
	}
	job.countLate()

	for i := range job.losses {
		loss := &job.losses[i]
		if loss.NoticedAt.Before(job.Since) || !loss.From.Before(job.Until) {
			continue
		}
		for _, g := range loss.Groups {
			if job.comparison.queues[topicQueue{g.Topic, g.Queue}] != nil {
				job.result.Groups = append(job.result.Groups, g)
			}
		}
	}

	job.result.Reached = job.Until
	for _, q := range job.comparison.unreadable() {
		job.result.Unreadable = append(job.result.Unreadable, q.String())
	}
	if !job.isUnfiltered() {
		return nil
	}

	pending, err := job.reconciler.ports.Store.Pending(ctx)
	job.result.Pending = pending.Count

	return err
}

// awaitSent waits until the rows that became pending since a time are
// delivered, or none was for two leases.
func (job *reconciliation) awaitSent(ctx context.Context, since time.Time, progress func(txn.Reconciled)) error {
	job.result.Unsent = job.result.Resent
	for moved := time.Now(); job.result.Unsent > 0 && time.Since(moved) < 2*job.reconciler.timing.Lease(); {
		progress(job.result)
		pause.For(ctx, job.reconciler.timing.ProbeInterval)

		n, err := job.reconciler.ports.Store.Unsent(ctx, since)
		if err != nil {
			return err
		}
		if n < job.result.Unsent {
			job.result.Unsent = n
			moved = time.Now()
		}
	}

	return nil
}

// Restore makes a delivered row pending again if its queue lacks the message.
// by names who asked, for the history.
func (r *Reconciler) Restore(ctx context.Context, id, by string) (txn.Verdict, error) {
	c, err := r.begin(ctx)
	if err != nil {
		return "", err
	}
	c.needsEvidence = true

	var rows []txn.Sent
	var anomalies []anomaly
	// The caller may know of a delivery that is not recorded yet. On a busy
	// database, that write can take a statement's time.
	for end := time.Now().Add(r.timing.StatementTimeout); ; pause.For(ctx, r.timing.PollInterval) {
		rows, err = r.ports.Store.SentRow(ctx, id)
		if err == nil && len(rows) > 0 {
			anomalies, err = c.judge(ctx, rows)
		}

		unrecorded := len(rows) == 0 || len(anomalies) > 0 && anomalies[0].verdict == ""
		if err != nil || !unrecorded || !time.Now().Before(end) {
			break
		}
	}

	switch {
	case err != nil:
		return "", err
	case len(rows) == 0: // somebody else has made it pending
		return txn.VerdictResent, nil
	case len(anomalies) == 0 || anomalies[0].verdict == txn.VerdictDoubled:
		return txn.VerdictThere, nil
	case anomalies[0].verdict == "":
		return txn.VerdictUnchecked, nil
	case anomalies[0].verdict != txn.VerdictMissing:
		return anomalies[0].verdict, nil
	}

	_, err = c.resend(ctx, anomalies, by, whyLost)
	return txn.VerdictResent, err
}
