-- The statements that raise the floors. They run with postgres.FixedPlans. Each
-- search begins at the known floor, and stops at the first waiting message.
--
-- No running transaction gives a row a time before @safe_time; see writerWatch.


-- name: selectPublished
-- Returns sequence numbers that the floors of their topics have to stay below. It
-- reads both tables in one statement, because a message may move between them.
WITH parked AS MATERIALIZED (
    -- A redelivery puts these messages back with their old sequence numbers.
    SELECT topic, seq FROM txsvc.transactions AS t
    WHERE delivery = 'pending' AND ordered AND outbox
        AND {equals_keeping_order(lease_until, {parked_lease})} AND {has_no_queue(t)}
    ORDER BY lease_until
),
topics AS (
    SELECT name, floor FROM unnest(@topics::text[], @floors::bigint[]) AS t (name, floor)
    UNION ALL
    SELECT topic, @common::bigint FROM {published_topics(@common)} AS t WHERE @scans::boolean
)
SELECT topic, seq FROM parked WHERE seq IS NOT NULL
UNION ALL
SELECT t.name, first.seq
FROM topics AS t,
    LATERAL (SELECT seq FROM txsvc.published WHERE topic = t.name AND seq > t.floor ORDER BY seq LIMIT 1) AS first;


-- name: selectLeases
-- Returns the time from which rows may still come, and the fields of
-- postgres.LeaseFloors.
WITH coming AS MATERIALIZED (
    -- A batch of published messages can become pending rows with any time of its lease.
    SELECT least(@safe_time::timestamptz, min(until) - @lease::interval) AS since
    FROM txsvc.sending_topics()
),
parts (ordered, outbox, floor) AS (
    -- The four parts of the index transactions_due.
    VALUES (false, false, @half::timestamptz), (false, true, @outbox::timestamptz),
        (true, false, @ordered_half::timestamptz), (true, true, @ordered_outbox::timestamptz)
)
SELECT min(since),
    min(least(since, first.lease_until)) FILTER (WHERE NOT parts.ordered AND NOT parts.outbox),
    min(least(since, first.lease_until)) FILTER (WHERE NOT parts.ordered AND parts.outbox),
    min(least(since, first.lease_until)) FILTER (WHERE parts.ordered AND NOT parts.outbox),
    min(least(since, first.lease_until)) FILTER (WHERE parts.ordered AND parts.outbox)
FROM coming, parts
    LEFT JOIN LATERAL (
        SELECT lease_until FROM txsvc.transactions
        WHERE delivery = 'pending' AND ordered = parts.ordered AND outbox = parts.outbox
            AND lease_until BETWEEN parts.floor AND since
        ORDER BY lease_until LIMIT 1
    ) AS first ON true;


-- name: selectScheduled
-- Returns the new floor of each topic's scheduled messages.
SELECT t.name, least(@safe_time::timestamptz, (
    SELECT deliver_at FROM txsvc.transactions
    WHERE delivery = 'scheduled' AND topic = t.name
        AND deliver_at BETWEEN coalesce((@floors::jsonb ->> t.name)::timestamptz, '-infinity') AND @safe_time
    ORDER BY deliver_at LIMIT 1
))
FROM unnest(@topics::text[]) AS t (name);


-- name: selectPrepared
-- Returns the new floor of each kind's prepared transactions.
SELECT k.name, least(@safe_time::timestamptz, (
    SELECT due_at FROM txsvc.prepared
    WHERE kind = k.name AND due_at BETWEEN k.floor AND @safe_time
    ORDER BY due_at LIMIT 1
))
FROM unnest(@kinds::text[], @floors::timestamptz[]) AS k (name, floor);


-- name: selectKeys
-- Returns the floors of up to @limit keys. Each pending row has a lease_until
-- from @since on, or was pending when the known @key_floors were read.
WITH recent AS (
    SELECT topic, shard_key, seq FROM txsvc.pending_since(@since, in_order => '{t}')
    WHERE seq IS NOT NULL
),
known AS (
    SELECT head.*
    FROM jsonb_each(nullif(@key_floors::jsonb, 'null')) AS t (name, keys),
        jsonb_each(t.keys) AS k (name, floor),
        LATERAL (
            SELECT topic, shard_key, seq FROM txsvc.transactions
            WHERE topic = t.name AND shard_key = k.name AND ordered AND delivery = 'pending'
                AND seq > k.floor::bigint
            ORDER BY seq LIMIT 1
        ) AS head
)
SELECT topic, shard_key, min(seq) - 1
FROM (TABLE recent UNION ALL TABLE known) AS pending
GROUP BY topic, shard_key
LIMIT @limit;


-- name: selectOutbox
-- Like selectKeys, for the brokers and topics of unordered outbox rows.
WITH recent AS (
    SELECT broker, topic, lease_until FROM txsvc.transactions
    WHERE delivery = 'pending' AND ordered = {unknown_to_planner(false)} AND outbox
        AND lease_until >= @since AND lease_until < {parked_lease}
),
known AS (
    SELECT first.*
    FROM jsonb_each(nullif(@outbox::jsonb, 'null')) AS b (name, topics),
        jsonb_each_text(b.topics) AS t (name, floor),
        LATERAL (
            SELECT broker, topic, lease_until FROM txsvc.transactions
            WHERE delivery = 'pending' AND outbox AND NOT ordered
                AND {equals_by_index(broker, b.name)} AND topic = t.name
                AND lease_until BETWEEN t.floor::timestamptz AND @since
            ORDER BY broker, lease_until LIMIT 1
        ) AS first
)
SELECT broker, topic, min(lease_until)
FROM (TABLE recent UNION ALL TABLE known) AS pending
GROUP BY broker, topic;
