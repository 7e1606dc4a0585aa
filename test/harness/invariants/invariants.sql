-- The invariants of the states that docs/internals/storage.md describes. They
-- hold after each commit. The result has a line for each broken rule: its name, the
-- number of rows, and one of the rows.
--
-- This text shares nothing with the service's statements, so that it repeats
-- none of their mistakes.
WITH staged AS NOT MATERIALIZED (
    SELECT t.*, CASE
        WHEN state = 'rolled_back' AND delivery = 'none' THEN CASE WHEN abandoned THEN 'fence' ELSE 'rolled back' END
        WHEN abandoned THEN NULL
        WHEN state = 'prepared' AND delivery = 'none' THEN 'prepared'
        WHEN state <> 'committed' THEN NULL
        WHEN delivery IN ('scheduled', 'tracked', 'delivered') THEN delivery
        WHEN delivery = 'none' THEN 'cancelled'
        WHEN delivery <> 'pending' THEN NULL
        WHEN lease_until IS NULL THEN 'reservation'
        WHEN lease_until = 'infinity' THEN 'parked'
        ELSE 'pending' END AS stage
    FROM txsvc.transactions t),

-- Each CASE names a rule, and says when a row breaks it.
checked AS (
    SELECT id, stage, array_remove(ARRAY[
        CASE WHEN stage IS NULL THEN 'state' END,

        -- Retention goes by decided_at, and must keep the rows that still wait.
        CASE WHEN (decided_at IS NULL) <> (stage IN ('prepared', 'scheduled')) THEN 'decided_at' END,
        CASE WHEN (delivered_at IS NOT NULL) <> (stage = 'delivered') THEN 'delivered_at' END,
        CASE WHEN expires_at IS NOT NULL AND stage <> 'prepared' THEN 'expires_at' END,
        CASE WHEN lease_until IS NOT NULL AND stage NOT IN ('pending', 'parked') THEN 'lease' END,
        CASE WHEN rejection IS NOT NULL AND stage <> 'rolled back' THEN 'rejection' END,

        -- A half message that was answered "rollback" never commits.
        CASE WHEN state <> 'rolled_back' AND uniq_key = ANY (fenced) THEN 'fence' END,

        -- A claim ends the tracking, and no claim of a key would find a tracked row.
        CASE WHEN stage = 'tracked' AND (ordered OR attempts <> 0 OR lease_epoch <> 1) THEN 'tracked' END,

        CASE WHEN outbox AND state = 'committed' AND (commit_log_offset, queue_offset) <> (-1, -1) THEN 'outbox' END,
        CASE WHEN stage IN ('pending', 'tracked', 'delivered') AND broker = '' THEN 'queue' END,
        CASE WHEN stage IN ('pending', 'parked') AND ordered AND seq IS NULL THEN 'seq' END,

        -- A published message has no result that could stand in for its body.
        CASE WHEN stage IN ('scheduled', 'pending', 'parked') AND kind = 'txsvc.publish' AND body IS NULL
            THEN 'body' END,

        CASE WHEN stage = 'scheduled'
            AND (kind <> 'txsvc.publish' OR broker <> '' OR ordered OR deliver_at IS NULL OR seq IS NULL)
            THEN 'scheduled' END,

        -- An ordered reservation would block its own message.
        CASE WHEN stage = 'reservation'
            AND (kind <> 'txsvc.publish' OR broker <> '' OR ordered OR seq IS NOT NULL OR body IS NOT NULL)
            THEN 'reservation' END
    ], NULL) AS rules
    FROM staged OFFSET 0),

broken (rule, example) AS (
    SELECT unnest(rules), concat(id, ' (', stage, ')') FROM checked WHERE rules <> '{}'

    -- Each reservation has its message in txsvc.published, and the reverse.
    UNION ALL
    SELECT 'reserved', coalesce(t.id, p.id, p.uniq_key)
    FROM (SELECT id, topic, uniq_key FROM txsvc.transactions WHERE delivery = 'pending' AND lease_until IS NULL) AS t
    FULL JOIN (SELECT id, topic, uniq_key FROM txsvc.published WHERE reserved) AS p USING (id, topic, uniq_key)
    WHERE t.id IS NULL OR p.id IS NULL

    -- txsvc.prepared has exactly the prepared rows.
    UNION ALL
    SELECT 'prepared', id
    FROM (SELECT id FROM txsvc.transactions WHERE state = 'prepared') AS t
    FULL JOIN txsvc.prepared p USING (id)
    WHERE t.id IS NULL OR p.id IS NULL

    -- A key's rows lie in both tables, and each of its sequence numbers has one message.
    UNION ALL
    SELECT 'same_seq', min(id)
    FROM (
        SELECT id, topic, shard_key, seq FROM txsvc.transactions WHERE delivery = 'pending' AND ordered
        UNION ALL
        SELECT coalesce(id, uniq_key), topic, shard_key, seq FROM txsvc.published WHERE ordered) AS waiting
    GROUP BY topic, shard_key, seq HAVING count(seq) > 1)

SELECT rule, count(*), min(example) FROM broken GROUP BY rule ORDER BY rule
