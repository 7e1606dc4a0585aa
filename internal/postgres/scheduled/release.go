package scheduled

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// releaseTopics publishes one batch of each topic, and returns the number of
// messages. Topics share their round trips, unless they have a backlog or the shared
// transaction fails.
func (r *Releaser) releaseTopics(ctx context.Context, topics []string) (released int, err error) {
	var sharing, alone []string
	for _, topic := range topics {
		if p := r.passes[topic]; p.isBehind || r.failing[topic] {
			alone = append(alone, topic)
		} else {
			sharing = append(sharing, topic)
		}
	}

	for part := range slices.Chunk(sharing, maxTopics) {
		if len(part) == 1 {
			alone = append(alone, part[0])
			continue
		}

		n, failure := r.releaseTogether(ctx, part)
		released += n
		err = errors.Join(err, failure)
		if failure != nil {
			alone = append(alone, part...)
		}
	}

	for _, topic := range alone {
		n, failure := r.releaseAlone(ctx, topic)
		released += n
		err = errors.Join(err, failure)
	}

	return released, err
}

// releaseTogether publishes a batch of each topic. The batches shrink after a timeout.
func (r *Releaser) releaseTogether(ctx context.Context, topics []string) (released int, err error) {
	err = r.db.Shrinking("due messages", maxMessages, func(limit int) (err error) {
		released, err = r.releaseBatches(ctx, topics, max(limit/len(topics), 1))
		return err
	})

	return released, postgres.Wrap(err, "publishing the due messages of several topics")
}

// releaseAlone publishes a batch of one topic. The batch shrinks after a timeout.
func (r *Releaser) releaseAlone(ctx context.Context, topic string) (released int, err error) {
	err = r.db.Shrinking("due messages of "+topic, maxMessages, func(limit int) (err error) {
		released, err = r.releaseBatches(ctx, []string{topic}, limit)
		return err
	})
	if err != nil {
		r.failing[topic] = true
		return 0, fmt.Errorf("publishing the due messages of topic %s: %w", topic, err)
	}

	delete(r.failing, topic)
	return released, nil
}

// releaseBatches publishes up to limit due messages of each topic in one transaction.
func (r *Releaser) releaseBatches(ctx context.Context, topics []string, limit int) (released int, err error) {
	for _, topic := range topics {
		r.passes[topic].isBehind = false
	}

	began := time.Now()
	batches, err := r.readBatches(ctx, topics, limit)
	if err != nil {
		return 0, err
	}
	if err := r.release(ctx, batches); err != nil {
		return 0, err
	}
	took := time.Since(began)

	for _, b := range batches {
		if b.busy == nil {
			continue
		}

		r.waiter.offer(ctx, b, b.busy)
		r.passes[b.topic].advance(b)
		released += b.released

		// The next pass reads the skipped messages again.
		if skipped := b.seen - b.released; skipped > 0 {
			wasted := took * time.Duration(skipped) / time.Duration(b.seen*len(batches))
			r.passes[b.topic].extend(r.db.Budget().Charge(skipJob, wasted, b.topic))
		}
	}

	return released, nil
}

// readBatches returns a batch for each of the topics that has due messages.
func (r *Releaser) readBatches(ctx context.Context, topics []string, limit int) ([]*dueBatch, error) {
	times, seqs := r.positions(topics)
	found, err := postgres.CollectFixed(ctx, r.db, pgx.RowToStructByPos[dueMessage], selectDue,
		stmt.Args{"topics": topics, "times": times, "seqs": seqs, "limit": limit})
	if err != nil {
		return nil, err
	}

	byTopic := make(map[string][]dueMessage)
	for _, m := range found {
		byTopic[m.Topic] = append(byTopic[m.Topic], m)
	}

	var batches []*dueBatch
	for topic, due := range byTopic {
		slices.SortFunc(due, func(a, b dueMessage) int {
			return cmp.Or(a.DeliverAt.Compare(b.DeliverAt), cmp.Compare(a.Seq, b.Seq))
		})

		b := newBatch(due, r.passes[topic].busyKeys, len(byTopic))
		if b.seen == 0 { // its first message needs a transaction of its own
			r.passes[topic].isBehind = true
			continue
		}

		b.isFull = b.isFull || len(due) == limit
		batches = append(batches, b)
	}

	return batches, nil
}

// release publishes the messages whose keys are free, and sets the result of each
// batch.
func (r *Releaser) release(ctx context.Context, batches []*dueBatch) error {
	queries := &pgx.Batch{}
	queueSettings(queries)
	settings := queries.Len()

	for _, b := range batches {
		if len(b.ids) == 0 {
			b.busy = []int64{}
			continue
		}

		args := b.args()
		args["key_locks"] = slices.AppendSeq([]int64{}, maps.Keys(b.keys))
		queries.Queue(releaseFreeKeys, args).QueryRow(func(row pgx.Row) error { return row.Scan(&b.busy, &b.released) })
	}
	if queries.Len() == settings {
		return nil
	}

	failpoint.Hit("schedule-due")
	if err := r.db.BatchUnconfirmed(ctx, queries); err != nil {
		return err
	}
	failpoint.Hit("schedule-released")

	return nil
}
