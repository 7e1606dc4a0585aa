-- Does the work of txsvc.lock_key in a transaction that has locked a key before.
--
-- Advisory locks hold a transaction's first 65 keys. They share a table of fixed
-- size with all locks of the server, so uncommitted rows of txsvc.held_keys hold
-- further keys. After the first 65, the transaction takes an advisory lock only
-- for a key for which it has to wait. The setting txsvc.locked_keys lists the
-- further keys with advisory locks, with 17 characters each, after the word "first".
--
-- Many ordered messages call this function, so it qualifies its names and saves
-- the cost of a SET clause.
CREATE FUNCTION txsvc.lock_further_key(key bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    locked text := pg_catalog.current_setting('txsvc.locked_keys');
    entry  text := pg_catalog.lpad(pg_catalog.to_hex(key), 17);
BEGIN
    IF pg_catalog.strpos(locked, entry) = 0 THEN
        IF pg_catalog.octet_length(locked) < 64 * 17 THEN
            locked := pg_catalog.set_config('txsvc.locked_keys', locked || entry, true);
        ELSIF txsvc.hold_key_by_row(key) THEN
            RETURN true;
        END IF;
    END IF;

    RETURN txsvc.await_key(key);
END $$;
