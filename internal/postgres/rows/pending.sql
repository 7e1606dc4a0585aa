-- macro: unconfirmed_rows(columns)
-- The tracked rows t whose messages are not known to be visible. They lie between the
-- watermark and the ceiling of their process. These spans are merged, because those of
-- all running replicas have the same rows.
(WITH unfinished AS MATERIALIZED (
    SELECT * FROM txsvc.producers WHERE visible_before < ceiling)
SELECT {columns}
FROM unnest((SELECT range_agg(tstzrange(visible_before, ceiling)) FROM unfinished)) AS span, LATERAL (
    SELECT * FROM txsvc.transactions
    WHERE created_at >= lower(span) AND created_at < upper(span) AND delivery = 'tracked' {planned_alone}) AS t
WHERE EXISTS (SELECT FROM unfinished AS p WHERE {awaits_watermark(t, p)}))

-- macro: all_topics_or(found)
-- All topics, or with @scans only the found ones; see postgres.Floors.ScansFromFront.
(SELECT name FROM (SELECT name FROM txsvc.topics UNION SELECT topic FROM txsvc.sending_topics()) AS t
    WHERE NOT @scans::boolean
UNION ALL
SELECT topic FROM {found} AS t WHERE @scans)


-- name: countPending
-- Returns the number of committed messages that are not known to be visible, the
-- number of parked messages, and the age of the oldest message in seconds. It
-- counts the first 10,000 published messages of each topic, and estimates a larger
-- backlog from 400 pages, because reading all of it would slow requests down.
WITH fronts AS (
    SELECT sum(seen) AS counted, max(seen) = 10000 AS has_more, min(oldest) AS oldest
    FROM {all_topics_or({published_topics(0)})} AS t, LATERAL (
        SELECT count(*) AS seen, min(created_at) AS oldest
        FROM (SELECT created_at FROM txsvc.published
            WHERE topic = t.name AND seq > coalesce((@topic_floors::jsonb -> t.name)::bigint, 0)
            ORDER BY seq LIMIT 10000) AS p) AS p),

sample AS (
    SELECT 400.0 / greatest(400, pg_relation_size('txsvc.published') / current_setting('block_size')::int) AS share),

published AS (
    SELECT greatest(0, counted, CASE WHEN has_more
        THEN (SELECT count(*) FROM txsvc.published TABLESAMPLE SYSTEM (100 * share)) / share END)::bigint AS messages
    FROM fronts, sample),

-- txsvc.pending_since leaves out reservations, whose messages are counted above.
waiting_rows AS (
    SELECT lease_until, decided_at FROM txsvc.pending_since(@lease_floor)
    UNION ALL
    SELECT NULL, decided_at FROM {unconfirmed_rows(t.decided_at)} AS tracked)

SELECT count(*) + (SELECT messages FROM published),
    count(*) FILTER (WHERE lease_until = {parked_lease}),
    greatest(extract(epoch FROM clock_timestamp() - least(min(decided_at), (SELECT oldest FROM fronts))), 0)::float8
FROM waiting_rows;


-- name: selectOverdue
-- Returns for how many seconds the first scheduled message has been due.
SELECT greatest(extract(epoch FROM clock_timestamp() - min(first.deliver_at)), 0)::float8
FROM {all_topics_or({scheduled_topics})} AS t, LATERAL (
    SELECT deliver_at FROM txsvc.transactions
    WHERE delivery = 'scheduled' AND topic = t.name
        AND deliver_at BETWEEN coalesce((@floors::jsonb ->> t.name)::timestamptz, '-infinity') AND now()
    ORDER BY deliver_at LIMIT 1) AS first;
