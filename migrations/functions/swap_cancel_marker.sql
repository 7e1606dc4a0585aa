-- Sets or removes this transaction's marker that it has cancelled a message, and
-- returns whether the marker was there; see txsvc.cancel_as.
--
-- Markers are local settings, so a rollback to a savepoint removes them.
CREATE FUNCTION txsvc.swap_cancel_marker(message text, marked boolean) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    setting    text := txsvc.cancel_setting(message);
    marker     text := '<' || to_hex(hashtextextended(message COLLATE "C", 0)) || '>';
    markers    text := coalesce(current_setting(setting, true), '');
    was_marked boolean := strpos(markers, marker) > 0;
BEGIN
    IF marked <> was_marked THEN
        PERFORM set_config(setting, CASE WHEN marked THEN markers || marker
            ELSE replace(markers, marker, '') END, true);
    END IF;

    RETURN was_marked;
END $$;

REVOKE ALL ON FUNCTION txsvc.swap_cancel_marker FROM PUBLIC;
