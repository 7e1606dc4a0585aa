-- +goose Up
-- Waits until no other transaction has the row of the line, and takes it. It returns false if this transaction has the row already.
--
-- The row is deleted at once: another insert still waits until this transaction ends. Nothing searches the table, because
-- serializable transactions would conflict on its index. So 256 settings remember the lines, with 17 characters each.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.insert_held_line(wanted bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_tidscan = on AS $$
DECLARE
    setting text := 'txsvc.held_lines_' || (wanted & 255);
    held    text := coalesce(current_setting(setting, true), '');
    entry   text := lpad(to_hex(wanted), 17);
    address tid;
BEGIN
    IF strpos(held, entry) > 0 THEN
        RETURN false;
    END IF;

    INSERT INTO txsvc.held_lines VALUES (wanted, pg_current_xact_id())
        ON CONFLICT (line) DO UPDATE SET holder = excluded.holder RETURNING ctid INTO address;
    DELETE FROM txsvc.held_lines WHERE ctid = address;

    held := set_config(setting, held || entry, true);
    RETURN true;
END $$;
-- +goose StatementEnd
DROP FUNCTION IF EXISTS txsvc.delete_held_line CASCADE; -- with its trigger

-- An argument from the column id has the collation "C", which the indexes on parent cannot search for.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.further_of(owner_id text) RETURNS json
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    RETURN (SELECT json_agg(json_build_object('ID', m.id, 'Topic', m.topic, 'ShardKey', m.shard_key, 'Tag', m.tag, 'Broker', m.broker, 'Queue', m.queue_id,
            'Delivery', m.delivery, 'DeliveredAt', m.delivered_at, 'Parked', m.parked, 'PendingReason', m.why) ORDER BY m.created_at, m.uniq_key)
        FROM (SELECT coalesce(p.id, p.uniq_key) AS id, p.topic, p.shard_key, coalesce(p.tag, '') AS tag, '' AS broker, 0 AS queue_id, 'pending' AS delivery,
                NULL::timestamptz AS delivered_at, false AS parked, '' AS why, p.created_at, p.uniq_key
            FROM txsvc.published p WHERE p.parent = owner_id COLLATE "default"
            UNION ALL SELECT t.id, t.topic, t.shard_key, t.tag, t.broker, t.queue_id, t.delivery, t.delivered_at, coalesce(t.lease_until = 'infinity', false),
                left(coalesce(t.last_error, ''), 1000), t.created_at, t.uniq_key
            FROM txsvc.transactions t WHERE t.parent = owner_id COLLATE "default") AS m);
END $$;
-- +goose StatementEnd

-- A publisher gets its own right on txsvc.publish_as, because administrators revoke the rights of PUBLIC. txsvc migrate up does the
-- same for the existing publishers.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.grant_publish(publisher name) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    call regprocedure;
BEGIN
    EXECUTE format('GRANT USAGE ON SCHEMA txsvc TO %I', publisher);
    FOR call IN SELECT oid FROM pg_proc WHERE pronamespace = 'txsvc'::regnamespace AND proname IN ('publish', 'publish_as') LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', call, publisher);
    END LOOP;
END $$;
-- +goose StatementEnd
