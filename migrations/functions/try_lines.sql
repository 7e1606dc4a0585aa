-- Locks the keys that are free, as txsvc.take_line does, and returns the others
-- instead of waiting for them. The short lock_timeout ends the wait for a key
-- that another transaction holds by its row.
CREATE FUNCTION txsvc.try_lines(lines bigint[]) RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = 1
AS $$
DECLARE
    busy bigint[] := ARRAY(SELECT l FROM unnest(lines) AS l WHERE NOT pg_try_advisory_xact_lock(l));
    line bigint;
BEGIN
    -- Usually no transaction locks keys by rows; see txsvc.hold_line_by_row.
    IF (CASE WHEN pg_try_advisory_lock(7819002, 0) THEN pg_advisory_unlock(7819002, 0) ELSE false END) THEN
        RETURN busy;
    END IF;

    FOREACH line IN ARRAY lines LOOP
        CONTINUE WHEN line = ANY (busy);
        BEGIN
            PERFORM txsvc.insert_held_line(line);
        EXCEPTION WHEN lock_not_available THEN
            busy := busy || line;
        END;
    END LOOP;

    RETURN busy;
END $$;
