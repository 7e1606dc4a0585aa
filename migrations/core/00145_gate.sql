-- +goose Up
-- Prepares txsvc.publish, schedule and cancel for the next migration, which renames
-- what they use while applications keep calling them.
--
-- A call that waits for a table's lock goes on with the body that it has begun, and
-- an open transaction can even begin a body that has been replaced. So each body
-- gets a gate: it first locks txsvc.topics, as the next migration does. A session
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
    LOCK TABLE txsvc.topics IN ACCESS SHARE MODE;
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
