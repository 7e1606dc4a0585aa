-- Takes the advisory lock of an ordered key until the transaction ends; see
-- txsvc.lock_key. If any transaction locks keys by rows, it waits for this key's
-- row too; see txsvc.hold_key_by_row. The result has no meaning.
--
-- PostgreSQL inlines this function, so it is one expression, and qualifies its names.
CREATE FUNCTION txsvc.await_key(key bigint) RETURNS boolean
LANGUAGE sql AS $$
    SELECT CASE
        WHEN pg_catalog.pg_advisory_xact_lock(key) IS NULL THEN false -- never; CASE puts this call first
        WHEN CASE WHEN pg_catalog.pg_try_advisory_lock(7819002, 0)
            THEN NOT pg_catalog.pg_advisory_unlock(7819002, 0) ELSE true END
        THEN txsvc.insert_held_key(key) END
$$;
