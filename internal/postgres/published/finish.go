package published

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// ArchivePublished stores that some of the taken messages are visible, while
// others are still being sent. It waits for the disk, because txsvc.sending
// soon stops naming the messages. If a crash brought their rows back, they
// would be sent again.
func (m *Messages) ArchivePublished(ctx context.Context, sent []txn.Publication, at time.Time) error {
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	batch.Queue(postgres.FixedPlans)
	m.queueArchive(batch, sent, at)
	batch.Queue(`COMMIT`)

	if err := m.db.WriteBatch(ctx, batch); err != nil {
		return fmt.Errorf("archiving published messages: %w", err)
	}

	failpoint.Hit("relay-archived")
	return nil
}

// archive turns visible messages into rows of txsvc.transactions, so that GET
// and lists can show them. $1 to $6 are the sorted places and their routes, in
// the form of txsvc.sending, and $7 to $10 the topics; see spans. A message
// with a chosen id (reserved) has its row already, and "kept" fills the columns
// that were missing.
//
// The messages are not joined with their routes, because with wrong statistics
// a join reads the whole backlog for each batch. Instead, width_bucket finds
// the position of each message in the arrays by a binary search. For the same
// reason, ANY leaves PostgreSQL only one way to join the topics: to read the
// span of each in the index.
//
// The rows of the topics $12 keep their bodies beyond a repair, and $13 is the
// length of a lease. If a comparison with a broker was asked for after the
// batch was taken, it has not seen these rows. So they become pending, and
// their messages are looked for.
const archive = `WITH t AS MATERIALIZED (
		SELECT name, low, high, shift, CASE WHEN name <> ALL (coalesce($12::text[], '{}')) THEN true END AS drops_body,
			ARRAY(SELECT b.broker FROM txsvc.brokers b
				WHERE b.noticed_at > (SELECT until - $13::interval FROM txsvc.sending
					WHERE topic = name ORDER BY batch DESC LIMIT 1)) AS doubted
		FROM unnest($7::text[], $8::bigint[], $9::bigint[], $10::bigint[]) AS t (name, low, high, shift)),
	g AS (
		DELETE FROM txsvc.published USING t
		WHERE topic = ANY (ARRAY[t.name]) AND n BETWEEN t.low AND t.high
			AND n + t.shift = ($1::bigint[])[width_bucket(n + t.shift, $1)]
		RETURNING ($2::int[])[width_bucket(n + t.shift, $1)] AS route, t.drops_body,
			t.doubted <> '{}' AND ($3::text[])[$2[width_bucket(n + t.shift, $1)]] = ANY (t.doubted) AS doubt,
			topic, n, uniq_key, id, reserved, ordered, parent, tenant, shard_key, tag, keys, properties,
			traceparent, created_at, body),
	kept AS (
		INSERT INTO txsvc.transactions (id, kind, state, shard_key, topic, tag, keys, properties, traceparent,
			broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
			created_at, decided_at, outbox, ordered, line, tenant, parent,
			body, drops_body, delivery, delivered_at, attempts, lease_until)
		SELECT coalesce(g.id, g.uniq_key), 'txsvc.publish', 'committed', g.shard_key, g.topic, coalesce(g.tag, ''),
			g.keys, g.properties, g.traceparent,
			($3::text[])[g.route], ($4::int[])[g.route], ($5::text[])[g.route], ($6::text[])[g.route],
			g.uniq_key, -1, -1, g.created_at, g.created_at, true, g.ordered, CASE WHEN g.ordered THEN g.n END,
			g.tenant, g.parent, g.body, g.drops_body, CASE WHEN g.doubt THEN 'pending' ELSE 'delivered' END,
			CASE WHEN NOT g.doubt THEN $11::timestamptz END, g.doubt::int, CASE WHEN g.doubt THEN now() END
		FROM g WHERE g.reserved
		ON CONFLICT (id) DO UPDATE
		SET broker = excluded.broker, queue_id = excluded.queue_id, selector = excluded.selector,
			reason = excluded.reason, ordered = excluded.ordered, line = excluded.line,
			parent = excluded.parent, traceparent = excluded.traceparent,
			body = excluded.body, drops_body = excluded.drops_body, delivery = excluded.delivery,
			delivered_at = excluded.delivered_at, attempts = excluded.attempts, lease_until = excluded.lease_until)
	INSERT INTO txsvc.transactions (id, kind, state, shard_key, topic, tag, keys, properties, traceparent,
		broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
		created_at, decided_at, outbox, ordered, line, tenant, parent,
		body, drops_body, delivery, delivered_at, attempts, lease_until)
	SELECT coalesce(g.id, g.uniq_key), 'txsvc.publish', 'committed', g.shard_key, g.topic, coalesce(g.tag, ''),
		g.keys, g.properties, g.traceparent,
		($3::text[])[g.route], ($4::int[])[g.route], ($5::text[])[g.route], ($6::text[])[g.route],
		g.uniq_key, -1, -1, g.created_at, g.created_at, true, g.ordered, CASE WHEN g.ordered THEN g.n END,
		g.tenant, g.parent, g.body, g.drops_body, CASE WHEN g.doubt THEN 'pending' ELSE 'delivered' END,
		CASE WHEN NOT g.doubt THEN $11::timestamptz END, g.doubt::int, CASE WHEN g.doubt THEN now() END
	FROM g WHERE NOT g.reserved`

func (m *Messages) queueArchive(batch *pgx.Batch, sent []txn.Publication, at time.Time) {
	r, s := spansOf(sent)
	batch.Queue(archive, slices.Concat(r.args(), []any{
		s.topics, s.lows, s.highs, s.shifts, rows.Stamp(at), m.keptTopics, m.db.Timing().Lease(),
	})...)
}

// endSending stores that nothing of the topics is being sent, if their tokens are
// still among $2.
const endSending = `UPDATE txsvc.sending
	SET sender = gen_random_uuid(), places = NULL, routes = NULL, brokers = NULL,
		queues = NULL, selectors = NULL, reasons = NULL
	WHERE sender = ANY ($2) AND ctid = ANY (ARRAY(
		SELECT (SELECT ctid FROM txsvc.sending WHERE topic = t.name ORDER BY batch DESC LIMIT 1)
		FROM unnest($1::text[]) AS t (name)))`

// FinishPublished ends what TakePublished began. The messages in sent are
// visible, and the ones in moved become transactions. All others stay in place,
// and were certainly not sent.
func (m *Messages) FinishPublished(
	ctx context.Context, topics []string, sent []txn.Publication, at time.Time, moved []txn.Moved,
) error {
	tokens := make([]string, len(topics))
	for i, topic := range topics {
		tokens[i] = m.token(topic)
	}

	err := m.writeRows(ctx, topics, m.db.Timing().StatementTimeout,
		func(ctx context.Context, conn sessions.Conn) error {
			batch := &pgx.Batch{}
			batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
			batch.Queue(postgres.FixedPlans)
			// After a crash that forgets this, another process takes over and
			// looks for the messages.
			if len(moved) == 0 {
				batch.Queue(`SET LOCAL synchronous_commit TO off`)
			}

			if len(sent) > 0 {
				m.queueArchive(batch, sent, at)
			}
			for i, topic := range topics {
				queueMoves(batch, topic, tokens[i], moved)
			}

			batch.Queue(endSending, topics, tokens) // last, so that the topics are not locked while large arrays travel
			batch.Queue(`COMMIT`)

			return conn.SendBatch(ctx, batch).Close()
		})

	return postgres.Wrap(err, "noting that published messages are sent")
}

const uniqueViolation = "23505"

// renameTakenIDs gives messages another id if a transaction has taken the one
// that was generated for them. That happens when a consumer posts a message's
// TX_ID as an id before the message is archived.
const renameTakenIDs = `UPDATE txsvc.published p SET id = coalesce(p.id, p.uniq_key) || '~' || gen_random_uuid()
	WHERE topic = $1 AND n = ANY ((SELECT places FROM txsvc.sending WHERE topic = $1)::bigint[]) AND NOT reserved
		AND (SELECT true FROM txsvc.transactions t WHERE t.id = coalesce(p.id, p.uniq_key))`

// writeRows runs a transaction that turns taken messages into rows of
// txsvc.transactions. If other rows have some of their ids, it renames those
// messages and runs the transaction again.
func (m *Messages) writeRows(
	ctx context.Context, topics []string, timeout time.Duration, do func(context.Context, sessions.Conn) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for {
		err := m.db.Write(ctx, func(conn sessions.Conn) error { return do(ctx, conn) })
		if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != uniqueViolation {
			return err
		}

		renamed := int64(0)
		for _, topic := range topics {
			tag, failed := m.db.Pool().Exec(ctx, renameTakenIDs, topic)
			if failed != nil {
				return errors.Join(err, failed)
			}
			renamed += tag.RowsAffected()
		}
		if renamed == 0 {
			return err
		}
	}
}

// moveToPending is like archive, but makes the messages pending transactions. A
// message that may have been sent ($8) counts as claimed once, and its lease
// lasts as long as the broker may still execute the request. $9 says which
// messages are parked, and $10 why. It does nothing unless the token is still
// $11, because another process may be sending the messages by then.
const moveToPending = `WITH g AS (
		DELETE FROM txsvc.published
		WHERE topic = $1 AND n = ANY ($2::bigint[]) AND n BETWEEN $2[1] AND $2[cardinality($2)]
			AND EXISTS (SELECT FROM txsvc.sending WHERE topic = $1 AND sender = $11
				AND batch >= (SELECT batch FROM txsvc.sending WHERE topic = $1 ORDER BY batch DESC LIMIT 1)
				FOR NO KEY UPDATE)
		RETURNING width_bucket(n, $2) AS at, ($3::int[])[width_bucket(n, $2)] AS route,
			n, uniq_key, id, reserved, ordered, parent, tenant, shard_key, tag, keys, properties, traceparent,
			created_at, body, selector_arg),
	kept AS (
		INSERT INTO txsvc.transactions (id, kind, state, shard_key, topic, tag, keys, properties, traceparent,
			broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
			created_at, decided_at, outbox, ordered, line, tenant, parent,
			delivery, body, selector_arg, attempts, lease_until, last_error)
		SELECT coalesce(g.id, g.uniq_key), 'txsvc.publish', 'committed', g.shard_key, $1, coalesce(g.tag, ''),
			g.keys, g.properties, g.traceparent,
			($4::text[])[g.route], ($5::int[])[g.route], ($6::text[])[g.route], ($7::text[])[g.route],
			g.uniq_key, -1, -1, g.created_at, g.created_at, true, g.ordered, CASE WHEN g.ordered THEN g.n END,
			g.tenant, g.parent, 'pending', g.body, g.selector_arg, ($8::bool[])[g.at]::int,
			CASE WHEN ($9::bool[])[g.at] THEN 'infinity'
				WHEN $8[g.at] THEN (SELECT until FROM txsvc.sending WHERE topic = $1 ORDER BY batch DESC LIMIT 1)
				ELSE clock_timestamp() END,
			nullif(($10::text[])[g.at], '')
		FROM g WHERE g.reserved
		ON CONFLICT (id) DO UPDATE
		SET broker = excluded.broker, queue_id = excluded.queue_id, selector = excluded.selector,
			reason = excluded.reason, ordered = excluded.ordered, line = excluded.line,
			parent = excluded.parent, traceparent = excluded.traceparent,
			body = excluded.body, selector_arg = excluded.selector_arg,
			lease_until = excluded.lease_until, attempts = excluded.attempts, last_error = excluded.last_error)
	INSERT INTO txsvc.transactions (id, kind, state, shard_key, topic, tag, keys, properties, traceparent,
		broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
		created_at, decided_at, outbox, ordered, line, tenant, parent,
		delivery, body, selector_arg, attempts, lease_until, last_error)
	SELECT coalesce(g.id, g.uniq_key), 'txsvc.publish', 'committed', g.shard_key, $1, coalesce(g.tag, ''),
		g.keys, g.properties, g.traceparent,
		($4::text[])[g.route], ($5::int[])[g.route], ($6::text[])[g.route], ($7::text[])[g.route],
		g.uniq_key, -1, -1, g.created_at, g.created_at, true, g.ordered, CASE WHEN g.ordered THEN g.n END,
		g.tenant, g.parent, 'pending', g.body, g.selector_arg, ($8::bool[])[g.at]::int,
		CASE WHEN ($9::bool[])[g.at] THEN 'infinity'
			WHEN $8[g.at] THEN (SELECT until FROM txsvc.sending WHERE topic = $1 ORDER BY batch DESC LIMIT 1)
			ELSE clock_timestamp() END,
		nullif(($10::text[])[g.at], '')
	FROM g WHERE NOT g.reserved`

// queueMoves adds the statement that turns the topic's moved messages into
// transactions, if it has any.
func queueMoves(batch *pgx.Batch, topic, token string, moved []txn.Moved) {
	moved = slices.DeleteFunc(slices.Clone(moved), func(m txn.Moved) bool { return m.Message.Topic != topic })
	if len(moved) == 0 {
		return
	}
	slices.SortFunc(moved, func(a, b txn.Moved) int { return cmp.Compare(a.Place, b.Place) })

	var r routes
	sent := make([]bool, len(moved))
	parked := make([]bool, len(moved))
	reasons := make([]string, len(moved))
	for i := range moved {
		r.add(moved[i].Place, moved[i].Route)
		sent[i] = moved[i].Sent
		parked[i] = moved[i].Parked
		reasons[i] = moved[i].Reason
	}

	batch.Queue(moveToPending, slices.Concat([]any{topic}, r.args(), []any{sent, parked, reasons, token})...)
}
