-- The statements that find and read waiting messages. They run with
-- postgres.FixedPlans.


-- name: selectWaiting
-- Returns the topics that have messages: the sequence number of the newest message,
-- whether a process is sending the topic, and that process's token if its lease has
-- at least @fresh left. A topic can appear twice; see postgres.Floors.Lookups.
WITH waiting AS MATERIALIZED (
    SELECT t.name, newest.seq
    FROM unnest(@topics::text[], @floors::bigint[]) AS t (name, floor),
        LATERAL (
            SELECT seq FROM txsvc.published WHERE topic = t.name AND seq > {valid_floor(t.floor)}
            ORDER BY seq DESC LIMIT 1
        ) AS newest
    UNION ALL
    SELECT topic, seq FROM {published_topics({valid_floor(@common::bigint)})} AS t WHERE @scans::boolean
)
SELECT t.name, t.seq, batch_lease.is_sending IS TRUE,
    CASE WHEN batch_lease.is_sending AND batch_lease.until > statement_timestamp() + @fresh::interval THEN batch_lease.sender ELSE '' END
FROM waiting AS t
    LEFT JOIN LATERAL (
        SELECT sender, until, NOT {is_idle} AS is_sending FROM {batch_lease_of(t.name)}
    ) AS batch_lease ON true;


-- name: selectSenders
-- Returns the tokens of the idle topics. A token changes whenever sending
-- begins or ends. The statement takes no lock, because a paused process would
-- keep that lock.
SELECT t.name, coalesce(batch_lease.sender, '')
FROM unnest(@topics::text[]) AS t (name),
    LATERAL (SELECT sender, seqs FROM {batch_lease_of(t.name)}) AS batch_lease
WHERE {is_idle};


-- name: selectFront
-- Reads the first messages of each idle topic, in the order of their sequence numbers.
WITH topics AS (
    -- The messages up to "after" wait for a queue; see unrouted.
    SELECT name, position, after, greatest(after, {valid_floor(floor)}) AS start
    FROM unnest(@topics::text[], @afters::bigint[], @floors::bigint[])
        WITH ORDINALITY AS t (name, after, floor, position)
),
front AS (
    SELECT t.position, t.name AS topic, t.after, p.*
    FROM topics AS t,
        LATERAL (
            SELECT seq, uniq_key, id, reserved, shard_key, created_at, ordered,
                parent, tag, keys, properties, traceparent, selector_arg, body,
                octet_length(body)::bigint
                    + coalesce(octet_length(parent), 0)
                    + coalesce(octet_length(tag), 0)
                    + coalesce(octet_length(keys::text), 0)
                    + coalesce(octet_length(properties::text), 0)
                    + coalesce(octet_length(traceparent), 0)
                    + coalesce(octet_length(selector_arg::text), 0) AS size
            FROM txsvc.published
            WHERE topic = t.name AND seq > t.start
                AND (SELECT {is_idle} FROM {batch_lease_of(t.name)})
            ORDER BY seq LIMIT @limit
        ) AS p
)
SELECT position, seq, uniq_key, coalesce(id, ''), shard_key, created_at, ordered,

    -- The key has an earlier pending row in txsvc.transactions. The search begins
    -- at the key's floor, as in postgres.RowFloors.OfKey, while the floors hold.
    (front.ordered AND front.seq > (
        SELECT head.seq FROM txsvc.transactions AS head
        WHERE head.topic = front.topic AND head.shard_key = front.shard_key
            AND head.ordered AND head.delivery = 'pending'
            AND head.seq > CASE WHEN {row_floors_hold(@revision)}
                THEN least(
                    coalesce((@topic_floors::jsonb -> front.topic)::bigint, 0),
                    (@key_floors::jsonb #> ARRAY[front.topic, front.shard_key])::bigint)
                ELSE 0 END
        ORDER BY head.seq LIMIT 1
    )) IS TRUE AS behind,

    -- The message waits for one of two reasons. First, the head of its key lies
    -- before the batch, and waits for a queue.
    (front.after > 0 AND front.ordered AND front.after >= (
        SELECT head.seq FROM txsvc.published AS head
        WHERE head.topic = front.topic AND head.ordered
            AND {equals_keeping_order(head.shard_key, front.shard_key)}
        ORDER BY head.shard_key, head.seq LIMIT 1
    ))
    -- Second, another transaction has locked the row that reserves the message's id.
    -- That lock would stop the archiving of the whole batch. Only a row with the
    -- xmax of another transaction can be locked, so few locks are tried.
    OR CASE WHEN front.reserved
            AND (SELECT r.xmax <> 0 AND r.xmax <> r.xmin FROM txsvc.transactions AS r WHERE r.id = front.id)
        THEN NOT EXISTS (SELECT FROM txsvc.transactions AS r WHERE r.id = front.id FOR NO KEY UPDATE SKIP LOCKED)
        ELSE false END AS waits,

    size,
    -- The content of other messages is left to selectContent, because only a
    -- part of them may fit into the batch.
    {if_small(parent)}, {if_small(tag)}, {if_small(keys)}, {if_small(properties)},
    {if_small(traceparent)}, {if_small(selector_arg)}, {if_small(body)}
FROM front;

-- macro: if_small(column)
CASE WHEN size <= @small_size THEN {column} END


-- name: selectContent
-- Reads the content of the messages at the sorted @seqs.
SELECT seq, parent, tag, keys, properties, traceparent, selector_arg, body
FROM txsvc.published
WHERE topic = @topic AND {is_in_range(seq, @seqs)} AND {is_among(seq, @seqs)};
