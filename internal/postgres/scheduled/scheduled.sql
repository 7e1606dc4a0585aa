-- The statements that find and release due messages. They run with
-- postgres.FixedPlans. A position is a pair (deliver_at, seq) in the index
-- transactions_scheduled.


-- name: selectTopics
SELECT topic FROM {scheduled_topics} AS t;


-- name: selectNext
-- Returns the database's time, and for each topic the time of the first message
-- behind its position. A NULL @look_ahead sets no limit.
SELECT t.name, statement_timestamp(), (
    SELECT deliver_at FROM txsvc.transactions
    WHERE delivery = 'scheduled' AND topic = t.name
        AND (deliver_at, seq) > (t.deliver_at, t.seq)
        AND deliver_at < coalesce(statement_timestamp() + @look_ahead::interval, 'infinity')
    ORDER BY deliver_at, seq LIMIT 1
)
FROM unnest(@topics::text[], @times::timestamptz[], @seqs::bigint[]) AS t (name, deliver_at, seq);


-- name: selectDue
-- Returns up to @limit due messages behind the position of each topic. octet_length
-- does not read the bodies.
SELECT t.name, due.*
FROM unnest(@topics::text[], @times::timestamptz[], @seqs::bigint[]) AS t (name, deliver_at, seq),
    LATERAL (
        SELECT id, deliver_at, seq, coalesce(octet_length(body), 0),
            (SELECT ordered FROM txsvc.topics WHERE name = t.name) IS TRUE, txsvc.key_lock(topic, shard_key)
        FROM txsvc.transactions
        WHERE delivery = 'scheduled' AND topic = t.name
            AND (deliver_at, seq) > (t.deliver_at, t.seq)
            AND deliver_at <= statement_timestamp()
        ORDER BY deliver_at, seq LIMIT @limit
    ) AS due;


-- name: releaseFreeKeys
-- Tries to lock the @key_locks, and releases the messages of those that were free.
-- The busy keys are NULL if another replica works on the topic, because two
-- replicas would keep finding each other's locks. 7819003 is the class of the
-- topics' advisory locks.
{release(CASE WHEN pg_try_advisory_xact_lock(7819003, hashtext(@topic)) THEN txsvc.try_lock_keys(@key_locks) END)};

-- name: releaseLockedKey
-- Releases messages of a key whose lock the transaction has already.
{release('{}'::bigint[])};

-- macro: release(busy_keys)
-- Turns scheduled messages into published ones, in the order of @ids. @locks has
-- the lock of each message's key, and @numbers its column seq, which changes
-- when the message is replaced.
--
-- It returns the busy keys, and the number of released messages. If the busy
-- keys are NULL, it has released nothing.
WITH topic AS MATERIALIZED (
    -- This step has no row if the topic's order has changed since selectDue.
    SELECT origin, {busy_keys} AS busy_keys
    FROM txsvc.topics WHERE name = @topic AND ordered = @ordered
),
locked AS MATERIALIZED (
    -- A locked row is being cancelled or replaced.
    SELECT t.*
    FROM unnest(@ids::text[], @locks::bigint[], @numbers::bigint[]) AS m (id, lock, number),
        LATERAL (
            SELECT ctid AS address, selector_arg, body FROM txsvc.transactions
            WHERE id = m.id AND m.lock <> ALL ((SELECT busy_keys FROM topic)::bigint[])
                AND {unindexed(delivery)} = 'scheduled' AND seq = m.number AND deliver_at <= clock_timestamp()
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS t
),
placed AS MATERIALIZED (
    SELECT *, nextval('txsvc.seq') AS seq, clock_timestamp() AS at FROM locked
),
reserved AS (
    -- From now on, the row only reserves the message's id.
    UPDATE txsvc.transactions AS t
    SET delivery = 'pending', decided_at = p.at, seq = NULL, selector_arg = NULL, body = NULL,
        uniq_key = txsvc.message_id((SELECT origin FROM topic), p.seq, p.at AT TIME ZONE 'UTC')
    FROM placed AS p
    WHERE t.ctid = p.address
    RETURNING t.topic, t.uniq_key, t.id, t.parent, t.tenant, t.shard_key, t.tag, t.keys, t.properties, t.traceparent,
        p.seq, p.at, p.selector_arg, p.body
),
published AS (
    INSERT INTO txsvc.published (
        topic, seq, uniq_key, id, reserved, ordered, parent, tenant, shard_key,
        tag, keys, properties, traceparent, selector_arg, body, created_at)
    SELECT
        topic, seq, uniq_key, id, true, @ordered, parent, tenant, shard_key,
        nullif(tag, ''), keys, properties, traceparent, selector_arg, body, at
    FROM reserved
)
SELECT (SELECT busy_keys FROM topic), (SELECT count(*) FROM reserved)
