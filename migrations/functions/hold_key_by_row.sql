-- Locks a key by its row alone; see txsvc.lock_key.
--
-- It returns false, and holds nothing, if another transaction has the key's
-- advisory lock. That transaction may be waiting for the row, so waiting for it
-- while holding the row would be a deadlock.
CREATE FUNCTION txsvc.hold_key_by_row(key bigint) RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- Tells txsvc.lock_key in other sessions to look for rows.
    PERFORM pg_advisory_xact_lock_shared(7819002, 0);
    IF txsvc.insert_held_key(key) THEN
        -- One expression takes and releases the lock, so that no cancellation can come in between.
        IF (CASE WHEN pg_try_advisory_lock(key) THEN NOT pg_advisory_unlock(key) ELSE true END) THEN
            RAISE SQLSTATE 'TX015';
        END IF;
    END IF;
    RETURN true;
EXCEPTION WHEN SQLSTATE 'TX015' THEN
    RETURN false;
END $$;
