-- These statements find a row by the latest of its three times. If that time is
-- within ten seconds of created_at, the row is prompt, and the index on created_at
-- finds it. Otherwise the row is late, and the index transactions_late finds it.

-- macro: prompt_span
-- It must equal the span in the index transactions_late.
interval '10 seconds'

-- macro: finished_at
greatest(delivered_at, decided_at)

-- macro: latest_time
greatest(delivered_at, decided_at, created_at)

-- macro: in_span(time)
{time} >= @since AND {time} < @until

-- macro: is_late_in_span
{finished_at} - created_at > {prompt_span} AND {in_span({finished_at})}

-- macro: has_body
-- The row has its body, or its result is the body.
body IS NOT NULL OR drops_body IS NULL
    AND (kind = ANY (@result_kinds) OR kind IN (SELECT unnest(result_kinds) FROM txsvc.topics))

-- macro: sent_columns(at)
-- The columns for scanSent but the last, from the row t.
id, uniq_key, topic, broker, queue_id, lease_epoch, {at},
CASE WHEN attempts > 1 OR delivered_at IS NULL THEN decided_at ELSE {at} END AS earliest,
delivery = 'delivered' OR {watermark_confirms(t)} AS is_confirmed


-- name: pageEnd
-- Returns the time up to which neither index has more than @rows entries. So the
-- cost of a page does not depend on how many rows match its filter.
SELECT greatest(@since::timestamptz + interval '1 microsecond', least(
    @until::timestamptz,
    (SELECT created_at FROM txsvc.transactions WHERE {in_span(created_at)} ORDER BY 1 OFFSET @rows LIMIT 1),
    (SELECT {finished_at} FROM txsvc.transactions WHERE {is_late_in_span} ORDER BY 1 OFFSET @rows LIMIT 1)));


-- name: selectPage
WITH candidates AS (
    SELECT * FROM txsvc.transactions
    WHERE created_at >= @since::timestamptz - {prompt_span} AND created_at < @until
        AND {finished_at} - created_at <= {prompt_span} AND {in_span({latest_time})}
    UNION ALL
    SELECT * FROM txsvc.transactions WHERE {is_late_in_span}),

page AS (
    SELECT id, uniq_key, topic, broker, queue_id, lease_epoch, attempts, delivery, seq,
        created_at, decided_at, delivered_at, {latest_time} AS at, {has_body} AS has_body
    FROM candidates
    WHERE delivery IN ('delivered', 'tracked')
        AND (@broker::text = '' OR broker = @broker) AND (@topic::text = '' OR topic = @topic)
        AND (@kinds::text[] IS NULL OR kind = ANY (@kinds)) AND (@topics::text[] IS NULL OR topic = ANY (@topics))
        AND (@tenant::text IS NULL OR coalesce(tenant, '') = @tenant)
    ORDER BY at FETCH FIRST (@rows::bigint) ROWS WITH TIES)

-- Rows that were delivered together keep the order of their key.
SELECT {sent_columns(at)}, has_body FROM page AS t ORDER BY at, seq, created_at;


-- name: selectSentRow
SELECT {sent_columns({latest_time})}, {has_body}
FROM txsvc.transactions t WHERE id = @id AND delivery IN ('delivered', 'tracked');


-- name: lastSent
-- Reads only the newest entries of each index, because a broker may have no rows.
WITH newest AS (
    (SELECT id, broker, delivery, {latest_time} AS at FROM txsvc.transactions
        WHERE {in_span(created_at)} ORDER BY created_at DESC LIMIT 100000)
    UNION ALL
    (SELECT id, broker, delivery, {finished_at} FROM txsvc.transactions
        WHERE {is_late_in_span} ORDER BY {finished_at} DESC LIMIT 100000))
SELECT coalesce((
    SELECT id FROM newest
    WHERE broker = @broker AND delivery IN ('delivered', 'tracked') AND at < @until
    ORDER BY at DESC LIMIT 1), '');


-- name: busyTopics
-- Returns a topic of each broker that has @rows rows. It reads only a sample of the
-- span, and stops when the brokers have twice that on average.
WITH sample AS (
    (SELECT topic, broker, delivery FROM txsvc.transactions WHERE {in_span(created_at)} LIMIT 10000)
    UNION ALL
    (SELECT topic, broker, delivery FROM txsvc.transactions WHERE {is_late_in_span} LIMIT 10000)),
sent AS (
    SELECT topic, broker FROM sample
    WHERE broker = ANY (@brokers::text[]) AND delivery IN ('delivered', 'tracked')
    LIMIT 2 * @rows::int * cardinality(@brokers))
SELECT broker, min(topic) FROM sent GROUP BY broker HAVING count(*) >= @rows;
