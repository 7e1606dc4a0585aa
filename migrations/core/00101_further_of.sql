-- +goose Up
-- Returns the further messages of a transaction in the order in which they were published, or NULL if there are none. Their column parent
-- has the transaction's id. They are in txsvc.published until they are sent. This is a function so that it can turn off sequential scans:
-- with old statistics, PostgreSQL would read the whole table of transactions.
-- +goose StatementBegin
CREATE FUNCTION txsvc.further_of(owner_id text) RETURNS json
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    RETURN (SELECT json_agg(json_build_object('ID', m.id, 'Topic', m.topic, 'ShardKey', m.shard_key, 'Tag', m.tag, 'Broker', m.broker, 'Queue', m.queue_id,
            'Delivery', m.delivery, 'DeliveredAt', m.delivered_at, 'Parked', m.parked, 'PendingReason', m.why) ORDER BY m.created_at, m.uniq_key)
        FROM (SELECT coalesce(p.id, p.uniq_key) AS id, p.topic, p.shard_key, coalesce(p.tag, '') AS tag, '' AS broker, 0 AS queue_id, 'pending' AS delivery,
                NULL::timestamptz AS delivered_at, false AS parked, '' AS why, p.created_at, p.uniq_key
            FROM txsvc.published p WHERE p.parent = owner_id
            UNION ALL SELECT t.id, t.topic, t.shard_key, t.tag, t.broker, t.queue_id, t.delivery, t.delivered_at, coalesce(t.lease_until = 'infinity', false),
                left(coalesce(t.last_error, ''), 1000), t.created_at, t.uniq_key
            FROM txsvc.transactions t WHERE t.parent = owner_id) AS m);
END $$;
-- +goose StatementEnd
