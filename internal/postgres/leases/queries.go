package leases

import (
	"github.com/txsvc/txsvc/internal/postgres/history"
	"github.com/txsvc/txsvc/internal/postgres/producers"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// All queries that claim rows begin with a part named "due", which locks claimable rows. takeDue then leases these rows,
// and returns the columns for scanClaim. "due" is materialized, because PostgreSQL could evaluate it more than once inside
// a join, and then lock more rows than its limit.
const takeDue = `, claimed AS (
		UPDATE txsvc.transactions t
		SET delivery = 'pending', lease_until = clock_timestamp() + @lease::interval, lease_epoch = t.lease_epoch + 1, attempts = t.attempts + 1
		FROM due WHERE t.id = due.id
		RETURNING t.id, coalesce(t.parent, '') AS parent, t.kind, t.shard_key, t.topic, t.tag, t.keys, t.properties, coalesce(t.traceparent, '') AS traceparent,
			t.broker, t.queue_id, t.uniq_key, t.commit_log_offset, t.queue_offset,
			coalesce(t.body, convert_to(coalesce(t.result::text, 'null'), 'UTF8')) AS body, t.created_at, t.lease_epoch, t.attempts,
			due.lease_until AS due_at, t.outbox, t.ordered, coalesce(t.line, 0) AS line,
			t.outbox AND t.attempts = 1 OR due.lease_until < t.decided_at + @lease::interval - ` + margin + ` AS unsent)
	SELECT id, parent, kind, shard_key, topic, tag, keys, properties, traceparent, broker, queue_id, uniq_key, commit_log_offset, queue_offset,
		body, created_at, lease_epoch, attempts, clock_timestamp() - due_at, outbox, ordered, line, unsent, clock_timestamp()
	FROM claimed ORDER BY `

// takeDue reports a row as unsent if it became free before its first lease would have expired, because holders release a row
// early only if they have sent nothing. margin allows for decided_at and lease_until coming from two clock readings.
const margin = `interval '1 second'`

// The orders in which claims are returned.
const (
	byDue  = `due_at, id`
	byLine = `shard_key, line`
)

// claimBytes bounds the bodies that one claim loads into memory (@bytes). A single body may be larger.
const claimBytes = 8 << 20

// size is the length of the body, or of the result if that is the body.
const size = `coalesce(octet_length(body), octet_length(result::text), 0) AS size`

const claimDue = `WITH due AS MATERIALIZED (
		SELECT id, lease_until FROM txsvc.transactions
		WHERE delivery = 'pending' AND NOT ordered AND NOT outbox AND lease_until <= now() AND broker = ANY (@brokers)
		ORDER BY lease_until LIMIT @limit FOR UPDATE SKIP LOCKED)` + takeDue + byDue

// claimOne does not claim an ordered row while an earlier one is pending. It can rely on an old snapshot, because a
// delivered row stays delivered: the snapshot can only show too many pending rows.
const claimOne = `WITH due AS MATERIALIZED (
		SELECT id, ` + until + ` AS lease_until FROM txsvc.transactions r
		WHERE id = @id AND uniq_key = @uniq_key AND ` + held + ` AND ` + until + ` <= now() AND NOT (ordered AND (` + rows.PublishedAhead + ` OR EXISTS (
			SELECT FROM txsvc.transactions b WHERE b.topic = r.topic AND b.shard_key = r.shard_key AND b.ordered
				AND b.delivery = 'pending' AND b.line < r.line)))
		FOR UPDATE SKIP LOCKED)` + takeDue + byDue

const claimOutbox = `WITH locked AS MATERIALIZED (
		SELECT id, lease_until, ` + size + ` FROM txsvc.transactions
		WHERE delivery = 'pending' AND outbox AND NOT ordered AND broker = @broker AND topic = @topic AND lease_until <= now()
		ORDER BY lease_until LIMIT @limit FOR UPDATE SKIP LOCKED),
	sized AS (
		SELECT id, lease_until, sum(size) OVER (ORDER BY lease_until, id) - size AS before FROM locked),
	due AS MATERIALIZED (SELECT id, lease_until FROM sized WHERE before < @bytes)` + takeDue + byDue

// claimLines takes rows from the head of each line, up to the first gap. A gap is a row that somebody else works on, that
// is not due, or that comes after a message that was published in SQL.
const claimLines = `WITH standing AS MATERIALIZED (
		SELECT r.id, k.shard_key, r.line, row_number() OVER (PARTITION BY k.shard_key ORDER BY r.line) AS place
		FROM unnest(@shard_keys::text[]) AS k (shard_key), LATERAL (
			SELECT id, line FROM txsvc.transactions
			WHERE topic = @topic AND shard_key = k.shard_key AND ordered AND delivery = 'pending' ORDER BY line LIMIT @limit) AS r),
	locked AS MATERIALIZED (
		SELECT s.id, s.shard_key, s.line, s.place, l.lease_until, l.size FROM standing AS s, LATERAL (
			SELECT lease_until, ` + size + ` FROM txsvc.transactions r
			WHERE id = s.id AND delivery = 'pending' AND lease_until <= now() AND broker = ANY (@brokers) AND NOT ` + rows.PublishedAhead + ` LIMIT 1 FOR UPDATE SKIP LOCKED) AS l),
	runs AS (
		SELECT id, shard_key, line, lease_until, size, place, row_number() OVER (PARTITION BY shard_key ORDER BY line) AS had FROM locked),
	sized AS (
		SELECT id, lease_until, sum(size) OVER (ORDER BY shard_key, line) - size AS before FROM runs WHERE place = had),
	due AS MATERIALIZED (SELECT id, lease_until FROM sized WHERE before < @bytes)` + takeDue + byLine

// dueLines jumps from the head of one line to the next, so the lengths of the lines do not matter.
const dueLines = `WITH RECURSIVE heads AS (
		(SELECT shard_key, lease_until, broker FROM txsvc.transactions
		WHERE delivery = 'pending' AND ordered AND topic = @topic AND shard_key > @after ORDER BY shard_key, line LIMIT 1)
	UNION ALL
		SELECT next.shard_key, next.lease_until, next.broker FROM heads AS h, LATERAL (
			SELECT shard_key, lease_until, broker FROM txsvc.transactions
			WHERE delivery = 'pending' AND ordered AND topic = @topic AND shard_key > h.shard_key ORDER BY shard_key, line LIMIT 1) AS next
	)
	SELECT shard_key, lease_until <= now() AND broker = ANY (@brokers) FROM heads LIMIT @limit`

// groups finds the brokers and topics of outbox rows, and the topics of lines. Like dueLines, it jumps from one value to the next
// instead of reading all rows.
const groups = `WITH RECURSIVE pairs AS (
		(SELECT broker, topic FROM txsvc.transactions WHERE delivery = 'pending' AND outbox AND NOT ordered ORDER BY broker, topic LIMIT 1)
	UNION ALL
		SELECT next.broker, next.topic FROM pairs AS p, LATERAL (
			SELECT broker, topic FROM txsvc.transactions
			WHERE delivery = 'pending' AND outbox AND NOT ordered AND (broker, topic) > (p.broker, p.topic) ORDER BY broker, topic LIMIT 1) AS next
	), topics AS (
		(SELECT topic FROM txsvc.transactions WHERE delivery = 'pending' AND ordered ORDER BY topic LIMIT 1)
	UNION ALL
		SELECT next.topic FROM topics AS p, LATERAL (
			SELECT topic FROM txsvc.transactions WHERE delivery = 'pending' AND ordered AND topic > p.topic ORDER BY topic LIMIT 1) AS next
	)
	SELECT broker, topic FROM pairs UNION ALL SELECT '', topic FROM topics`

// SQL fragments that cover both pending and tracked rows. A tracked row has no lease_until; its first lease begins at decided_at.
// When the holder changes a tracked row, the row becomes explicitly pending.
const (
	held  = `delivery IN ('pending', '` + producers.Delivery + `')`
	until = `coalesce(lease_until, decided_at + @lease::interval)`
	// counted sets attempts to 1 for a tracked row, so that its first lease counts as a claim.
	counted = `attempts = CASE delivery WHEN '` + producers.Delivery + `' THEN 1 ELSE attempts END`
)

// The statements of a lease's holder. They do nothing if the lease was lost.
var (
	renew = `UPDATE txsvc.transactions SET delivery = 'pending', lease_until = clock_timestamp() + $3::interval
		WHERE id = $1 AND lease_epoch = $2 AND ` + held + ` AND coalesce(lease_until, decided_at + $3::interval) > clock_timestamp()`

	deferRow = `UPDATE txsvc.transactions SET delivery = 'pending', ` + counted + `, lease_until = clock_timestamp() + $3::interval,
			last_error = nullif($4, '')
		WHERE id = $1 AND lease_epoch = $2 AND ` + held

	// giveBack is deferRow for many rows. It also takes the claim out of attempts, because nothing was sent. Appending an empty
	// string to delivery rules out indexes on that column, so PostgreSQL finds the rows by id; see markDelivered in package rows.
	giveBack = `UPDATE txsvc.transactions t SET delivery = 'pending', lease_until = clock_timestamp() + $3::interval, attempts = greatest(t.attempts - 1, 0),
			last_error = coalesce(nullif($4, ''), t.last_error)
		FROM unnest($1::text[], $2::bigint[]) AS l (id, epoch)
		WHERE t.id = l.id AND t.lease_epoch = l.epoch AND t.delivery || '' IN ('pending', '` + producers.Delivery + `')`

	park = `WITH parked AS (
		UPDATE txsvc.transactions SET delivery = 'pending', ` + counted + `, lease_until = 'infinity', last_error = $3
		WHERE id = $1 AND lease_epoch = $2 AND ` + held + ` RETURNING id)` + history.Noting("parked", txn.EventParked, "NULL", "$3") + ` SELECT`

	// reroute moves rows to other queues, and returns those whose leases were not lost. It finds them by their ids, like giveBack.
	reroute = `WITH rerouted AS (
		UPDATE txsvc.transactions t
		SET delivery = 'pending', broker = m.broker, queue_id = m.queue_id, selector = m.selector, reason = m.reason, uniq_key = m.uniq_key,
			outbox = true, commit_log_offset = @no_half, queue_offset = @no_half,
			attempts = 0, lease_until = clock_timestamp(), last_error = m.why
		FROM unnest(@ids::text[], @epochs::bigint[], @brokers::text[], @queue_ids::integer[], @selectors::text[], @reasons::text[], @uniq_keys::text[], @whys::text[])
			AS m (id, epoch, broker, queue_id, selector, reason, uniq_key, why)
		WHERE t.id = m.id AND t.lease_epoch = m.epoch AND t.delivery || '' IN ('pending', '` + producers.Delivery + `')
		RETURNING t.id, t.last_error)` + history.Noting("rerouted", txn.EventRerouted, "NULL", "last_error") + ` SELECT id FROM rerouted`
)

// reopen makes a delivered row pending again. The new lease has no holder: it only outlasts the requests of the last holder, so
// that the next one looks for their results.
var reopen = `WITH reopened AS (
		UPDATE txsvc.transactions
		SET delivery = 'pending', delivered_at = NULL, body = coalesce(body, @body), last_error = @reason,
			lease_until = clock_timestamp() + @lease::interval, lease_epoch = lease_epoch + 1, attempts = 1
		WHERE id = @id AND uniq_key = @uniq_key AND delivery IN ('delivered', '` + producers.Delivery + `')
		RETURNING id)` + history.Noting("reopened", txn.EventRedelivered, "'checkback'", "@reason") + ` SELECT`

// waiting counts the rows that wait for each broker, without parked ones.
const waiting = `SELECT broker, count(*) FROM txsvc.transactions WHERE delivery = 'pending' AND lease_until < 'infinity' GROUP BY broker`

// noteWaiting sets the pending reason of a broker's rows. It skips parked rows, and rows that another session has locked.
const noteWaiting = `UPDATE txsvc.transactions SET last_error = $2 WHERE id IN (
		SELECT id FROM txsvc.transactions WHERE delivery = 'pending' AND broker = $1 AND last_error IS DISTINCT FROM $2 AND lease_until <> 'infinity'
		ORDER BY lease_until LIMIT $3 FOR UPDATE SKIP LOCKED) AND delivery = 'pending'`
