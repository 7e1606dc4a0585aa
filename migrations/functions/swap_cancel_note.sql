-- Sets or removes this transaction's marker that it has cancelled a message, and
-- returns whether the marker was there; see txsvc.cancel_as.
--
-- Markers are local settings, so a rollback to a savepoint removes them. They are
-- spread over 64 settings, because each change copies a whole value.
CREATE FUNCTION txsvc.swap_cancel_note(message text, noted boolean) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    hash      bigint := hashtextextended(message COLLATE "C", 0);
    setting   text := 'txsvc.cancelled_' || (hash & 63)::text;
    note      text := '<' || to_hex(hash) || '>';
    notes     text := coalesce(current_setting(setting, true), '');
    was_noted boolean := strpos(notes, note) > 0;
BEGIN
    IF noted <> was_noted THEN
        PERFORM set_config(setting, CASE WHEN noted THEN notes || note
            ELSE replace(notes, note, '') END, true);
    END IF;

    RETURN was_noted;
END $$;

REVOKE ALL ON FUNCTION txsvc.swap_cancel_note FROM PUBLIC;
