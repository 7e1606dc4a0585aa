-- Reports whether a message of the caller has the id already. txsvc.reuse_id will then
-- answer a retry and refuse any other message, so the call stores nothing, and the
-- topic's current rules do not matter.
--
-- The lock keeps retention from freeing the id meanwhile, and stops no delivery.
CREATE FUNCTION txsvc.is_taken_id(caller name, topic text, id text) RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    -- Without the setting, the tenant depends on the role's bindings.
    tenants text[] := nullif(current_setting('txsvc.tenant', true), '') || ARRAY(SELECT p.tenant FROM txsvc.publishers p);
    message text;
BEGIN
    IF id IS NULL OR current_setting('transaction_read_only') = 'on' THEN
        RETURN false;
    END IF;

    SELECT t.id INTO message FROM txsvc.transactions t
        WHERE t.id = ANY (ARRAY(SELECT concat(owner || '/', id) FROM unnest(tenants) AS owner))
            AND t.id = concat(t.tenant || '/', id) AND t.kind = 'txsvc.publish' AND t.topic || '' = topic
            AND txsvc.is_own_message(caller, t.tenant, t.topic)
            -- An abandoned row leaves its id free, and so does a cancel in this transaction.
            AND NOT t.abandoned AND (t.cancelled_in = pg_current_xact_id_if_assigned()) IS NOT TRUE
        FOR KEY SHARE OF t;

    -- With a marker, the caller raises an error, and its rollback restores the marker.
    RETURN CASE WHEN FOUND THEN NOT txsvc.swap_cancel_marker(message, false) ELSE false END;
END $$;

REVOKE ALL ON FUNCTION txsvc.is_taken_id FROM PUBLIC;
