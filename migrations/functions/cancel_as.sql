-- Does the work of txsvc.cancel, with the owner's rights. Each role may call it,
-- because it checks whether that role may call txsvc.publish. publish_as.sql
-- explains the type of caller.
--
-- The lock on the row decides the race with the message's time: the service skips
-- a locked row, and txsvc.cancel_row waits for the service.
CREATE FUNCTION txsvc.cancel_as(caller txsvc.caller, id text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    tenants text[] := ARRAY[nullif(current_setting('txsvc.tenant', true), '')];
    owner   text;
    message record;
BEGIN
    IF txsvc.may_publish(caller) IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.cancel: the role % may not publish', caller
            USING ERRCODE = 'insufficient_privilege';
    END IF;

    -- Without the setting, the tenant depends on the role's bindings and on the message's topic.
    IF tenants[1] IS NULL THEN
        tenants := tenants || ARRAY(
            SELECT p.tenant FROM txsvc.publishers p, to_regrole(quote_ident(p.name)) AS bound
            WHERE p.tenant IS NOT NULL
                AND (pg_has_role(caller, bound, 'USAGE') OR pg_has_role(session_user, bound, 'USAGE')));
    END IF;

    FOREACH owner IN ARRAY tenants LOOP
        SELECT t.id, t.tenant, t.topic, t.delivery INTO message FROM txsvc.transactions t
            WHERE t.id = concat(owner || '/', id) AND t.tenant IS NOT DISTINCT FROM owner
                AND t.deliver_at IS NOT NULL;
        CONTINUE WHEN NOT FOUND;
        CONTINUE WHEN NOT txsvc.is_own_message(caller, message.tenant, message.topic);

        -- A repeated cancel only reads the row, so it waits for nobody and fails no other
        -- transaction. Its marker still frees the id for this transaction; see
        -- txsvc.claim_id.
        IF message.delivery = 'none' THEN
            PERFORM txsvc.swap_cancel_marker(message.id, true);
            RETURN true;
        END IF;

        RETURN message.delivery = 'scheduled' AND txsvc.cancel_row(caller, message.id);
    END LOOP;

    RETURN false;
END $$;
