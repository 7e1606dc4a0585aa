-- The searches for work. The recursive ones jump from one value of an index to
-- the next, so the length of a backlog does not matter. Among dead rows, whose
-- values are all over the index, the "Few" statements replace them: these take
-- the values from postgres.RowFloors and from the recent rows.

-- macro: head_facts
-- The fields of txn.KeyHead after the shard key.
(lease_until <= now() AND broker = ANY (@brokers)) IS TRUE AS is_due,
(decided_at < now() - @age::interval) IS TRUE AS is_late

-- macro: next_head(after)
SELECT shard_key, lease_until, broker, decided_at FROM txsvc.transactions
WHERE delivery = 'pending' AND ordered AND topic = @topic AND shard_key > {after} AND seq > @floor
ORDER BY shard_key, seq LIMIT 1

-- macro: first_outbox_group(condition)
SELECT broker, topic FROM txsvc.transactions
WHERE delivery = 'pending' AND outbox AND NOT ordered AND {condition} AND lease_until >= @outbox_floor
ORDER BY broker, topic LIMIT 1

-- macro: has_head_start
-- A new row of the ordered outbox is due at once, but its writer usually claims it.
(ordered AND outbox AND attempts = 0 AND lease_until > now() - @head_start::interval)

-- macro: is_left_to_writer
-- The ordered row is new, and a process works on it.
(ordered AND decided_at > now() - @head_start::interval AND (lease_until > now() OR {has_head_start})) IS TRUE

-- macro: first_ordered_topic(condition)
SELECT topic FROM txsvc.transactions
WHERE delivery = 'pending' AND ordered AND {condition} AND NOT {is_left_to_writer}
ORDER BY topic LIMIT 1

-- macro: half_group
-- The zero txn.Group, if claimDue could take a row.
(SELECT '', '' FROM txsvc.transactions WHERE {is_due_half} ORDER BY lease_until LIMIT 1)


-- name: selectHeads
WITH RECURSIVE heads AS (
    ({next_head(@after)})
    UNION ALL
    SELECT next.* FROM heads AS h, LATERAL ({next_head(h.shard_key)}) AS next)
SELECT shard_key, {head_facts} FROM heads LIMIT @limit;


-- name: selectFewHeads
WITH keys AS MATERIALIZED (
    SELECT shard_key, min(floor) AS floor
    FROM (
        SELECT shard_key, seq - 1 AS floor FROM txsvc.pending_since(@since, in_order => '{t}') WHERE topic = @topic
        UNION ALL
        SELECT key, value::bigint FROM jsonb_each(nullif(@key_floors::jsonb, 'null'))) AS k
    WHERE shard_key > @after
    GROUP BY shard_key)
SELECT k.shard_key, {head_facts}
FROM keys AS k, LATERAL (
    SELECT lease_until, broker, decided_at FROM txsvc.transactions t
    WHERE {is_pending_in_key(t, @topic, k.shard_key)} AND seq > k.floor
    ORDER BY seq LIMIT 1) AS head
ORDER BY k.shard_key LIMIT @limit;


-- name: selectFirstDue
-- Returns whether a row is due, and the time from which the next call has to search.
SELECT count(first.lease_until) > 0, least(min(first.lease_until), now() - @slack::interval)
FROM (VALUES (false, false), (false, true), (true, false), (true, true)) AS part (ordered, outbox),
    LATERAL (
        SELECT lease_until FROM txsvc.transactions
        WHERE delivery = 'pending' AND ordered = part.ordered AND outbox = part.outbox
            AND lease_until BETWEEN @since AND now()
            AND NOT {has_head_start}
        ORDER BY lease_until LIMIT 1) AS first;


-- name: selectGroups
WITH RECURSIVE outbox_groups AS (
    ({first_outbox_group(broker > {no_broker})})
    UNION ALL
    SELECT next.* FROM outbox_groups AS g,
        LATERAL ({first_outbox_group((broker, topic) > (g.broker, g.topic))}) AS next),
ordered_topics AS (
    ({first_ordered_topic(true)})
    UNION ALL
    SELECT next.* FROM ordered_topics AS g, LATERAL ({first_ordered_topic(topic > g.topic)}) AS next)
SELECT broker, topic FROM outbox_groups
UNION ALL SELECT '', topic FROM ordered_topics
UNION ALL {half_group};


-- name: selectFewGroups
-- The groups of the recent rows, and of the older rows that the floors know.
SELECT CASE WHEN ordered THEN '' ELSE broker END, topic
FROM txsvc.pending_since(@since, parked => false) WHERE (ordered OR outbox) AND NOT {is_left_to_writer}
UNION SELECT '', unnest(@topics::text[])
UNION SELECT key, jsonb_object_keys(value) FROM jsonb_each(nullif(@outbox::jsonb, 'null'))
UNION ALL {half_group};


-- name: selectIdle
SELECT NOT EXISTS (SELECT FROM txsvc.pending_since(@floor))
    -- No sender of published messages has used up half of its lease.
    AND NOT EXISTS (SELECT FROM {batches(@scans)} AS b WHERE until < now() + @lease::interval / 2)
    -- No process has lately fallen silent. A process that has stopped in order has
    -- no rows below its ceiling.
    AND NOT EXISTS (SELECT FROM txsvc.producers
        WHERE visible_before < ceiling
            AND seen_at < now() - @lease::interval / 2 AND seen_at > now() - @lease::interval * 10);
