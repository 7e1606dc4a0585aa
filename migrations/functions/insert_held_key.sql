-- Waits until no other transaction has the row of an ordered key, and takes the row; see
-- txsvc.lock_key. It returns false if this transaction has the row already.
--
-- Nothing searches the table, because serializable transactions would conflict on
-- its index. So 256 settings remember the keys, with 17 characters for each
-- key.
CREATE FUNCTION txsvc.insert_held_key(wanted bigint) RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_tidscan = on
AS $$
DECLARE
    setting text := 'txsvc.held_keys_' || (wanted & 255);
    held    text := coalesce(current_setting(setting, true), '');
    entry   text := lpad(to_hex(wanted), 17);
    address tid;
BEGIN
    IF strpos(held, entry) > 0 THEN
        RETURN false;
    END IF;

    -- The row is deleted at once. Another insert still waits until this transaction ends.
    INSERT INTO txsvc.held_keys VALUES (wanted, pg_current_xact_id())
        ON CONFLICT (key) DO UPDATE SET holder = excluded.holder RETURNING ctid INTO address;
    DELETE FROM txsvc.held_keys WHERE ctid = address;

    held := set_config(setting, held || entry, true);
    RETURN true;
END $$;
