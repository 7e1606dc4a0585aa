-- Behind a proxy, a row of txsvc.brokers has these meanings:
--
--   run          changes with each proven loss, and so makes all earlier offsets void
--   seen_at      when a replica last listened for check-backs
--   comparing    the deliveries from known_since on are resent; the loss was about then, or about seen_at
--   run_changed  that resend is for a proven loss, and not for an absence

-- macro: period_length
interval '10 seconds'


-- name: exchangeReceipts
-- Stores a replica's highest offsets, and returns the broker with the offsets that were
-- stored within @unread. If the run is new to the replica, it returns all. A crash may
-- undo the writes, which can only hide a loss of that moment.
WITH news AS MATERIALIZED (
    SELECT * FROM unnest(@logs::text[], @ranks::int[], @offsets::bigint[], @ages::interval[]) AS n (log, rank, high, age)),

stored AS (
    INSERT INTO txsvc.receipts AS r (broker, run, period, log, rank, high, since)
    SELECT @broker::text, @incarnation::text, date_bin({period_length}, now(), 'epoch'), log, rank, high, now() - age
    FROM news ORDER BY log, rank -- all replicas lock rows in the same order
    ON CONFLICT (broker, run, period, log, rank) DO UPDATE
    SET high = greatest(r.high, excluded.high), since = least(r.since, excluded.since)
    RETURNING set_config('synchronous_commit', 'off', true)),

-- A quiet log keeps its last rows, because its next receipt may come at any time. A log
-- that grows keeps the newest of its old rows, which dates a loss before a long pause.
outdated AS MATERIALIZED (
    SELECT aged.ctid AS place FROM news n, LATERAL (
        SELECT r.ctid FROM txsvc.receipts r
        WHERE r.broker = @broker AND r.run = @incarnation AND r.log = n.log AND r.rank = n.rank
            AND r.period < now() - @kept::interval
        ORDER BY r.period DESC OFFSET 1) AS aged
    WHERE @forgets::boolean),

forgotten AS (
    DELETE FROM txsvc.receipts WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM txsvc.receipts WHERE ctid = ANY (ARRAY(SELECT place FROM outdated))
        FOR UPDATE SKIP LOCKED)))

SELECT broker, run, comparing, greatest(noticed_at, known_since), seen_at, known_since, run_changed,
    (SELECT jsonb_agg(highs) FROM (
        SELECT log, rank, max(high) AS "offset" FROM txsvc.receipts r
        WHERE r.broker = @broker AND r.run = b.run COLLATE "C" AND r.period >= coalesce(
            CASE WHEN b.run = @incarnation THEN now() - @unread::interval - 2 * {period_length} END, '-infinity')
            -- With only one bound, the planner expects a third of the table, and scans it all.
            AND r.period < 'infinity'
        GROUP BY log, rank) AS highs)
FROM txsvc.brokers b WHERE broker = @broker;


-- name: recordSetback
-- Asks for a resend to the suspects, unless another replica has already done that.
WITH suspects AS MATERIALIZED (
    SELECT broker, run FROM txsvc.brokers WHERE broker = ANY (@suspects::text[]) ORDER BY broker FOR UPDATE),

history AS MATERIALIZED (
    SELECT min(since) FILTER (WHERE high >= @offset) AS first_lost,
        max(period) FILTER (WHERE high >= @offset) AS last_lost,
        -- In a NORMAL topic, only a later receipt may reveal the loss. The last rank
        -- then has offsets from after the loss, which say nothing about its time.
        max(period) FILTER (WHERE high < @offset AND rank > 0) AS last_intact
    FROM txsvc.receipts WHERE broker = @broker AND run = @incarnation AND log = @log AND rank = @rank),

asked AS (
    UPDATE txsvc.brokers b
    SET run = gen_random_uuid(), run_changed = true, comparing = true, noticed_at = clock_timestamp(),
        known_since = least(least(h.first_lost, h.last_intact, now()) - @margin::interval,
            CASE WHEN b.comparing THEN b.known_since END),
        seen_at = coalesce(h.last_lost, now())
    FROM history h
    WHERE b.broker = ANY (@suspects) AND EXISTS (SELECT FROM suspects WHERE broker = @broker AND run = @incarnation)
    RETURNING b.broker),

forgotten AS (
    DELETE FROM txsvc.receipts WHERE broker = ANY (ARRAY(SELECT broker FROM asked)))

SELECT FROM asked;


-- name: recordAbsence
-- Asks for a resend if no replica was seen for @unseen before the caller began to
-- listen, which was @listened ago.
UPDATE txsvc.brokers
SET run_changed = false, comparing = true, noticed_at = clock_timestamp(), known_since = seen_at - @margin::interval
WHERE broker = @broker AND NOT comparing AND seen_at < now() - @listened::interval - @unseen::interval;


-- name: recordPresence
INSERT INTO txsvc.brokers AS b (broker, run, seen_at, known_since) VALUES (@broker, gen_random_uuid(), now(), now())
ON CONFLICT (broker) DO UPDATE SET seen_at = now() WHERE @is_listening::boolean AND NOT b.comparing;
