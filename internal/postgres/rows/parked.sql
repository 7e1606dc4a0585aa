-- macro: redeliver_rows(condition, who, why)
-- The steps that make parked rows due; "redelivered" has the changed rows. No send
-- of a parked message can be under way, so the row counts as never claimed, and
-- the next holder does not search the broker for the message.
--
-- A published message without a queue goes back, with its old sequence number, to
-- txsvc.published, so that a queue is chosen again. Its row becomes a reservation.
redelivered AS (
    UPDATE txsvc.transactions t
    SET last_error = NULL,
        attempts = 0,
        lease_until = CASE WHEN NOT {has_no_queue(t)} THEN clock_timestamp() END,
        body = CASE WHEN NOT {has_no_queue(t)} THEN t.body END,
        parent = CASE WHEN NOT {has_no_queue(t)} THEN t.parent END,
        seq = CASE WHEN NOT {has_no_queue(t)} THEN t.seq END,
        ordered = t.ordered AND NOT {has_no_queue(t)}
    WHERE {condition}
    RETURNING t.id, t.created_at, t.topic, t.broker, t.shard_key, t.ordered),

-- This step still sees the rows as they were before the UPDATE.
published_again AS (
    INSERT INTO txsvc.published (topic, seq, uniq_key, id, reserved, ordered, parent, tenant, shard_key,
        tag, keys, properties, traceparent, selector_arg, body, created_at)
    SELECT t.topic, coalesce(t.seq, nextval('txsvc.seq')), t.uniq_key, t.id, true, t.ordered, t.parent, t.tenant,
        t.shard_key, nullif(t.tag, ''), t.keys, t.properties, t.traceparent, t.selector_arg, t.body, t.created_at
    FROM txsvc.transactions t JOIN redelivered USING (id)
    WHERE {has_no_queue(t)}
    ORDER BY t.created_at),

recorded AS (
    INSERT INTO txsvc.history (transaction_id, event, by, detail)
    SELECT id, 'redelivered', {who}, {why} FROM redelivered)


-- name: redeliver
-- Redelivers the parked messages of a transaction, including its further messages.
WITH {redeliver_rows(
    id = ANY (ARRAY(SELECT @id UNION ALL SELECT f->>'ID' FROM json_array_elements(txsvc.further_of(@id)) AS f))
        AND {is_parked(t)},
    nullif(@by, ''),
    NULL)}
SELECT FROM redelivered;


-- name: redeliverMany
-- Redelivers the rows among @ids that are still parked.
WITH locked AS MATERIALIZED (
    SELECT t.id FROM txsvc.transactions t
    WHERE t.id = ANY (@ids) AND {unindexed(t.delivery)} = 'pending' AND t.lease_until = {parked_lease}
    FOR UPDATE SKIP LOCKED),
{redeliver_rows(t.id = ANY (ARRAY(SELECT id FROM locked)), nullif(@by, ''), nullif(@reason, ''))}
SELECT id, topic, broker, shard_key, ordered FROM redelivered ORDER BY created_at, id;


-- name: oldestParked
SELECT t.id, t.topic, t.broker, t.shard_key, t.ordered FROM txsvc.transactions t
WHERE {is_parked(t)} AND {in_due_index(t)}
    AND {allows(@kind, t.kind)} AND {allows_any(@kinds, t.kind)}
    AND {allows(@topic, t.topic)} AND {allows_any(@topics, t.topic)}
    AND {allows(@shard_key, t.shard_key)} AND {allows(@tenant, coalesce(t.tenant, ''))}
    AND t.created_at > @after AND t.created_at < @before
ORDER BY {unindexed_time(t.created_at)}, t.id LIMIT @limit;


-- name: cancelMessage
-- Gives up a scheduled or parked message. No process is sending such a message, so
-- it never becomes visible. A parked message keeps its body for the operator.
WITH cancelled AS (
    UPDATE txsvc.transactions
    SET delivery = 'none', decided_at = clock_timestamp(), lease_until = NULL, lease_epoch = lease_epoch + 1,
        last_error = NULL, selector_arg = NULL, body = CASE WHEN delivery = 'pending' THEN body END
    WHERE id = @id
        AND ({unindexed(delivery)} = 'scheduled' OR {unindexed(delivery)} = 'pending' AND lease_until = {parked_lease})
    RETURNING id)
INSERT INTO txsvc.history (transaction_id, event, by, detail)
SELECT id, 'decided', nullif(@by, ''), 'the message was cancelled: ' || @reason FROM cancelled;
