-- macro: lost_value(column)
-- A column of "lost" for the row t. The UPDATE has no join, because it must not
-- skip a row; see "Joins" in package postgres.
((SELECT jsonb_object_agg(id, {column}) FROM lost) ->> t.id)


-- name: resend
-- Makes rows pending that have not changed since they were compared. Their next
-- holder sends the bodies in batches, and looks for nothing. A half message that
-- has survived is rolled back at its check-back.
WITH lost AS MATERIALIZED (
    SELECT * FROM unnest(@ids::text[], @epochs::bigint[], @bodies::bool[])
        WITH ORDINALITY AS l (id, epoch, has_body, n)),

reopened AS (
    UPDATE txsvc.transactions t
    SET {to_outbox}, delivered_at = NULL, last_error = @reason,
        lease_until = least(t.created_at, now()), lease_epoch = t.lease_epoch + 1,
        -- resent_at keeps the order of the rows.
        resent_at = statement_timestamp() + {lost_value(n)}::int * interval '1 microsecond',
        -- A kept body stays, because the next holder may belong to a service that
        -- does not know the kind's keep_body.
        drops_body = CASE WHEN t.body IS NOT NULL AND t.drops_body IS NOT TRUE THEN false END
    WHERE t.id = ANY (ARRAY(SELECT id FROM lost WHERE has_body))
        AND t.lease_epoch = {lost_value(epoch)}::bigint
        AND {unindexed(t.delivery)} IN ('delivered', 'tracked')
        AND (t.body IS NOT NULL OR t.drops_body IS NULL) -- retention has not dropped the body meanwhile
    RETURNING t.id),

-- A row without a body only gets an entry in its history.
noted AS (
    INSERT INTO txsvc.history (transaction_id, event, by, detail)
    SELECT id, 'redelivered', nullif(@by, ''), @reason::text FROM reopened
    UNION ALL
    SELECT t.id, 'delivery_failed', nullif(@by, ''), 'the broker has lost the message, and the row has no body any more'
    FROM lost l, LATERAL (SELECT id FROM txsvc.transactions WHERE id = l.id FOR KEY SHARE) AS t
    WHERE NOT l.has_body)

SELECT FROM reopened;


-- name: resentIDs
WITH resent AS MATERIALIZED (
    SELECT id, resent_at FROM txsvc.transactions
    -- As in the macro in_due_index, the index needs the values of ordered.
    WHERE delivery = 'pending' AND ordered = ANY ('{f,t}') AND outbox AND lease_until < {parked_lease}
        AND broker = @broker AND resent_at IS NOT NULL),

-- The present incarnation may have a message that an earlier comparison missed, so the next
-- holder must look for it. That happens when a master returns after its slave has
-- stood in for it.
doubted AS (
    UPDATE txsvc.transactions SET attempts = 1
    WHERE id = ANY (ARRAY(SELECT id FROM resent WHERE resent_at < @noticed_at)) AND attempts = 0)

SELECT id FROM resent ORDER BY resent_at;


-- name: pendingQueues
-- Returns the fields of txn.PendingQueue. The queue -1 stands for all queues of a
-- topic, and the empty topic for all topics.
WITH pending AS MATERIALIZED (
    SELECT broker, topic, queue_id, decided_at, resent_at IS NOT NULL AS lost,
        (resent_at < @before OR NOT outbox OR attempts > 0) IS TRUE AS in_doubt -- see txn.Claim.IsInDoubt
    FROM txsvc.transactions t
    WHERE {is_retried(t)} AND {in_due_index(t)}
    LIMIT 100000)

SELECT topic, queue_id, in_doubt, lost FROM pending
WHERE broker = @broker AND decided_at < @before AND (in_doubt OR lost)

-- Batches of published messages that were taken before the time.
UNION
SELECT topic COLLATE "default", -1, true, false FROM txsvc.sending
WHERE seqs IS NOT NULL AND until < @before + @lease::interval

-- A large backlog is not read to its end, so all queues are in doubt.
UNION
SELECT '', -1, true, false FROM pending HAVING count(*) = 100000;
