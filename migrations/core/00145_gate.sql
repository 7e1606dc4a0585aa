-- +goose Up
-- Prepares txsvc.publish, schedule and cancel for the next migration, which renames
-- what they use while applications keep calling them.
--
-- A call that waits for a table's lock goes on with the body that it has begun, and
-- an open transaction can even begin a body that has been replaced. So each body
-- gets a gate: it first locks txsvc.transactions, as the next migration does. A session
-- that takes a table's lock reads all changes of the catalog. If the migration has
-- happened, the call starts again, and so runs the new body. The migration limits
-- the wait, so the caller's lock_timeout does not apply to it.
-- +goose StatementBegin
DO $$
DECLARE
    gate CONSTANT text := $gate$\&
DECLARE
    callers_timeout CONSTANT text := current_setting('lock_timeout');
BEGIN
    PERFORM set_config('lock_timeout', '0', true);
    LOCK TABLE txsvc.transactions IN ACCESS SHARE MODE;
    PERFORM set_config('lock_timeout', callers_timeout, true);

    IF to_regclass('txsvc.seq') IS NOT NULL THEN
        RETURN txsvc.%I(%s);
    END IF;
$gate$;
    f record;
BEGIN
    FOR f IN SELECT proname, array_to_string(proargnames, ', ') AS arguments, prosrc, pg_get_functiondef(oid) AS definition
            FROM pg_proc
            WHERE pronamespace = 'txsvc'::regnamespace AND proname IN ('publish_as', 'schedule_as', 'cancel_as')
                AND strpos(prosrc, 'txsvc.seq') = 0 LOOP
        -- The whole body becomes an inner block, because its declarations read tables.
        EXECUTE replace(f.definition, f.prosrc,
            regexp_replace(f.prosrc, '#variable_conflict use_variable', format(gate, f.proname, f.arguments)) || '; END ');
    END LOOP;
END $$;
-- +goose StatementEnd

-- A transaction that reads a view and then publishes must not wait at the gate while it
-- holds another table, because the next migration needs that table. So both views pass
-- the gate first. txsvc.current already does, and this view gets a new order of its parts.
CREATE OR REPLACE VIEW txsvc.unsent AS
SELECT substr(id, coalesce(length(tenant) + 2, 1)) AS id, topic, shard_key, tag, body, deliver_at, tenant,
    created_at, keys, properties
FROM (
    SELECT t.id, t.topic, t.shard_key, nullif(t.tag, '') AS tag,
        coalesce(t.body, convert_to(coalesce(t.result::text, 'null'), 'UTF8')) AS body,
        coalesce(t.requested_at, t.deliver_at) AS deliver_at, t.tenant, t.created_at, t.keys, t.properties
    FROM txsvc.transactions t
    WHERE t.delivery = 'scheduled' OR t.delivery = 'pending' AND (t.broker <> '' OR t.lease_until IS NOT NULL)

    UNION ALL

    SELECT coalesce(p.id, p.uniq_key), p.topic, p.shard_key, nullif(p.tag, ''), p.body,
        (SELECT coalesce(t.requested_at, t.deliver_at) FROM txsvc.transactions t WHERE p.reserved AND t.id = p.id),
        p.tenant, p.created_at, p.keys, p.properties
    FROM txsvc.published p

    UNION ALL

    SELECT t.id, t.topic, t.shard_key, nullif(t.tag, ''), t.body, NULL, t.tenant, t.created_at, t.keys, t.properties
    FROM txsvc.producers p
    JOIN txsvc.transactions t ON left(t.uniq_key, 20) = p.prefix AND t.created_at >= p.visible_before
    WHERE t.delivery = 'tracked'
        AND (t.created_at >= coalesce(p.passed_before, p.visible_before) OR t.created_at = ANY (p.exceptions))
) AS m;
