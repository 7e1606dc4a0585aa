-- macro: columns
l.consumer_group, l.broker, l.queue_offset, l.dead_at, l.topic, l.message_id, l.transaction_id, l.kind, l.tag, l.keys,
l.tries, l.replayed_at


-- macro: selected
-- The letters that a deadletters.Filter selects. After a broker's loss, rows beyond the
-- queue's end remain until new letters replace them.
txsvc.dead_letters l JOIN txsvc.dead_letter_queues q USING (consumer_group, broker)
WHERE l.queue_offset >= q.first_offset AND l.queue_offset < q.end_offset
    AND l.topic = ANY (@topics::text[]) AND @topic::text IN ('', l.topic) AND @group::text IN ('', l.consumer_group)
    AND @transaction::text IN ('', l.transaction_id) AND @message_id::text IN ('', l.message_id)
    AND l.dead_at BETWEEN coalesce(@since::timestamptz, '-infinity') AND coalesce(@until::timestamptz, 'infinity')
    AND @state::text IN ('', CASE WHEN l.replayed_at IS NULL THEN 'open' ELSE 'replayed' END)
    AND l.tenant = coalesce(@tenant::text, l.tenant)
    AND (coalesce(cardinality(@kinds::text[]), 0) = 0 OR l.kind = ANY (@kinds))


-- name: selectCursors
SELECT consumer_group, broker, first_offset, end_offset, last_at, missing_since FROM txsvc.dead_letter_queues
WHERE @group::text IN ('', consumer_group) ORDER BY consumer_group, broker


-- name: addLetters
-- Stores letters together with their queue's cursor. A row is replaced only by another
-- letter that has got its offset after a loss.
WITH news AS (
    SELECT * FROM unnest(@offsets::bigint[], @dead_ats::timestamptz[], @topics::text[], @message_ids::text[],
        @transactions::text[], @kinds::text[], @tags::text[], @keys::text[], @tries::int[])
        AS n (queue_offset, dead_at, topic, message_id, transaction_id, kind, tag, keys, tries)),

stored AS (
    INSERT INTO txsvc.dead_letters AS l (consumer_group, broker, queue_offset, dead_at, topic, message_id,
        transaction_id, tenant, kind, tag, keys, tries)
    SELECT @group::text, @broker::text, n.queue_offset, n.dead_at, n.topic, n.message_id, n.transaction_id,
        -- An id from before there were tenants can have a slash, so its row decides.
        CASE WHEN strpos(n.transaction_id, '/') = 0 THEN '' ELSE coalesce(
            (SELECT coalesce(t.tenant, '') FROM txsvc.transactions t WHERE t.id = n.transaction_id),
            (SELECT split_part(n.transaction_id, '/', 1) FROM txsvc.tenants LIMIT 1), '') END,
        n.kind, n.tag, string_to_array(n.keys, ' '), n.tries
    FROM news n ORDER BY n.queue_offset -- all replicas lock rows in the same order
    ON CONFLICT (consumer_group, broker, queue_offset) DO UPDATE
    SET (dead_at, topic, message_id, transaction_id, tenant, kind, tag, keys, tries, replayed_at) = (
        excluded.dead_at, excluded.topic, excluded.message_id, excluded.transaction_id, excluded.tenant,
        excluded.kind, excluded.tag, excluded.keys, excluded.tries, NULL)
    WHERE (l.dead_at, l.message_id) <> (excluded.dead_at, excluded.message_id))

INSERT INTO txsvc.dead_letter_queues AS q (consumer_group, broker, first_offset, end_offset, last_at, missing_since)
VALUES (@group, @broker, @first, @end, @last_at, @missing_since)
ON CONFLICT (consumer_group, broker) DO UPDATE
SET (first_offset, end_offset, last_at, missing_since) = (
    excluded.first_offset, excluded.end_offset, excluded.last_at, excluded.missing_since)
WHERE @restarts OR excluded.end_offset >= q.end_offset


-- name: trimLetters
DELETE FROM txsvc.dead_letters WHERE consumer_group = @group AND broker = @broker AND queue_offset = ANY (ARRAY(
    SELECT queue_offset FROM txsvc.dead_letters
    WHERE consumer_group = @group AND broker = @broker AND queue_offset < @offset ORDER BY queue_offset LIMIT @limit))


-- name: dropQueue
WITH letters AS (DELETE FROM txsvc.dead_letters WHERE consumer_group = @group AND broker = @broker)
DELETE FROM txsvc.dead_letter_queues WHERE consumer_group = @group AND broker = @broker


-- name: countLetters
WITH by_topic AS (
    SELECT l.consumer_group, l.topic, count(*) AS letters, count(*) FILTER (WHERE l.replayed_at IS NULL) AS open,
        max(l.dead_at) AS newest, max(l.dead_at) FILTER (WHERE l.replayed_at IS NULL) AS newest_open
    FROM {selected} GROUP BY l.consumer_group, l.topic)

SELECT consumer_group, array_agg(topic ORDER BY topic), sum(letters)::bigint, sum(open)::bigint,
    max(newest), max(newest_open)
FROM by_topic GROUP BY consumer_group ORDER BY consumer_group


-- name: listLetters
SELECT {columns} FROM {selected}
    AND (l.dead_at, l.consumer_group, l.broker, l.queue_offset) >
        (coalesce(@after_at::timestamptz, '-infinity'), @after_group::text, @after_broker::text, @after_offset::bigint)
ORDER BY l.dead_at, l.consumer_group, l.broker, l.queue_offset LIMIT @limit


-- name: lockQueue
-- The lock ends with its transaction, so a crash leaves none behind.
SELECT pg_try_advisory_xact_lock(hashtextextended('txsvc.dead_letters ' || @group::text || ' ' || @broker::text, 0))


-- name: takeLetters
SELECT {columns} FROM {selected}
    AND l.consumer_group = @group AND l.broker = @broker AND l.queue_offset >= @from AND l.queue_offset < @end
ORDER BY l.queue_offset LIMIT @limit


-- name: markReplayed
-- The time leaves out a letter that has got the offset in the meantime.
UPDATE txsvc.dead_letters l SET replayed_at = clock_timestamp()
FROM unnest(@offsets::bigint[], @dead_ats::timestamptz[]) AS sent (queue_offset, dead_at)
WHERE l.consumer_group = @group AND l.broker = @broker AND l.queue_offset = ANY (@offsets)
    AND l.queue_offset = sent.queue_offset AND l.dead_at = sent.dead_at
