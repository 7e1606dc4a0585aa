-- macro: confirmed_at
(@times::jsonb ->> t.id)::timestamptz


-- name: markDelivered
-- @times has the time of each id's confirmation. Those times and @now are on the
-- clock of this process. The statement has no join, so PostgreSQL can find the
-- rows only by their ids, whatever the statistics say.
UPDATE txsvc.transactions t
SET delivery = 'delivered', delivered_at = {confirmed_at}, lease_until = NULL, last_error = NULL,
    drops_body = CASE
        WHEN NOT t.drops_body THEN false -- a repair has found that the body is kept
        WHEN t.body IS NOT NULL AND (t.kind = ANY (@kept_kinds) OR t.topic = ANY (@kept_topics)) IS NOT TRUE
            THEN true END
WHERE t.id = ANY (@ids) AND {unindexed(t.delivery)} = 'pending'
    -- A confirmation from before the last comparison with the row's broker is
    -- refused, because that comparison has not seen the row.
    AND (((SELECT jsonb_object_agg(broker, noticed_at) FROM txsvc.brokers) ->> t.broker)::timestamptz
        > clock_timestamp() - (@now::timestamptz - {confirmed_at})) IS NOT TRUE;
