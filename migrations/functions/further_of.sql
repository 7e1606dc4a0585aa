-- Returns the further messages of a transaction in the order in which they were
-- published, or NULL if there are none. Their column parent has the transaction's
-- id.
--
-- This is a function so that it can turn off sequential scans: with old
-- statistics, PostgreSQL would read the whole table of transactions. An argument
-- from the column id has the collation "C", which the indexes on parent cannot
-- search for. The stored plan is forced, because a caller that turns off sorts would
-- make it look costly for the rest of the session.
CREATE FUNCTION txsvc.further_of(owner_id text) RETURNS json
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    RETURN (
        SELECT json_agg(
            json_build_object(
                'ID', m.id, 'MessageID', m.uniq_key, 'Topic', m.topic, 'ShardKey', m.shard_key, 'Tag', m.tag,
                'Broker', m.broker, 'Queue', m.queue_id, 'Delivery', m.delivery, 'DeliverAt', m.deliver_at,
                'DeliveredAt', m.delivered_at, 'Parked', m.parked, 'PendingReason', m.why)
            ORDER BY m.created_at, m.uniq_key)
        FROM (
            -- A message is in txsvc.published until it is sent. A due scheduled message
            -- is in both tables, and is listed from txsvc.transactions.
            SELECT coalesce(p.id, p.uniq_key) AS id, p.topic, p.shard_key, coalesce(p.tag, '') AS tag,
                '' AS broker, 0 AS queue_id, 'pending' AS delivery,
                NULL::timestamptz AS deliver_at, NULL::timestamptz AS delivered_at,
                false AS parked, '' AS why,
                p.created_at, p.uniq_key
            FROM txsvc.published p
            WHERE p.parent = owner_id COLLATE "default"
                AND (NOT p.reserved OR (SELECT t.parent FROM txsvc.transactions t WHERE t.id = p.id) IS NULL)

            UNION ALL

            SELECT t.id, t.topic, t.shard_key, t.tag,
                t.broker, t.queue_id, t.delivery,
                coalesce(t.requested_at, t.deliver_at), t.delivered_at,
                coalesce(t.lease_until = 'infinity', false), left(coalesce(t.last_error, ''), 1000),
                t.created_at, t.uniq_key
            FROM txsvc.transactions t
            WHERE t.parent = owner_id COLLATE "default"
        ) AS m);
END $$;
