package rows

import (
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/history"
	"github.com/txsvc/txsvc/internal/postgres/producers"
	"github.com/txsvc/txsvc/internal/txn"
)

// The columns and values of a row that is a rejection or replaces a fence. rowValues returns the arguments in this order.
const (
	columns = `id, kind, state, delivery, shard_key, topic, tag, keys, properties, traceparent,
	broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
	body, result, rejection, created_at, decided_at, lease_until, fingerprint, tenant`

	values = `$1, $2, $3, $4, $5, $6, $7, $8, $9, $10,
	$11, $12, $13, $14, $15, $16, $17,
	$18, $19, $20, $21, clock_timestamp(), clock_timestamp() + $22::interval, $23, $24`

	// replace overwrites the row of an abandoned attempt. It updates nothing if that row is decided, or if its column fenced
	// bars this half message ($15) from committing.
	replace = `UPDATE txsvc.transactions SET (` + columns + `, outbox, ordered, line, abandoned) = (` + values + `, $25, $26,
		CASE WHEN $26 THEN nextval('txsvc.line') END, false) WHERE id = $1 AND abandoned AND NOT ($15 = ANY (coalesce(fenced, '{}')))
		RETURNING decided_at`
)

// refuse stores a rejection, unless another attempt was decided meanwhile. It can replace a fence on its own half message,
// because nothing was committed, and the new row also prevents a commit for good.
const refuse = `INSERT INTO txsvc.transactions (` + columns + `) VALUES (` + values + `) ON CONFLICT (id) DO UPDATE SET (` + columns + `, abandoned) = (` + values + `, false)
	WHERE transactions.abandoned RETURNING decided_at`

// fence prevents the local transaction of a half message from committing. Both insert a row with the same primary key, so the
// first one wins, and the second waits for its outcome. Fencing another half message of the id resets decided_at of the abandoned
// row, because retention deletes the row by that age.
var fence = `WITH fenced AS (
	INSERT INTO txsvc.transactions (id, kind, state, delivery, abandoned, fenced, shard_key, topic, tag,
		broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, created_at, decided_at)
	VALUES ($1, $2, 'rolled_back', 'none', true, ARRAY[$3::text], $4, $5, $6,
		$7, $8, '', '', $3, $9, $10, $11, $11)
	ON CONFLICT (id) DO UPDATE SET fenced = array_append(transactions.fenced, $3), decided_at = $11
	WHERE transactions.abandoned AND NOT ($3 = ANY (coalesce(transactions.fenced, '{}'))) RETURNING id)` +
	history.Noting("fenced", txn.EventFenced, "NULL", "$3") + ` SELECT`

// find reads the columns for scan. $2 is the size limit of a result, in bytes. Rows of earlier releases can have larger results.
// find returns only their size, because reading one would take several times its size in memory.
const find = `SELECT ` + foundBefore + `, keys, properties, ` + foundQueue + `,
		CASE WHEN octet_length(result::text) <= $2 THEN result END, CASE WHEN octet_length(result::text) > $2 THEN octet_length(result::text) ELSE 0 END,
		rejection, coalesce(last_error, ''), ` + foundAfter + `
	FROM txsvc.transactions t WHERE id = $1`

// foundAfter has the last columns that find and list have in common.
const foundAfter = `t.created_at, t.decided_at, t.delivered_at, t.expires_at, t.ordered, coalesce(t.lease_until = 'infinity', false), coalesce(t.fingerprint, t.request_hash),
	txsvc.further_of(t.id), ` + postgres.MayNotLast

// The columns of a row t that find and list have in common.
const (
	foundBefore = `t.id, coalesce(t.tenant, ''), t.kind, t.state, ` + delivery + `,
		CASE WHEN t.delivery = '` + producers.Delivery + `' THEN ` + producers.Times + ` END, t.abandoned, t.shard_key, t.topic, t.tag`
	foundQueue = `t.broker, t.queue_id, t.selector, t.reason, t.uniq_key`

	// delivery is the state of a row's message, as the database knows it.
	delivery = `CASE WHEN t.delivery <> '` + producers.Delivery + `' THEN t.delivery WHEN ` + producers.IsVisible + ` THEN 'delivered' ELSE 'pending' END`
)

// stillThere returns the ids whose rows still belong to the attempts that began at the given times.
const stillThere = `SELECT coalesce(array_agg(t.id), '{}') FROM unnest($1::text[], $2::timestamptz[]) AS r (id, began)
	JOIN txsvc.transactions t ON t.id = r.id AND t.created_at = r.began`

// lastAnswer is the last answer of a row's participant.
const lastAnswer = `(SELECT a.answer FROM txsvc.prepared a WHERE a.id = t.id)`

// countPending reads all pending rows, including tracked ones that are not visible yet. Of published messages it reads only the first
// 10,000 of each topic, and estimates a larger backlog from 400 pages. Reading all of it would slow down requests.
const countPending = `WITH front AS (
		SELECT sum(unreserved) AS counted, max(seen) = 10000 AS cut, min(oldest) AS oldest
		FROM (SELECT name FROM txsvc.topics UNION SELECT topic FROM txsvc.senders) AS t, LATERAL (
			SELECT count(*) AS seen, count(*) FILTER (WHERE NOT reserved) AS unreserved, min(created_at) AS oldest
			FROM (SELECT reserved, created_at FROM txsvc.published WHERE topic = t.name ORDER BY n LIMIT 10000) AS p) AS p),
	sample AS (SELECT 400.0 / greatest(400, pg_relation_size('txsvc.published') / current_setting('block_size')::int) AS share)
	SELECT count(*) + (SELECT greatest(0, counted, CASE WHEN cut THEN
				(SELECT count(*) FROM txsvc.published TABLESAMPLE SYSTEM (100 * share) WHERE NOT reserved) / share END)::bigint FROM front, sample),
		count(*) FILTER (WHERE lease_until = 'infinity'),
		greatest(extract(epoch FROM clock_timestamp() - least(min(decided_at), (SELECT oldest FROM front))), 0)::float8
	FROM (SELECT lease_until, decided_at FROM txsvc.transactions WHERE delivery = 'pending'
		UNION ALL SELECT NULL, t.decided_at FROM ` + producers.Unsettled + `) AS r`

// These are the parts of a redelivery. dueAgain makes a parked row due. routedAgain puts a published message that never got a
// queue (unrouted) back at its old place in txsvc.published, so that a queue is chosen again. Its row stays, as it does when the
// publisher chose the id. routedAgain still sees the row as it was before dueAgain changed it.
const (
	unrouted = `(t.kind = '` + txn.PublishKind + `' AND t.broker = '')`

	dueAgain = `lease_until = CASE WHEN NOT ` + unrouted + ` THEN clock_timestamp() END, last_error = NULL, attempts = 0,
		body = CASE WHEN NOT ` + unrouted + ` THEN t.body END, parent = CASE WHEN NOT ` + unrouted + ` THEN t.parent END,
		ordered = t.ordered AND NOT ` + unrouted + `, line = CASE WHEN NOT ` + unrouted + ` THEN t.line END`

	routedAgain = `, back AS (
		INSERT INTO txsvc.published (topic, n, uniq_key, id, reserved, ordered, parent, tenant, shard_key, tag, keys, properties, traceparent, selector_arg, body, created_at)
		SELECT t.topic, coalesce(t.line, nextval('txsvc.line')), t.uniq_key, t.id, true, t.ordered, t.parent, t.tenant, t.shard_key, nullif(t.tag, ''), t.keys, t.properties,
			t.traceparent, t.selector_arg, t.body, t.created_at
		FROM txsvc.transactions t JOIN asked USING (id) WHERE ` + unrouted + ` ORDER BY t.created_at)`
)

// redeliver makes the parked messages of transaction $1 due, including its further messages. $2 says who asked, for the history.
// No send of a parked message can be under way, so the row counts as never claimed, and the next lease holder does not search the
// broker for the message.
var redeliver = `WITH asked AS (
		UPDATE txsvc.transactions t SET ` + dueAgain + `
		WHERE id = ANY (ARRAY(SELECT $1 UNION ALL SELECT f->>'ID' FROM json_array_elements(txsvc.further_of($1)) AS f)) AND delivery = 'pending' AND lease_until = 'infinity' RETURNING id)` + routedAgain + history.Noting("asked", txn.EventRedelivered, "nullif($2, '')", "NULL") + ` SELECT`

// parked is the condition for parked rows t. Its form matches the index on due rows.
const parked = `t.delivery = 'pending' AND t.ordered = ANY ('{f,t}') AND t.outbox = ANY ('{f,t}') AND t.lease_until = 'infinity'`

// redeliverMany is redeliver for the oldest parked rows that match a filter. It reads one row beyond the limit to find out
// whether there are more.
var redeliverMany = `WITH due AS MATERIALIZED (
		SELECT t.id, t.created_at FROM txsvc.transactions t WHERE ` + parked + ` AND ` + matches + ` AND t.created_at > @after AND t.created_at < @before
		ORDER BY t.created_at, t.id LIMIT @limit + 1 FOR UPDATE SKIP LOCKED),
	asked AS (
		UPDATE txsvc.transactions t SET ` + dueAgain + `
		FROM (SELECT id FROM due ORDER BY created_at, id LIMIT @limit) AS d WHERE t.id = d.id
		RETURNING t.id, t.created_at, t.topic, t.broker, t.shard_key, t.ordered)` + routedAgain + history.Noting("asked", txn.EventRedelivered, "nullif(@by, '')", "nullif(@reason, '')") + `
	SELECT id, topic, broker, shard_key, ordered, (SELECT count(*) FROM due) > @limit FROM asked ORDER BY created_at, id`

// countParked returns the rows that redeliverMany would make due, without changing them.
const countParked = `SELECT t.id, t.topic, t.broker, t.shard_key, t.ordered, count(*) OVER () > @limit FROM (
		SELECT t.id, t.created_at, t.topic, t.broker, t.shard_key, t.ordered FROM txsvc.transactions t
		WHERE ` + parked + ` AND ` + matches + ` AND t.created_at > @after AND t.created_at < @before ORDER BY t.created_at, t.id LIMIT @limit + 1) AS t
	ORDER BY t.created_at, t.id LIMIT @limit`

// Ahead finds the pending rows before other rows of their lines; see AheadOf. Its columns are the number of the later row,
// from 1, the id of an earlier one, and whether a request still works on the earlier one, so that a short wait is
// worthwhile.
const Ahead = `SELECT r.n::int, p.id, p.soon
	FROM (SELECT *, (SELECT line FROM txsvc.transactions t WHERE t.id = r.id) AS line FROM unnest($1::text[], $2::text[], $3::text[]) WITH ORDINALITY AS r (topic, shard_key, id, n)) AS r,
		LATERAL ((SELECT t.id, t.attempts = 0 AND t.lease_until > clock_timestamp() AS soon FROM txsvc.transactions t
				WHERE t.topic = r.topic AND t.shard_key = r.shard_key AND t.ordered AND t.delivery = 'pending' AND t.line < r.line
				ORDER BY t.line LIMIT 8)
			UNION ALL SELECT '', true WHERE ` + PublishedAhead + `) AS p`

// PublishedAhead is true if a message published in SQL still has to be sent before the row r of its line.
const PublishedAhead = `EXISTS (SELECT FROM txsvc.published q WHERE q.topic = r.topic AND q.shard_key = r.shard_key AND q.ordered AND q.n < r.line)`

// parkedAhead returns whether there is a parked row before another one in its line. It takes topic, shard key and id.
const parkedAhead = `SELECT EXISTS (SELECT FROM txsvc.transactions WHERE topic = $1 AND shard_key = $2 AND ordered AND delivery = 'pending'
	AND lease_until = 'infinity' AND line < (SELECT line FROM txsvc.transactions WHERE id = $3))`

// aheadLimit is the LIMIT in Ahead. If Ahead returns this number of rows, there may be more.
const aheadLimit = 8

const (
	// markSettings lets marks commit without waiting for the disk. It also keeps PostgreSQL from reusing a plan that was made
	// while the table was small, and that reads the whole table.
	markSettings = `SELECT set_config('synchronous_commit', 'off', true), set_config('plan_cache_mode', 'force_custom_plan', true),
		set_config('enable_seqscan', 'off', true)`

	// markDelivered takes ids, times, and the kinds whose rows keep their bodies. No index matches its condition on
	// delivery, so PostgreSQL finds the rows by their ids. Otherwise it might choose the index on pending rows, and read a
	// whole backlog for each statement, if the backlog is newer than the statistics.
	markDelivered = `UPDATE txsvc.transactions t
		SET delivery = 'delivered', delivered_at = m.at, body = CASE WHEN t.kind = ANY ($3) THEN t.body END, lease_until = NULL, last_error = NULL
		FROM unnest($1::text[], $2::timestamptz[]) AS m (id, at)
		WHERE t.id = m.id AND t.delivery || '' = 'pending'`
)

// The columns and values of a prepared row. PreparedArgs returns the arguments. Such a row has no decision yet, and no
// message to deliver.
const (
	PreparedColumns = `state, delivery, id, kind, shard_key, topic, tag, keys, properties, traceparent, broker, queue_id, selector, reason,
	uniq_key, commit_log_offset, queue_offset, body, created_at, fingerprint, outbox, ordered, tenant`

	PreparedValues = `'prepared', 'none', $1, $2, $3, $4, $5, $6, $7::jsonb, $8, $9, $10, $11, $12,
	$13, $14, $15, $16, $17, $18, $19, $20, $21`
)
