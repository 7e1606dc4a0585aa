-- Prepares the use of an id that a caller has chosen, and raises an error if no
-- caller may choose it. call begins the error's text, and owner is the tenant.
-- Callers skip this function unless txsvc.needs_claim is true.
--
-- Only functions with a fixed search_path call it.
CREATE FUNCTION txsvc.claim_id(call text, caller name, owner text, id text) RETURNS void
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    message text := concat(owner || '/', id);
BEGIN
    PERFORM txsvc.check_id(id);

    -- A tenant's ids begin with its name and a slash, so no other id may begin in this way.
    IF owner IS NULL AND id LIKE '%/%' THEN
        IF EXISTS (SELECT FROM txsvc.tenants t WHERE t.name = split_part(id, '/', 1)) THEN
            RAISE EXCEPTION 'txsvc.publish: id must not begin with the name of a tenant and a slash'
                USING ERRCODE = 'TX027';
        END IF;
    END IF;

    -- A generated id has no row while its message waits, so it is recognized by its beginning.
    IF octet_length(id) = 32 AND id ~ '^[0-9A-F]{12}' THEN
        IF EXISTS (SELECT FROM txsvc.topics t WHERE upper(encode(t.origin, 'hex') COLLATE "C") = left(id, 12))
                AND NOT EXISTS (SELECT FROM txsvc.transactions t WHERE t.id = message AND t.deliver_at IS NOT NULL) THEN
            RAISE EXCEPTION '%: id was generated for another message', call USING ERRCODE = 'TX028';
        END IF;
    END IF;

    -- Finish a cancel that has only left a marker; see txsvc.cancel_as. Another
    -- transaction may have scheduled the id again meanwhile. That message is cancelled,
    -- so the later move wins. Anybody can write a marker, so txsvc.cancel_row checks
    -- the caller's rights again.
    IF txsvc.swap_cancel_marker(message, false) THEN
        PERFORM txsvc.cancel_row(caller, message);
    END IF;
END $$;

REVOKE ALL ON FUNCTION txsvc.claim_id FROM PUBLIC;
