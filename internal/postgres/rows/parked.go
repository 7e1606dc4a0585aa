package rows

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// ParkedLimit is the number at which CountParked stops counting.
	ParkedLimit = 1000
	// unparkInterval is the pause between two searches of Unpark, and unparkLimit
	// the number of rows in one statement.
	unparkInterval = 30 * time.Second
	unparkLimit    = 1000
	// redeliverBatchSize is the number of rows in one statement of RedeliverMany,
	// which begins no statement after redeliverTimeout.
	redeliverBatchSize = 1000
	redeliverTimeout   = 20 * time.Second
)

// countParked counts up to $1 parked rows. Here and below, the conditions on
// ordered and outbox let PostgreSQL use the index on due rows.
const countParked = `SELECT count(*) FROM (SELECT FROM txsvc.transactions t
	WHERE t.delivery = 'pending' AND t.ordered = ANY ('{f,t}')
		AND t.outbox = ANY ('{f,t}') AND t.lease_until = 'infinity' LIMIT $1) AS t`

// CountParked returns the number of parked messages, up to ParkedLimit. It
// reads only their rows.
func CountParked(ctx context.Context, db *postgres.DB) (n int, err error) {
	err = db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		return tx.QueryRow(ctx, countParked, ParkedLimit).Scan(&n)
	})
	return n, postgres.Wrap(err, "counting parked messages")
}

// unpark is redeliver for up to $1 published messages that an earlier release
// has parked because they had no queue. It counts them. This release gives its
// own parked messages another reason, so it tries none of them twice. The sum
// in ORDER BY keeps PostgreSQL from walking the index on created_at.
const unpark = `WITH due AS MATERIALIZED (
		SELECT t.id FROM txsvc.transactions t
		WHERE t.delivery = 'pending' AND t.ordered = ANY ('{f,t}')
			AND t.outbox = ANY ('{f,t}') AND t.lease_until = 'infinity'
			AND (t.kind = 'txsvc.publish' AND t.broker = '') AND t.last_error LIKE 'the selector chooses no queue: %'
		ORDER BY t.created_at + interval '0' LIMIT $1 FOR UPDATE SKIP LOCKED),
	asked AS (
		UPDATE txsvc.transactions t SET lease_until = NULL, last_error = NULL, attempts = 0, body = NULL,
			parent = NULL, ordered = false, line = NULL
		WHERE t.id = ANY (ARRAY(SELECT id FROM due)) RETURNING t.id),
	back AS (
		INSERT INTO txsvc.published (topic, n, uniq_key, id, reserved, ordered, parent, tenant, shard_key, tag,
			keys, properties, traceparent, selector_arg, body, created_at)
		SELECT t.topic, coalesce(t.line, nextval('txsvc.line')), t.uniq_key, t.id, true, t.ordered, t.parent,
			t.tenant, t.shard_key, nullif(t.tag, ''),
			t.keys, t.properties, t.traceparent, t.selector_arg, t.body, t.created_at
		FROM txsvc.transactions t
		JOIN asked USING (id)
		WHERE (t.kind = 'txsvc.publish' AND t.broker = '')
		ORDER BY t.created_at),
	noted AS (
		INSERT INTO txsvc.history (transaction_id, event, by, detail)
		SELECT id, 'redelivered', NULL, 'it was parked without a queue, and now waits for one'
		FROM asked)
	SELECT FROM asked`

// Unpark lets published messages wait for a queue again that an earlier release
// has parked because they had none. It repeats that until ctx is done, because
// replicas of that release may still run.
func (s *Table) Unpark(ctx context.Context, log *slog.Logger) {
	pause.Loop(ctx, nil, func(ctx context.Context) time.Duration {
		n, err := s.db.ExecByIndex(ctx, unpark, unparkLimit)
		if err != nil {
			log.DebugContext(ctx, "failed to look for messages that were parked without a queue; retrying",
				"error", err)
		} else if n > 0 {
			log.InfoContext(ctx, "retrying published messages that were parked without a queue", "messages", n)
		}

		if n == unparkLimit {
			return 0
		}
		return unparkInterval
	})
}

// redeliver makes the parked messages of transaction $1 due, including its
// further messages. $2 says who asked, for the history. No send of a parked
// message can be under way, so the row counts as never claimed, and the next
// lease holder does not search the broker for the message.
//
// A published message that never got a queue has no broker. "back" puts it at
// its old place in txsvc.published, so that a queue is chosen again; "back"
// still sees the row as it was before "asked" changed it. The row stays, as it
// does when the publisher chose the id.
const redeliver = `WITH asked AS (
		UPDATE txsvc.transactions t
		SET lease_until = CASE WHEN NOT (t.kind = 'txsvc.publish' AND t.broker = '') THEN clock_timestamp() END,
			last_error = NULL, attempts = 0,
			body = CASE WHEN NOT (t.kind = 'txsvc.publish' AND t.broker = '') THEN t.body END,
			parent = CASE WHEN NOT (t.kind = 'txsvc.publish' AND t.broker = '') THEN t.parent END,
			ordered = t.ordered AND NOT (t.kind = 'txsvc.publish' AND t.broker = ''),
			line = CASE WHEN NOT (t.kind = 'txsvc.publish' AND t.broker = '') THEN t.line END
		WHERE id = ANY (ARRAY(SELECT $1 UNION ALL SELECT f->>'ID' FROM json_array_elements(txsvc.further_of($1)) AS f))
			AND delivery = 'pending' AND lease_until = 'infinity'
		RETURNING id),
	back AS (
		INSERT INTO txsvc.published (topic, n, uniq_key, id, reserved, ordered, parent, tenant, shard_key, tag,
			keys, properties, traceparent, selector_arg, body, created_at)
		SELECT t.topic, coalesce(t.line, nextval('txsvc.line')), t.uniq_key, t.id, true, t.ordered, t.parent,
			t.tenant, t.shard_key, nullif(t.tag, ''),
			t.keys, t.properties, t.traceparent, t.selector_arg, t.body, t.created_at
		FROM txsvc.transactions t
		JOIN asked USING (id)
		WHERE (t.kind = 'txsvc.publish' AND t.broker = '')
		ORDER BY t.created_at)
	INSERT INTO txsvc.history (transaction_id, event, by, detail)
	SELECT id, 'redelivered', nullif($2, ''), NULL FROM asked`

// Redeliver makes a parked row due, and returns it; see txn.Store. It does not
// change other rows, which are tried again anyway.
func (s *Table) Redeliver(ctx context.Context, id, by string) (*txn.Transaction, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	if _, err := s.db.Exec(ctx, redeliver, id, by); err != nil {
		return nil, fmt.Errorf("asking for transaction %s to be delivered: %w", id, err)
	}

	t, err := s.Find(ctx, id)
	// Retention has deleted the row since the caller read it, so the message
	// was delivered.
	if errors.Is(err, txn.ErrNotFound) {
		return nil, txn.Errorf(txn.CodeNotFound, "no transaction has this id")
	}
	return t, err
}

// redeliverMany is redeliver for the rows with the ids @ids that are still
// parked. It finds them by their ids; see markDelivered.
const redeliverMany = `WITH due AS MATERIALIZED (
		SELECT t.id FROM txsvc.transactions t
		WHERE t.id = ANY (@ids) AND t.delivery || '' = 'pending' AND t.lease_until = 'infinity'
		FOR UPDATE SKIP LOCKED),
	asked AS (
		UPDATE txsvc.transactions t
		SET lease_until = CASE WHEN NOT (t.kind = 'txsvc.publish' AND t.broker = '') THEN clock_timestamp() END,
			last_error = NULL, attempts = 0,
			body = CASE WHEN NOT (t.kind = 'txsvc.publish' AND t.broker = '') THEN t.body END,
			parent = CASE WHEN NOT (t.kind = 'txsvc.publish' AND t.broker = '') THEN t.parent END,
			ordered = t.ordered AND NOT (t.kind = 'txsvc.publish' AND t.broker = ''),
			line = CASE WHEN NOT (t.kind = 'txsvc.publish' AND t.broker = '') THEN t.line END
		WHERE t.id = ANY (ARRAY(SELECT id FROM due))
		RETURNING t.id, t.created_at, t.topic, t.broker, t.shard_key, t.ordered),
	back AS (
		INSERT INTO txsvc.published (topic, n, uniq_key, id, reserved, ordered, parent, tenant, shard_key, tag,
			keys, properties, traceparent, selector_arg, body, created_at)
		SELECT t.topic, coalesce(t.line, nextval('txsvc.line')), t.uniq_key, t.id, true, t.ordered, t.parent,
			t.tenant, t.shard_key, nullif(t.tag, ''),
			t.keys, t.properties, t.traceparent, t.selector_arg, t.body, t.created_at
		FROM txsvc.transactions t
		JOIN asked USING (id)
		WHERE (t.kind = 'txsvc.publish' AND t.broker = '')
		ORDER BY t.created_at),
	noted AS (
		INSERT INTO txsvc.history (transaction_id, event, by, detail)
		SELECT id, 'redelivered', nullif(@by, ''), nullif(@reason, '') FROM asked)
	SELECT id, topic, broker, shard_key, ordered FROM asked ORDER BY created_at, id`

// oldestParked returns the oldest parked rows that match a filter. The sum in
// ORDER BY is explained at unpark.
const oldestParked = `SELECT t.id, t.topic, t.broker, t.shard_key, t.ordered FROM txsvc.transactions t
	WHERE t.delivery = 'pending' AND t.ordered = ANY ('{f,t}')
		AND t.outbox = ANY ('{f,t}') AND t.lease_until = 'infinity'
		AND (@kind::text IS NULL OR t.kind = @kind) AND (@kinds::text[] IS NULL OR t.kind = ANY (@kinds))
		AND (@topic::text IS NULL OR t.topic = @topic) AND (@topics::text[] IS NULL OR t.topic = ANY (@topics))
		AND (@shard_key::text IS NULL OR t.shard_key = @shard_key)
		AND (@tenant::text IS NULL OR coalesce(t.tenant, '') = @tenant)
		AND t.created_at > @after AND t.created_at < @before
	ORDER BY t.created_at + interval '0', t.id LIMIT @limit`

// parkedRow is a row of oldestParked or redeliverMany.
type parkedRow struct {
	id string
	at txn.Waiting
}

func scanParked(row pgx.CollectableRow) (p parkedRow, err error) {
	err = row.Scan(&p.id, &p.at.Topic, &p.at.Broker, &p.at.ShardKey, &p.at.Ordered)
	return p, err
}

// RedeliverMany makes the oldest parked rows due; see txn.RecordStore. It
// chooses the rows before it changes any, so it does not take a message twice
// that the broker refuses again meanwhile.
func (s *Table) RedeliverMany(
	ctx context.Context, r txn.Redelivery,
) (done txn.Redelivered, waiting []txn.Waiting, err error) {
	found, err := s.oldestParked(ctx, r.Filter, r.Limit+1)
	if err != nil {
		return txn.Redelivered{}, nil, err
	}
	done.More = len(found) > r.Limit

	places := make(map[txn.Waiting]bool)
	until := time.Now().Add(redeliverTimeout)
	for part := range slices.Chunk(found[:min(len(found), r.Limit)], redeliverBatchSize) {
		if time.Now().After(until) {
			done.More = true
			break
		}

		if !r.DryRun {
			if part, err = s.makeDue(ctx, part, r); err != nil {
				return txn.Redelivered{}, nil, err
			}
		}

		for _, p := range part {
			done.IDs = append(done.IDs, p.id)
			places[p.at] = true
		}
	}

	return done, slices.Collect(maps.Keys(places)), nil
}

func (s *Table) oldestParked(ctx context.Context, f txn.Filter, limit int) (found []parkedRow, err error) {
	args := filterArgs(f)
	args["limit"] = limit

	err = s.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		rows, err := tx.Query(ctx, oldestParked, args)
		if err == nil {
			found, err = pgx.CollectRows(rows, scanParked)
		}
		return err
	})

	return found, postgres.Wrap(err, "looking for parked messages")
}

// makeDue returns the rows that it has changed. It skips locked rows, because
// somebody else is making them due.
func (s *Table) makeDue(ctx context.Context, parked []parkedRow, r txn.Redelivery) ([]parkedRow, error) {
	ids := make([]string, len(parked))
	for i, p := range parked {
		ids[i] = p.id
	}

	due, err := postgres.WriteRows(ctx, s.db, scanParked, redeliverMany, postgres.Planned,
		pgx.NamedArgs{"ids": ids, "by": r.By, "reason": r.Reason})
	return due, postgres.Wrap(err, "asking for parked messages to be delivered")
}
