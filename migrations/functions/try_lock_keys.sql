-- Locks the keys that are free, as txsvc.lock_key does, and returns the others
-- instead of waiting for them. The short lock_timeout ends the wait for a key
-- that another transaction holds by its row.
CREATE FUNCTION txsvc.try_lock_keys(keys bigint[]) RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = 1
AS $$
DECLARE
    busy bigint[] := ARRAY(SELECT k FROM unnest(keys) AS k WHERE NOT pg_try_advisory_xact_lock(k));
    key  bigint;
BEGIN
    -- Usually no transaction locks keys by rows; see txsvc.hold_key_by_row.
    IF (CASE WHEN pg_try_advisory_lock(7819002, 0) THEN pg_advisory_unlock(7819002, 0) ELSE false END) THEN
        RETURN busy;
    END IF;

    FOREACH key IN ARRAY keys LOOP
        CONTINUE WHEN key = ANY (busy);
        BEGIN
            PERFORM txsvc.insert_held_key(key);
        EXCEPTION WHEN lock_not_available THEN
            busy := busy || key;
        END;
    END LOOP;

    RETURN busy;
END $$;
