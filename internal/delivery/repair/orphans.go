package repair

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file finds messages that no row names. They appear when the database
// loses its last transactions, in a failover or a restore.

// idsPerQuery is the number of rows that one statement looks for.
const idsPerQuery = 5000

// recordUnmatched remembers a message until findOrphans has reached its time.
func (job *reconciliation) recordUnmatched(q *queueScan, m txn.Queued) {
	since := later(job.result.Reached, job.retainedSince())
	if m.Own && !q.storedAt(m).Before(since) && job.maySee(m) {
		q.unmatched = append(q.unmatched, m)
	}
}

// retainedSince returns the time from which on no row is old enough for deletion.
func (job *reconciliation) retainedSince() time.Time {
	if job.reconciler.config.Retention == 0 {
		return time.Time{}
	}
	return job.comparison.now().Add(job.reconciler.margin() - job.reconciler.config.Retention)
}

// maySee reports whether the caller could read the message's row.
func (job *reconciliation) maySee(m txn.Queued) bool {
	tenant, _, hasTenant := strings.Cut(m.TxID, "/")
	if !hasTenant {
		tenant = ""
	}

	return allows(job.Kinds, m.Kind) && (job.Tenant == nil || *job.Tenant == tenant)
}

// findOrphans reads all queues up to a time, and counts the messages that no
// compared row has matched.
func (job *reconciliation) findOrphans(ctx context.Context, until time.Time) error {
	if !until.Before(job.Until) {
		until = until.Add(clockError) // the newest messages can seem to be from the future
	}

	spans := make(map[topicQueue]span)
	if since := later(job.result.Reached, job.retainedSince()); since.Before(until) {
		for _, queue := range job.scope {
			spans[queue] = span{since, until}
		}
	}
	if err := job.comparison.coverSpans(ctx, spans); err != nil {
		return err
	}

	for _, queue := range slices.SortedFunc(maps.Keys(job.comparison.queues), topicQueue.compare) {
		q := job.comparison.queues[queue]
		for messages := range slices.Chunk(q.takeUnmatched(until), idsPerQuery) {
			if err := job.countOrphans(ctx, q, messages); err != nil {
				return err
			}
		}
	}

	return nil
}

// takeUnmatched removes and returns the unmatched messages before a time.
func (q *queueScan) takeUnmatched(until time.Time) []txn.Queued {
	var taken, newer []txn.Queued
	for _, m := range q.unmatched {
		switch {
		case q.seen[keyOf(m.UniqKey)].compared:
		case q.storedAt(m).Before(until):
			taken = append(taken, m)
		default:
			newer = append(newer, m)
		}
	}
	q.unmatched = newer

	// A message is read a second time after forget.
	slices.SortFunc(taken, func(a, b txn.Queued) int { return cmp.Compare(a.Offset, b.Offset) })
	return slices.Compact(taken)
}

// countOrphans asks for the rows by id, because a row can be pending, or
// outside of the span.
func (job *reconciliation) countOrphans(ctx context.Context, q *queueScan, messages []txn.Queued) error {
	ids := make([]string, len(messages))
	for i, m := range messages {
		ids[i] = m.TxID
	}

	uniqKeys, err := job.reconciler.ports.Store.MessageIDs(ctx, ids)
	if err != nil {
		return err
	}
	deletedUntil, err := job.reconciler.ports.Store.DeletedUntil(ctx)
	if err != nil {
		return err
	}

	for _, m := range messages {
		uniqKey, hasRow := uniqKeys[m.TxID]
		switch {
		case uniqKey == m.UniqKey:
		case q.storedAt(m).Before(deletedUntil.Add(job.reconciler.margin())):
		case hasRow: // the request ran again, and made another message
			job.countMessage(q, m, txn.VerdictDoubled, 2)
		default:
			job.countMessage(q, m, txn.VerdictWithoutRow, 1)
		}
	}

	return nil
}
