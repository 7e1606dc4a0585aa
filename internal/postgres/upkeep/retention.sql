-- macro: in_blocks
ctid >= @first::tid AND ctid < @end::tid

-- macro: is_finished
-- A scheduled row passes too, but it has no decided_at, and so never gets old.
delivery <> 'pending' AND state <> 'prepared'


-- name: deleteExpired
-- Deletes the old rows of some blocks, with their history. It skips locked rows;
-- the next sweep takes them.
WITH removed AS (
    DELETE FROM txsvc.transactions WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM txsvc.transactions t
        WHERE {in_blocks} AND {is_finished}
            AND (delivery <> 'tracked' OR {watermark_confirms(t)})
            AND decided_at < clock_timestamp()
                - CASE WHEN abandoned THEN @fence_retention::interval ELSE @retention::interval END
        FOR UPDATE SKIP LOCKED))
    RETURNING id, greatest(delivered_at, decided_at) AS at),

-- A reconciliation then knows that these messages may lack their rows.
recorded AS (
    UPDATE txsvc.retention SET deleted_until = greatest(deleted_until, (SELECT max(at) FROM removed))
    WHERE EXISTS (SELECT FROM removed)),

forgotten AS (
    DELETE FROM txsvc.history h USING removed WHERE h.transaction_id = removed.id)

SELECT FROM removed;


-- name: dropBodies
-- Removes the bodies in some blocks that were kept only for a repair.
UPDATE txsvc.transactions SET body = NULL WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM txsvc.transactions t
    WHERE {in_blocks} AND drops_body AND body IS NOT NULL AND delivery = 'delivered'
        AND delivered_at < now() - @age::interval
        -- The age counts only up to the broker's last answer, because a broker that
        -- is away may come back without the messages.
        AND delivered_at <
            coalesce((SELECT seen_at FROM txsvc.brokers b WHERE b.broker = t.broker), now()) - @age::interval
        -- Behind a proxy, only the next receipt shows a loss, however late it comes.
        AND (delivered_at >= ((SELECT jsonb_object_agg(b.broker, (
                SELECT max(period) FROM txsvc.receipts r WHERE r.broker = b.broker COLLATE "C" AND r.run = b.run COLLATE "C"))
            FROM txsvc.brokers b) ->> t.broker)::timestamptz - @age::interval) IS NOT TRUE
        -- No open loss may still need the body.
        AND NOT EXISTS (SELECT FROM txsvc.losses l WHERE l.broker = t.broker
            AND (l.state = 'waiting'
                OR l.unreadable <> '[]' AND t.delivered_at BETWEEN l.seen_at - @age::interval AND l.noticed_at))
    FOR UPDATE SKIP LOCKED));


-- name: deleteVisibleTimes
-- Deletes up to 5,000 entries of txsvc.visible whose rows a sweep has deleted. It
-- waits one more day, because an entry's time bounds when its rows began, and they
-- may have been decided up to a day later.
WITH RECURSIVE processes AS (
    -- Jumps from one process to the next in the index.
    (SELECT producer FROM txsvc.visible ORDER BY producer LIMIT 1)
    UNION ALL
    SELECT (SELECT producer FROM txsvc.visible v WHERE v.producer > p.producer ORDER BY producer LIMIT 1)
    FROM processes p WHERE producer IS NOT NULL)
DELETE FROM txsvc.visible WHERE ctid = ANY (ARRAY(
    SELECT v.ctid FROM processes p, LATERAL (
        SELECT ctid FROM txsvc.visible v
        WHERE v.producer = p.producer AND v.before < clock_timestamp() - @age::interval - interval '1 day'
        ORDER BY v.before LIMIT 5000) AS v
    LIMIT 5000));


-- name: selectOldestAge
-- Returns the age in seconds of the oldest decision among the 1,000 oldest rows that
-- were created before the retention. It skips pending rows, prepared rows and fences,
-- because they may outlast the retention; other alerts cover rows that wait.
WITH sample AS (
    (SELECT decided_at, delivery, state, abandoned FROM txsvc.transactions
        WHERE created_at < now() - @retention::interval ORDER BY created_at LIMIT 1000)
    UNION ALL
    -- The oldest rows may all be scheduled, so it also reads rows that have been
    -- overdue for half a day.
    (SELECT decided_at, delivery, state, abandoned FROM txsvc.transactions
        WHERE created_at < now() - @retention::interval - interval '12 hours' ORDER BY created_at DESC LIMIT 1000))
SELECT coalesce(extract(epoch FROM clock_timestamp() - min(decided_at)), 0)::float8
FROM sample WHERE {is_finished} AND NOT abandoned;
