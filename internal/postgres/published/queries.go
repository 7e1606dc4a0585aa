package published

const (
	// takeBytes bounds the bodies that are taken at once, in bytes. A single body may be larger.
	takeBytes = 16 << 20

	// waiting looks for the last message of each topic, because the front of the index has the entries of deleted rows.
	waiting = `SELECT name, newest.n FROM unnest($1::text[]) AS t (name),
		LATERAL (SELECT n FROM txsvc.published p WHERE p.topic = t.name ORDER BY n DESC LIMIT 1) AS newest`

	overdue = `SELECT array_agg(name ORDER BY name) FROM txsvc.topics t
		WHERE (SELECT created_at FROM txsvc.published WHERE topic = t.name ORDER BY n LIMIT 1) < now() - interval '1 minute'`

	// available is true for the topic's row in txsvc.senders if nothing is being sent and $2 is empty, or if $2 is the sender's token.
	available = `txsvc.senders WHERE topic = $1 AND CASE WHEN places IS NULL THEN $2::text = '' ELSE sender = $2 END`

	// observe returns the token of an available topic. The token changes whenever sending begins or ends. No lock is taken, because
	// a paused process would hold it.
	observe = `SELECT coalesce(sender, '') FROM ` + available

	// front has the first $5 messages of an available topic behind the place $6, except those at the sorted places $4. It cannot begin
	// behind these places, because a late COMMIT may have added an earlier one.
	front = `txsvc.published p WHERE topic = $1 AND n > $6 AND n IS DISTINCT FROM ($4::bigint[])[width_bucket(n, $4::bigint[])]
		AND EXISTS (SELECT FROM ` + available + `) ORDER BY n LIMIT $5`
	frontColumns = `n, uniq_key, coalesce(id, ''), coalesce(parent, ''), shard_key, coalesce(tag, ''), keys, properties, coalesce(traceparent, ''),
		selector_arg, created_at, ordered, ordered AND EXISTS (SELECT FROM txsvc.transactions t
			WHERE t.topic = p.topic AND t.shard_key = p.shard_key AND t.ordered AND t.delivery = 'pending' AND t.line < p.n), ` + follows

	// follows is true for an ordered message p if the first message of its key is before the batch. The form of the subquery
	// leaves only the index on lines.
	follows = `$6::bigint > 0 AND ordered AND (SELECT q.n FROM txsvc.published q WHERE q.topic = p.topic AND q.shard_key >= p.shard_key AND q.ordered
			ORDER BY q.shard_key, q.n LIMIT 1) <= $6`

	// firstSmall reads the front, without the bodies that have more than their share of $3 bytes.
	firstSmall = `SELECT ` + frontColumns + `, CASE WHEN octet_length(body) <= $3::bigint / $5::bigint THEN body END FROM ` + front
	// first reads the front until the bodies have $3 bytes together. The running sum doubles the cost of each row.
	first = `SELECT ` + frontColumns + `, body
		FROM (SELECT *, sum(octet_length(body)) OVER (ORDER BY n ROWS UNBOUNDED PRECEDING) - octet_length(body) AS before
			FROM (SELECT * FROM ` + front + `) AS p) AS p
		WHERE before < $3 ORDER BY n`

	// note stores what the process is about to send, and until when the broker may execute it. It does nothing unless
	// the token is still $9.
	note = `UPDATE txsvc.senders SET until = clock_timestamp() + $2::interval, places = $3, routes = $4, brokers = $5, queues = $6, selectors = $7, reasons = $8,
		sender = $10 WHERE topic = $1 AND coalesce(sender, '') = $9`

	// vacuum does not shorten the table's file, because that would lock out publishers.
	vacuum    = `VACUUM (SKIP_LOCKED, TRUNCATE false, INDEX_CLEANUP true, PARALLEL 0) txsvc.published`
	mayVacuum = `SELECT CASE WHEN current_setting('server_version_num')::int >= 170000 THEN has_table_privilege(oid, 'MAINTAIN')
		ELSE pg_has_role(relowner, 'USAGE') END FROM pg_class WHERE oid = 'txsvc.published'::regclass`

	// end stores that nothing of the topic is being sent, if the token is still $2.
	end = `UPDATE txsvc.senders SET sender = gen_random_uuid(), places = NULL, routes = NULL, brokers = NULL, queues = NULL, selectors = NULL, reasons = NULL
		WHERE topic = $1 AND sender = $2`
)

// archive and move turn published messages into rows of txsvc.transactions. Both take the topic, the sorted places, and the
// routes in the form of txsvc.senders. They have no joins, because with wrong statistics a join reads the whole backlog for each
// batch.
const (
	// remove deletes the messages, and removed returns them. width_bucket finds the position of each in the arrays by a binary search.
	remove  = `DELETE FROM txsvc.published WHERE topic = $1 AND n = ANY ($2::bigint[]) AND n BETWEEN $2[1] AND $2[cardinality($2)]`
	removed = ` RETURNING width_bucket(n, $2) AS at, ($3::int[])[width_bucket(n, $2)] AS route,
			n, uniq_key, id, reserved, ordered, parent, tenant, shard_key, tag, keys, properties, traceparent, created_at`

	// columns are the ones that both queries fill, and values the expressions for them from a row g.
	columns = `id, kind, state, shard_key, topic, tag, keys, properties, traceparent, broker, queue_id, selector, reason, uniq_key,
			commit_log_offset, queue_offset, created_at, decided_at, outbox, ordered, line, tenant, parent`
	values = `coalesce(g.id, g.uniq_key), 'txsvc.publish', 'committed', g.shard_key, $1, coalesce(g.tag, ''), g.keys, g.properties, g.traceparent,
			($4::text[])[g.route], ($5::int[])[g.route], ($6::text[])[g.route], ($7::text[])[g.route],
			g.uniq_key, -1, -1, g.created_at, g.created_at, true, g.ordered, CASE WHEN g.ordered THEN g.n END, g.tenant, g.parent`

	// settle fills the columns that were still missing in the row of a chosen id.
	settle = ` WHERE g.reserved ON CONFLICT (id) DO UPDATE SET broker = excluded.broker, queue_id = excluded.queue_id,
			selector = excluded.selector, reason = excluded.reason, ordered = excluded.ordered, line = excluded.line,
			parent = excluded.parent, traceparent = excluded.traceparent`

	// archive keeps a row for each visible message, so that GET and lists can show it.
	archive = `WITH g AS (` + remove + removed + `),
		kept AS (` + insertDelivered + settle + `, delivery = excluded.delivery, delivered_at = excluded.delivered_at)
		` + insertDelivered + ` WHERE NOT g.reserved`
	insertDelivered = `INSERT INTO txsvc.transactions (` + columns + `, delivery, delivered_at)
		SELECT ` + values + `, 'delivered', $8::timestamptz FROM g`

	// move makes messages pending transactions. A message that may have been sent ($8) counts as claimed once, and its lease
	// lasts as long as the broker may still execute the request. $9 says which messages are parked, and $10 why. It does
	// nothing unless the token is still $11, because another process may be sending the messages by then.
	move = `WITH g AS (` + remove + `
			AND EXISTS (SELECT FROM txsvc.senders WHERE topic = $1 AND sender = $11 FOR NO KEY UPDATE)` + removed + `, body, selector_arg),
		kept AS (` + insertPending + settle + `, body = excluded.body, selector_arg = excluded.selector_arg,
			lease_until = excluded.lease_until, attempts = excluded.attempts, last_error = excluded.last_error)
		` + insertPending + ` WHERE NOT g.reserved`
	insertPending = `INSERT INTO txsvc.transactions (` + columns + `, delivery, body, selector_arg, attempts, lease_until, last_error)
		SELECT ` + values + `, 'pending', g.body, g.selector_arg, ($8::bool[])[g.at]::int,
			CASE WHEN ($9::bool[])[g.at] THEN 'infinity' WHEN $8[g.at] THEN (SELECT until FROM txsvc.senders WHERE topic = $1)
				ELSE clock_timestamp() END,
			nullif(($10::text[])[g.at], '') FROM g`

	// rename gives messages another id if a transaction has taken the one that was generated for them. That happens when a consumer
	// posts a message's TX_ID as an id before the message is archived.
	rename = `UPDATE txsvc.published p SET id = coalesce(p.id, p.uniq_key) || '~' || gen_random_uuid()
		WHERE topic = $1 AND n = ANY ((SELECT places FROM txsvc.senders WHERE topic = $1)::bigint[]) AND NOT reserved
			AND (SELECT true FROM txsvc.transactions t WHERE t.id = coalesce(p.id, p.uniq_key))`

	// abandonedTopics finds the topics that dead processes were sending, and abandoned the messages of one.
	abandonedTopics = `SELECT array_agg(topic) FROM txsvc.senders WHERE places IS NOT NULL AND until < clock_timestamp()`
	abandoned       = `SELECT sender, places, routes, brokers, queues, selectors, reasons FROM txsvc.senders
		WHERE topic = $1 AND places IS NOT NULL AND until < clock_timestamp() FOR UPDATE SKIP LOCKED`

	// unlockAfter, appended to settings, ends the transaction of a process that stands still for $1 milliseconds.
	unlockAfter = `, set_config('idle_in_transaction_session_timeout', $1::bigint::text, true)`

	// declare adds the topic, and only updates its row if something differs.
	declare = `WITH sender AS (INSERT INTO txsvc.senders (topic) VALUES ($1) ON CONFLICT DO NOTHING)
		INSERT INTO txsvc.topics AS t (name, ordered, selector, line_seed, proxied) VALUES ($1, $2, $3, $4, $5)
		ON CONFLICT (name) DO UPDATE SET ordered = excluded.ordered, selector = excluded.selector, proxied = excluded.proxied, declared_at = excluded.declared_at
		WHERE (t.ordered, t.selector, t.proxied) <> (excluded.ordered, excluded.selector, excluded.proxied)`

	// notifyOn turns on notifications for topics without recent deliveries. It returns false if PostgreSQL allows prepared
	// transactions, because txsvc.publish sends no notifications then: PREPARE TRANSACTION would fail.
	notifyOn = `WITH switched AS (
			UPDATE txsvc.topics SET asleep = true WHERE name = ANY ($1) AND NOT asleep AND current_setting('max_prepared_transactions') = '0'
				AND EXISTS (SELECT FROM txsvc.senders s WHERE s.topic = name AND coalesce(s.until, '-infinity') < clock_timestamp()) RETURNING name)
		SELECT count(*) = cardinality($1) AND current_setting('max_prepared_transactions') = '0'
		FROM (SELECT name FROM switched UNION SELECT name FROM txsvc.topics WHERE name = ANY ($1) AND asleep) AS t`

	notifyOff = `UPDATE txsvc.topics SET asleep = false WHERE name = ANY ($1) AND asleep`
)
