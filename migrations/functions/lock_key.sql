-- Locks an ordered key until the transaction ends, so that
-- sequence numbers are in the order of the commits.
--
-- Advisory locks hold a transaction's first 64 keys. They share a table of fixed
-- size with all locks of the server, so uncommitted rows of txsvc.held_keys hold
-- further keys. After the first 64, the transaction takes an advisory lock only
-- for a key for which it has to wait. The setting txsvc.locked_keys lists the
-- keys with advisory locks, with 17 characters each.
--
-- Each ordered message calls this function, so it qualifies its names and saves
-- the cost of a SET clause.
CREATE FUNCTION txsvc.lock_key(key bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    locked text := coalesce(pg_catalog.current_setting('txsvc.locked_keys', true), '');
    entry  text := pg_catalog.lpad(pg_catalog.to_hex(key), 17);
    unused boolean; -- an assignment costs less than PERFORM
BEGIN
    IF pg_catalog.strpos(locked, entry) = 0 THEN
        IF pg_catalog.octet_length(locked) < 64 * 17 THEN
            locked := pg_catalog.set_config('txsvc.locked_keys', locked || entry, true);
        ELSIF txsvc.hold_key_by_row(key) THEN
            RETURN;
        END IF;
    END IF;

    unused := txsvc.await_key(key);
END $$;
