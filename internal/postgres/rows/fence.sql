-- The statements that write a fence, or replace one. The usual INSERT of a
-- committed row is in insert.go.

-- macro: is_unfenced(row)
-- The row is a fence, but not yet for the half message @uniq_key.
{row}.abandoned AND NOT (@uniq_key = ANY (coalesce({row}.fenced, '{}')))

-- macro: decided_columns
id, tenant, kind, path, fingerprint, state, delivery, result, rejection,
topic, shard_key, tag, keys, properties, traceparent, body,
broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
created_at, decided_at, lease_until, abandoned

-- macro: decided_values
-- decidedArgs returns the parameters.
@id, @tenant, @kind, @path, @fingerprint, @state, @delivery, @result, @rejection,
@topic, @shard_key, @tag, @keys, @properties, @traceparent, @body,
@broker, @queue_id, @selector, @reason, @uniq_key, @commit_log_offset, @queue_offset,
@created_at, clock_timestamp(), clock_timestamp() + @lease::interval, false


-- name: fence
-- Prevents the local transaction of a half message from committing. Both insert a
-- row with the same primary key, so the first insert wins, and the second waits for
-- its outcome. Fencing another half message of the id resets decided_at, because
-- retention deletes the fence by that age.
WITH fenced AS (
    INSERT INTO txsvc.transactions AS t (id, kind, state, delivery, abandoned, fenced,
        topic, shard_key, tag, broker, queue_id, selector, reason,
        uniq_key, commit_log_offset, queue_offset, created_at, decided_at)
    VALUES (@id, @kind, 'rolled_back', 'none', true, ARRAY[@uniq_key::text],
        @topic, @shard_key, @tag, @broker, @queue_id, '', '',
        @uniq_key, @commit_log_offset, @queue_offset, @now, @now)
    ON CONFLICT (id) DO UPDATE
    SET fenced = array_append(t.fenced, @uniq_key), decided_at = @now
    WHERE {is_unfenced(t)}
    RETURNING id)
INSERT INTO txsvc.history (transaction_id, event, by, detail)
SELECT id, 'fenced', NULL, @uniq_key FROM fenced;


-- name: replace
-- Commits an attempt in place of a fence on other half messages.
UPDATE txsvc.transactions t
SET ({decided_columns}) = ({decided_values}),
    outbox = @outbox,
    ordered = @ordered,
    seq = CASE WHEN @ordered THEN nextval('txsvc.seq') END
WHERE id = @id AND {is_unfenced(t)}
RETURNING decided_at;


-- name: refuse
-- Stores a rejection, unless another attempt was decided meanwhile. It may replace
-- a fence on its own half message, because nothing was committed, and the new row
-- also prevents a commit for good.
INSERT INTO txsvc.transactions AS t ({decided_columns}) VALUES ({decided_values})
ON CONFLICT (id) DO UPDATE
SET ({decided_columns}) = ({decided_values})
WHERE t.abandoned
RETURNING decided_at;
