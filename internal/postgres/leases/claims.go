package leases

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/txn"
)

// Claims finds and leases due rows: pending rows whose lease or pause has
// ended. It is safe for concurrent use.
type Claims struct {
	db    *postgres.DB
	clock *upkeep.Clock
}

// NewClaims returns the Claims of a database. clock must watch the same
// database, whose Timing says how long a lease lasts.
func NewClaims(db *postgres.DB, clock *upkeep.Clock) *Claims { return &Claims{db, clock} }

// A claim is two statements in one transaction and one round trip. The first
// locks due rows, and lists them in the transaction's setting txsvc.due: by id,
// the row's turn and the end of its last lease. Its locking part is materialized,
// because PostgreSQL could evaluate it more than once, and then lock more rows
// than its limit. The second statement is always leaseDue.
//
// The statements run with postgres.FixedPlans, and each scan fits only one index.
// Otherwise the statistics of a quiet hour make every index on pending rows look
// empty, and PostgreSQL reads the whole backlog for each row. So
//
//   - a lookup by id appends an empty string to delivery, which no index has;
//   - a scan asks for an order that only its own index gives. It compares a column
//     with ANY or BETWEEN, because "=" would remove that column from the order.

// leaseDue leases the listed rows for the time $1, and returns the columns for
// scanClaim in the order of their turns.
const leaseDue = `WITH due AS MATERIALIZED (SELECT nullif(current_setting('txsvc.due'), '')::jsonb AS list),
	claimed AS (
		UPDATE txsvc.transactions t
		SET delivery = 'pending', lease_until = clock_timestamp() + $1::interval, lease_epoch = t.lease_epoch + 1,
			attempts = t.attempts + 1
		WHERE t.id = ANY (ARRAY(SELECT jsonb_object_keys(list) FROM due))
		RETURNING t.id, coalesce(t.parent, ''), t.kind, t.shard_key, t.topic, t.tag, t.keys, t.properties,
			coalesce(t.traceparent, ''), t.broker, t.queue_id, t.uniq_key, t.commit_log_offset, t.queue_offset,
			coalesce(t.body, convert_to(coalesce(t.result::text, 'null'), 'UTF8')),
			greatest(t.created_at, t.deliver_at), coalesce(t.decided_at, t.created_at), t.lease_epoch, t.attempts,
			((SELECT list FROM due) -> t.id ->> 1)::timestamptz, t.outbox, t.ordered, coalesce(t.line, 0),
			t.topic = ANY (ARRAY(SELECT name FROM txsvc.topics WHERE only_own_keys)))
	SELECT *, clock_timestamp() FROM claimed ORDER BY ((SELECT list FROM due) -> id -> 0)::int`

const claimDue = `WITH locked AS MATERIALIZED (
		SELECT id, lease_until, coalesce(octet_length(body), octet_length(result::text), 0) AS size
		FROM txsvc.transactions
		WHERE delivery = 'pending' AND NOT ordered AND NOT outbox AND lease_until BETWEEN @floor AND now()
			AND broker = ANY (@brokers)
		ORDER BY lease_until LIMIT @limit FOR UPDATE SKIP LOCKED),
	sized AS (
		SELECT id, lease_until, row_number() OVER earlier AS turn, sum(size) OVER earlier - size AS before FROM locked
		WINDOW earlier AS (ORDER BY lease_until, id))
	SELECT set_config('txsvc.due', json_object_agg(id, json_build_array(turn, lease_until))::text, true) IS NULL
	FROM sized WHERE before < @bytes`

// ClaimDue leases up to limit due rows that belong to the brokers, have a half
// message and are in no line. It skips rows that are leased or locked. The rows
// that have been due longest come first.
func (s *Claims) ClaimDue(ctx context.Context, brokers []string, limit int) ([]txn.Claim, error) {
	return s.claim(ctx, claimDue, pgx.NamedArgs{
		"brokers": brokers, "floor": s.db.Floors().Rows.Unordered, "limit": limit, "bytes": txn.ClaimBytes,
	})
}

// claimOne also takes a tracked row, whose first lease begins at decided_at. It
// does not claim an ordered row while an earlier one is pending. It can rely on
// an old snapshot, because a delivered row stays delivered: the snapshot can
// only show too many pending rows.
const claimOne = `WITH due AS MATERIALIZED (
		SELECT id, coalesce(lease_until, decided_at + @lease::interval) AS lease_until, 1 AS turn
		FROM txsvc.transactions r
		WHERE id = @id AND uniq_key = @uniq_key AND delivery || '' IN ('pending', 'tracked')
			AND coalesce(lease_until, decided_at + @lease::interval) <= now()
			AND (ordered AND r.line > least(
				(SELECT q.n FROM txsvc.published q
					WHERE q.topic = r.topic AND q.shard_key BETWEEN r.shard_key AND r.shard_key AND q.ordered
					ORDER BY q.shard_key, q.n LIMIT 1),
				(SELECT b.line FROM txsvc.transactions b
					WHERE b.topic = r.topic AND b.shard_key = r.shard_key AND b.ordered AND b.delivery = 'pending'
					ORDER BY b.line LIMIT 1))) IS NOT TRUE
		FOR UPDATE SKIP LOCKED)
	SELECT set_config('txsvc.due', json_object_agg(id, json_build_array(turn, lease_until))::text, true) IS NULL
	FROM due`

// ClaimOne leases the row of the half message, unless somebody works on it, or
// an earlier row of its line is pending.
func (s *Claims) ClaimOne(ctx context.Context, id, uniqKey string) (txn.Claim, bool, error) {
	claims, err := s.claim(ctx, claimOne, pgx.NamedArgs{"id": id, "uniq_key": uniqKey, "lease": s.db.Timing().Lease()})
	if err != nil || len(claims) == 0 {
		return txn.Claim{}, false, err
	}
	return claims[0], true, nil
}

const claimOutbox = `WITH locked AS MATERIALIZED (
		SELECT id, lease_until, coalesce(octet_length(body), octet_length(result::text), 0) AS size
		FROM txsvc.transactions
		WHERE delivery = 'pending' AND outbox AND NOT ordered
			AND broker = ANY (ARRAY[@broker::text]) AND topic = @topic AND lease_until BETWEEN @floor AND now()
		ORDER BY broker, lease_until LIMIT @limit FOR UPDATE SKIP LOCKED),
	sized AS (
		SELECT id, lease_until, row_number() OVER earlier AS turn, sum(size) OVER earlier - size AS before FROM locked
		WINDOW earlier AS (ORDER BY lease_until, id))
	SELECT set_config('txsvc.due', json_object_agg(id, json_build_array(turn, lease_until))::text, true) IS NULL
	FROM sized WHERE before < @bytes`

// ClaimOutbox leases up to limit rows of one broker and topic that have no half
// message and are in no line. The rows that are due for longest come first.
func (s *Claims) ClaimOutbox(ctx context.Context, broker, topic string, limit int) ([]txn.Claim, error) {
	return s.claim(ctx, claimOutbox, pgx.NamedArgs{
		"broker": broker,
		"topic":  topic,
		"floor":  s.db.Floors().Rows.OfOutbox(broker, topic),
		"limit":  limit,
		"bytes":  txn.ClaimBytes,
	})
}

// claimLines takes rows from the head of each line, up to the first gap. A gap
// is a row that somebody else works on, that is not due, or that comes after a
// message that was published in SQL. It reads only the head of a line that cannot
// move, however long that line is. If bodies are large, the first keys get the
// bytes of the claim.
const claimLines = `WITH keys AS MATERIALIZED (
		SELECT shard_key, at, CASE WHEN (SELECT @revision::text <> '' AND txsvc.revision() = @revision)
			THEN (@floors::bigint[])[at] ELSE 0 END AS floor
		FROM unnest(@shard_keys::text[]) WITH ORDINALITY AS k (shard_key, at)),
	movable AS MATERIALIZED (
		SELECT k.shard_key, k.at, k.floor, (SELECT q.n FROM txsvc.published q
			WHERE q.topic = @topic AND q.shard_key BETWEEN k.shard_key AND k.shard_key AND q.ordered AND q.n > k.floor
			ORDER BY q.shard_key, q.n LIMIT 1) AS published
		FROM keys AS k
		WHERE (SELECT lease_until <= now() AND broker = ANY (@brokers) FROM txsvc.transactions
			WHERE topic = @topic AND shard_key = k.shard_key AND ordered AND delivery = 'pending' AND line > k.floor
			ORDER BY line LIMIT 1)),
	standing AS MATERIALIZED (
		SELECT r.id, k.at, row_number() OVER (PARTITION BY k.at ORDER BY r.line) AS place
		FROM movable AS k, LATERAL (
			SELECT id, line FROM txsvc.transactions
			WHERE topic = @topic AND shard_key = k.shard_key AND ordered AND delivery = 'pending' AND line > k.floor
				AND line <= coalesce(k.published, 9223372036854775807)
			ORDER BY line LIMIT @limit) AS r),
	locked AS MATERIALIZED (
		SELECT s.id, s.at, s.place, l.lease_until, l.size FROM standing AS s, LATERAL (
			SELECT lease_until, coalesce(octet_length(body), octet_length(result::text), 0) AS size
			FROM txsvc.transactions
			WHERE id = s.id AND delivery || '' = 'pending' AND lease_until <= now() AND broker = ANY (@brokers)
			LIMIT 1 FOR UPDATE SKIP LOCKED) AS l),
	runs AS (SELECT *, row_number() OVER (PARTITION BY at ORDER BY place) AS had FROM locked),
	sized AS (
		SELECT id, lease_until, row_number() OVER earlier AS turn, sum(size) OVER earlier - size AS before
		FROM runs WHERE place = had
		WINDOW earlier AS (ORDER BY at, place))
	SELECT set_config('txsvc.due', json_object_agg(id, json_build_array(turn, lease_until))::text, true) IS NULL
	FROM sized WHERE before < @bytes`

// ClaimLines leases the head of each line, and up to limit-1 rows after it, if
// they are due and belong to the brokers. It returns them line by line, in
// order.
func (s *Claims) ClaimLines(
	ctx context.Context, topic string, shardKeys, brokers []string, limit int,
) ([]txn.Claim, error) {
	known := &s.db.Floors().Rows
	floors := make([]int64, len(shardKeys))
	for i, key := range shardKeys {
		floors[i] = known.OfLine(topic, key)
	}

	return s.claim(ctx, claimLines, pgx.NamedArgs{
		"floors": floors, "revision": known.Revision,
		"topic": topic, "shard_keys": shardKeys, "brokers": brokers, "limit": limit, "bytes": txn.ClaimBytes,
	})
}

func (s *Claims) claim(ctx context.Context, query string, args pgx.NamedArgs) ([]txn.Claim, error) {
	var start, now time.Time
	var claims []txn.Claim
	limit, _ := args["limit"].(int) // some statements have none
	err := s.db.Shrinking(query, limit, func(size int) (err error) {
		args["limit"] = size
		claims, start, err = s.runClaim(ctx, query, args, &now)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("claiming pending deliveries: %w", err)
	}
	if len(claims) == 0 {
		return nil, nil
	}

	s.clock.Observe(now, start)
	// Setting the database's clock ahead ends leases while their holders still
	// work. So no row counts as free until a full lease after the clock was
	// last set.
	free := s.clock.SteadySince().Add(s.db.Timing().Lease())
	for i := range claims {
		c := &claims[i]
		c.Lease.WriteBefore = start.Add(s.db.Timing().WriteTimeout)
		if c.FreeSince.Before(free) {
			c.FreeSince = free
		}
	}

	return claims, nil
}

// runClaim leases the rows that the query locks. start is a time before their leases
// began. It comes after the wait for a connection, so that a busy pool does not
// use up the time to write.
func (s *Claims) runClaim(
	ctx context.Context, query string, args pgx.NamedArgs, now *time.Time,
) (claims []txn.Claim, start time.Time, err error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	scan := func(row pgx.CollectableRow) (txn.Claim, error) { return scanClaim(row, now) }
	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)
	batch.Queue(query, args)
	batch.Queue(leaseDue, s.db.Timing().Lease()).Query(func(found pgx.Rows) (err error) {
		claims, err = pgx.CollectRows(found, scan)
		return err
	})

	err = s.db.Write(ctx, func(conn sessions.Conn) error {
		start = time.Now()
		return conn.SendBatch(ctx, batch).Close()
	})

	return claims, start, err
}

// scanClaim reads a claim, and the database's present time.
func scanClaim(row pgx.CollectableRow, now *time.Time) (txn.Claim, error) {
	c := txn.Claim{}
	var dueAt time.Time
	m := &c.Message
	var properties []byte
	err := row.Scan(&m.TxID, &m.Parent, &m.Kind, &m.ShardKey, &m.Topic, &m.Tag, &m.Keys, &properties, &m.Traceparent,
		&m.Queue.Broker, &m.Queue.ID, &m.UniqKey, &c.Half.CommitLogOffset, &c.Half.QueueOffset, &m.Body, &c.CreatedAt,
		&c.CommittedAt, &c.Lease.Epoch, &c.Attempts, &dueAt, &c.Outbox, &c.Ordered, &c.Line, &m.OnlyOwnKeys, now)
	if err != nil {
		return c, err
	}

	if properties != nil {
		if err := json.Unmarshal(properties, &m.Properties); err != nil {
			return c, fmt.Errorf("decoding the properties of transaction %s: %w", m.TxID, err)
		}
	}

	c.First = c.Half.CommitLogOffset
	c.Half.UniqKey = m.UniqKey
	c.Half.Broker = m.Queue.Broker
	c.Half.Topic = m.Topic
	// Send END_TRANSACTION as if it answered a check-back. Otherwise the broker
	// refuses it (code 604) once the message's immunity has passed.
	c.Half.FromCheck = true

	c.Lease.ID = m.TxID
	c.FreeSince = time.Now().Add(dueAt.Sub(*now))

	return c, nil
}
