package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
)

var crowdedFaults = []fault{
	{
		name:   "crowded-crash",
		about:  "SIGKILL of all replicas while a queue holds very many messages and the table very many rows",
		proves: true,
		heavy:  true,
		draw:   crowdedCrash,
	},
}

// crowdedTopic is the topic of an outbox kind. After a crash, the service has
// to search its queue for messages.
const crowdedTopic = "faults-outbox"

// crowdBody is the body of the messages that fill the queue. No other message
// in the topics of the loads has it.
const crowdBody = "{}"

// insertCrowd inserts rows that were delivered long ago, in a random order of
// their times.
const insertCrowd = `INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag,
		broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, created_at, decided_at)
	SELECT 'crowd-' || n, 'crowd', 'committed', 'tracked', 'k' || n % 100000, 'crowd', '',
		'broker-a', 0, '', '', 'FFFFFFFFFFFFFFFFFFFF' || to_char(n, 'FM000000000000'), 1, 1,
		now() - interval '1 day' * random(), now() - interval '1 day'
	FROM generate_series($1::int, $2::int) AS n`

// crowd fills one queue and txsvc.transactions with unrelated messages and
// rows, so that a recovery has much data to search.
func (w *world) crowd(ctx context.Context, messages, rows int) error {
	const (
		rowBatchSize     = 250_000
		messageBatchSize = 20_000
	)

	for first := 1; first <= rows; first += rowBatchSize {
		if _, err := w.db.Exec(ctx, insertCrowd, first, min(first+rowBatchSize-1, rows)); err != nil {
			return fmt.Errorf("filling the table: %w", err)
		}
	}

	for sent := 0; sent < messages; sent += messageBatchSize {
		b := &remoting.BatchRequest{Topic: crowdedTopic}
		for range min(messages-sent, messageBatchSize) {
			b.Add(remoting.BatchMessage{UniqKey: remoting.UniqKey(), Body: []byte(crowdBody)})
		}
		err := retry(ctx, time.Minute, func() error {
			_, err := w.mq.Sender().SendBatch(ctx, devstack.BrokerName(0), b)
			return err
		})
		if err != nil {
			return fmt.Errorf("filling a queue: %w", err)
		}
	}

	w.log.InfoContext(ctx, "filled the queue and the table", "messages", messages, "rows", rows)
	return nil
}

// skipCrowd lets the consumer groups begin behind the messages of crowd. Reading
// them would keep the brokers from answering during the first faults.
func (w *world) skipCrowd(ctx context.Context, messages int) error {
	for _, name := range w.consumerGroups {
		err := retry(ctx, time.Minute, func() error {
			return w.mq.Admin().SetConsumerOffset(ctx, devstack.BrokerName(0), name, crowdedTopic, 0, int64(messages))
		})
		if err != nil {
			return fmt.Errorf("moving group %s behind the filled queue: %w", name, err)
		}
	}

	return nil
}

func crowdedCrash(r *rand.Rand) event {
	down := between(r, 0, 3*time.Second)

	return event{
		detail:   fmt.Sprintf("down for %s", down),
		reserves: append(eachReplica(partReplica), partBeside),
		length:   down + 15*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			victims := append(w.sideProcesses(), w.replicas...)
			each(victims, (*replica).kill)
			killed := time.Now()

			hold(ctx, down)
			if err := startAll(ctx, victims); err != nil {
				return "", err
			}

			left, took, err := w.awaitAdopted(ctx, killed, w.pendingBefore)
			if err != nil || left == 0 {
				return "", err
			}
			return fmt.Sprintf("%s were left, the last was delivered %s after the start",
				plural(left, "messages"), took.Round(100*time.Millisecond)), nil
		},
	}
}

// pendingBefore counts the pending messages that committed before the time.
func (w *world) pendingBefore(ctx context.Context, before time.Time) (n int, err error) {
	err = w.db.QueryRow(ctx, `SELECT count(*) FROM txsvc.transactions
		WHERE delivery = 'pending' AND lease_until < 'infinity' AND decided_at < $1`, before).Scan(&n)
	return n, err
}

// awaitAdopted waits until every transaction from before the crash is delivered.
// It returns the largest number of messages that waited at the same time.
func (w *world) awaitAdopted(
	ctx context.Context, killed time.Time, pendingBefore func(context.Context, time.Time) (int, error),
) (maxPending int, took time.Duration, err error) {
	started := time.Now()

	err = w.active.awaitRecovery(ctx, settleTimeout, func() error {
		pending, err := pendingBefore(ctx, killed)
		if pending > 0 {
			maxPending = max(maxPending, pending)
			took = time.Since(started)
			return fmt.Errorf("%d messages from before the crash are pending", pending)
		}

		// Rows turn pending only when a replica adopts them.
		allAdopted := time.Since(started) > took+5*time.Second && time.Since(killed) > 15*time.Second
		if err == nil && !allAdopted {
			return errors.New("the replicas may still adopt messages")
		}
		return err
	})
	if err != nil && ctx.Err() == nil {
		return maxPending, took, fmt.Errorf("%s after the last fault: %w", settleTimeout, err)
	}

	return maxPending, took, nil
}
