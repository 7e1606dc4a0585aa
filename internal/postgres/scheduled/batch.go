package scheduled

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// The limits of one batch, beside txn.PublishedBytes.
const (
	maxMessages = 2000
	maxLines    = 256 // each takes an entry in the server's lock table
)

// selectDue returns the due messages of topic $1 behind the position in $2 and
// $3. octet_length does not read the bodies.
const selectDue = `SELECT id, shard_key, deliver_at, line, coalesce(octet_length(body), 0),
		(SELECT ordered FROM txsvc.topics WHERE name = $1) IS TRUE
	FROM txsvc.transactions
	WHERE delivery = 'scheduled' AND topic = $1 AND (deliver_at, line) > ($2::timestamptz, $3::bigint)
		AND deliver_at <= statement_timestamp()
	ORDER BY deliver_at, line LIMIT $4`

type dueMessage struct {
	ID        string
	ShardKey  string
	DeliverAt time.Time
	Line      int64
	Size      int
	Ordered   bool
}

// publish turns the messages $2 of topic $1 into published ones, in this order.
// $3 has the lock of each message's line, $4 has each lock once, and $5 says
// whether the topic is ordered. $6 has each message's number, which changes when the
// message is replaced. $7 says that the transaction has the locks already.
//
// It returns the locks that other transactions hold, and the number of published
// messages. The locks are null if another replica works on the topic: two
// replicas would keep finding each other's locks.
const publish = `WITH turn AS MATERIALIZED (
		SELECT origin,
			CASE WHEN $7 THEN '{}' WHEN pg_try_advisory_xact_lock(7819003, hashtext($1)) THEN txsvc.try_lines($4) END AS busy
		FROM txsvc.topics WHERE name = $1 AND ordered = $5),
	locked AS MATERIALIZED (
		SELECT t.* FROM unnest($2::text[], $3::bigint[], $6::bigint[]) AS m (id, lock, line), LATERAL (
			SELECT ctid AS address, selector_arg, body FROM txsvc.transactions
			WHERE id = m.id AND m.lock <> ALL ((SELECT busy FROM turn)::bigint[])
				AND delivery || '' = 'scheduled' AND line = m.line AND deliver_at <= clock_timestamp()
			FOR NO KEY UPDATE SKIP LOCKED) AS t),
	placed AS MATERIALIZED (
		SELECT *, nextval('txsvc.line') AS place, clock_timestamp() AS at FROM locked),
	released AS (
		UPDATE txsvc.transactions t
		SET delivery = 'pending', decided_at = p.at, line = NULL, selector_arg = NULL, body = NULL,
			uniq_key = txsvc.message_id((SELECT origin FROM turn), p.place, p.at AT TIME ZONE 'UTC')
		FROM placed p WHERE t.ctid = p.address
		RETURNING t.topic, p.place, t.uniq_key, t.id, t.parent, t.tenant, t.shard_key, nullif(t.tag, ''),
			t.keys, t.properties, t.traceparent, p.selector_arg, p.body, p.at),
	published AS (
		INSERT INTO txsvc.published (topic, n, uniq_key, id, parent, tenant, shard_key, tag,
			keys, properties, traceparent, selector_arg, body, created_at, reserved, ordered)
		SELECT *, true, $5 FROM released)
	SELECT (SELECT busy FROM turn), (SELECT count(*) FROM released)`

// batch has the next due messages of a topic that fit into one transaction.
type batch struct {
	topic   string
	ids     []string
	numbers []int64 // the column line of each message
	locks   []int64 // of each message's line; 0 in a topic without order
	lines   map[int64]bool
	ordered bool

	end    position // of the last message that was looked at
	seen   int      // messages up to end, including those of busy lines
	isFull bool
}

// releaseBatch publishes the next due messages of a topic, and returns their number.
func (r *Releaser) releaseBatch(ctx context.Context, topic string) (released int, err error) {
	p := r.passes[topic]
	p.isBehind = false

	err = r.db.Shrinking("due messages of "+topic, maxMessages, func(limit int) error {
		began := time.Now()
		due, err := postgres.CollectFixed(ctx, r.db, pgx.RowToStructByPos[dueMessage], selectDue,
			topic, p.position.deliverAt, p.position.line, limit)
		if err != nil || len(due) == 0 {
			return err
		}

		b := newBatch(topic, due, p.busyLines)
		busy, n, err := r.publish(ctx, b)
		if err != nil || busy == nil {
			return err
		}
		released = n

		for _, line := range busy {
			p.busyLines[line] = true
		}
		r.turns.offer(ctx, b, busy)

		p.position = b.end
		p.isBehind = b.isFull || len(due) == limit

		if skipped := b.seen - released; skipped > 0 {
			p.hasSkipped = true
			p.extend(time.Since(began) * time.Duration(skipped) / time.Duration(b.seen))
		}

		return nil
	})

	return released, err
}

func newBatch(topic string, due []dueMessage, busyLines map[int64]bool) *batch {
	b := &batch{topic: topic, lines: make(map[int64]bool), ordered: due[0].Ordered}
	size := 0
	for _, m := range due {
		var lock int64
		if b.ordered {
			lock = rows.LineLock(topic, m.ShardKey)
		}

		hasTooManyLines := len(b.lines) == maxLines && !b.lines[lock]
		if hasTooManyLines || size >= txn.PublishedBytes {
			b.isFull = true
			break
		}

		b.end = position{deliverAt: m.DeliverAt, line: m.Line}
		b.seen++
		if busyLines[lock] {
			continue
		}

		b.ids = append(b.ids, m.ID)
		b.numbers = append(b.numbers, m.Line)
		b.locks = append(b.locks, lock)
		size += m.Size
		if b.ordered {
			b.lines[lock] = true
		}
	}

	return b
}

// publish runs the statement of the same name. busy is nil if the batch has to be
// read again.
func (r *Releaser) publish(ctx context.Context, b *batch) (busy []int64, released int, err error) {
	if len(b.ids) == 0 {
		return []int64{}, 0, nil
	}

	queries := &pgx.Batch{}
	b.queuePublish(queries, false).QueryRow(func(row pgx.Row) error { return row.Scan(&busy, &released) })

	failpoint.Hit("schedule-due")
	if err := r.db.BatchUnconfirmed(ctx, queries); err != nil {
		return nil, 0, err
	}
	failpoint.Hit("schedule-released")

	return busy, released, nil
}

// queuePublish adds the statement publish to a transaction.
func (b *batch) queuePublish(queries *pgx.Batch, hasLocks bool) *pgx.QueuedQuery {
	lines := slices.AppendSeq([]int64{}, maps.Keys(b.lines))

	// The COMMIT need not wait for the disk. The sender's own COMMIT does that
	// before a message is sent, and a crash only makes the messages due again.
	queries.Queue(postgres.FixedPlans)
	queries.Queue(`SELECT set_config('synchronous_commit', 'off', true)`)

	return queries.Queue(publish, b.topic, b.ids, b.locks, lines, b.ordered, b.numbers, hasLocks)
}

// only returns a batch with the messages of one line.
func (b *batch) only(line int64) *batch {
	part := &batch{topic: b.topic, ordered: b.ordered}
	for i, lock := range b.locks {
		if lock == line {
			part.ids = append(part.ids, b.ids[i])
			part.numbers = append(part.numbers, b.numbers[i])
			part.locks = append(part.locks, lock)
		}
	}

	return part
}
