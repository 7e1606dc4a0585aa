-- Locks an ordered key until the transaction ends, so that sequence numbers are in
-- the order of the commits. The result has no meaning.
--
-- Most transactions lock one key; txsvc.lock_further_key explains the setting.
-- PostgreSQL inlines this function, so it is one expression, and qualifies its names.
CREATE FUNCTION txsvc.lock_key(key bigint) RETURNS boolean
LANGUAGE sql AS $$
    SELECT CASE
        WHEN pg_catalog.current_setting('txsvc.locked_keys', true) <> '' THEN txsvc.lock_further_key(key)
        WHEN pg_catalog.set_config('txsvc.locked_keys', 'first', true) IS NOT NULL THEN txsvc.await_key(key)
    END
$$;
