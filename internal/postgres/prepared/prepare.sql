-- name: prepare
-- Writes the row of an attempt and its entry in txsvc.prepared, and returns the
-- expiry. It returns no row if the id is taken. @expires_after is NULL for a
-- transaction without an expiry.
WITH written AS (
    INSERT INTO txsvc.transactions AS t (
        id, kind, path, state, delivery, tenant, fingerprint,
        topic, shard_key, tag, keys, properties, traceparent, body,
        broker, queue_id, selector, reason,
        uniq_key, commit_log_offset, queue_offset, outbox, ordered,
        created_at, expires_at)
    VALUES (
        @id, @kind, @path, 'prepared', 'none', @tenant, @fingerprint,
        @topic, @shard_key, @tag, @keys, @properties::jsonb, @traceparent, @body,
        @broker, @queue_id, @selector, @reason,
        @uniq_key, @commit_log_offset, @queue_offset, @outbox, @ordered,
        @created_at, clock_timestamp() + @expires_after::interval)
    -- The attempt may replace an abandoned row that does not fence its half message.
    ON CONFLICT (id) DO UPDATE
    SET kind = excluded.kind, path = excluded.path, state = excluded.state, delivery = excluded.delivery,
        tenant = excluded.tenant, fingerprint = excluded.fingerprint,
        topic = excluded.topic, shard_key = excluded.shard_key, tag = excluded.tag, keys = excluded.keys,
        properties = excluded.properties, traceparent = excluded.traceparent, body = excluded.body,
        broker = excluded.broker, queue_id = excluded.queue_id, selector = excluded.selector, reason = excluded.reason,
        uniq_key = excluded.uniq_key, commit_log_offset = excluded.commit_log_offset,
        queue_offset = excluded.queue_offset, outbox = excluded.outbox, ordered = excluded.ordered,
        created_at = excluded.created_at, expires_at = clock_timestamp() + @expires_after::interval,
        decided_at = NULL, abandoned = false
    WHERE t.abandoned AND NOT (excluded.uniq_key = ANY (coalesce(t.fenced, '{}')))
    RETURNING id, kind, expires_at
)
-- @holds stands for the shard key of a kind with hold_key, and is NULL for other
-- kinds. A unique index lets only one transaction hold a key.
INSERT INTO txsvc.prepared (id, kind, expires_at, expiry_rule, due_at, holds)
SELECT id, kind, expires_at, @expiry_rule::text,
    least(clock_timestamp() + @due_after::interval, expires_at), @holds::bigint
FROM written
RETURNING expires_at;
