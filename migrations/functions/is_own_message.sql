-- Reports whether a role could have published a message with this tenant and
-- topic. Only such a role may cancel the message.
CREATE FUNCTION txsvc.is_own_message(caller name, tenant text, topic text) RETURNS boolean
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    owner text := nullif(current_setting('txsvc.tenant', true), '');
BEGIN
    IF strpos(nullif(current_setting('txsvc.key_topics', true), ''), ',' || topic || ',') = 0 THEN
        RETURN false;
    END IF;

    IF EXISTS (SELECT FROM txsvc.publishers) OR txsvc.was_bound(caller) OR txsvc.was_bound(session_user) THEN
        BEGIN
            owner := txsvc.apply_binding(caller, topic, owner, NULL);
            owner := txsvc.apply_binding(session_user, topic, owner, NULL);
        EXCEPTION WHEN SQLSTATE 'TX030' THEN
            RETURN false;
        END;
    END IF;

    RETURN owner IS NOT DISTINCT FROM tenant;
END $$;

REVOKE ALL ON FUNCTION txsvc.is_own_message FROM PUBLIC;
