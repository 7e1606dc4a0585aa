-- Sets or removes this transaction's marker that it has cancelled a message, and
-- returns whether the marker was there; see txsvc.cancel_as.
--
-- Markers are local settings, so a rollback to a savepoint removes them. They are
-- spread over 64 settings, because each change copies a whole value. The setting
-- txsvc.has_markers tells txsvc.needs_claim that there may be some.
CREATE FUNCTION txsvc.swap_cancel_marker(message text, marked boolean) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    hash       bigint := hashtextextended(message COLLATE "C", 0);
    setting    text := 'txsvc.cancelled_' || (hash & 63)::text;
    marker     text := '<' || to_hex(hash) || '>';
    markers    text := coalesce(current_setting(setting, true), '');
    was_marked boolean := strpos(markers, marker) > 0;
BEGIN
    IF marked <> was_marked THEN
        PERFORM set_config(setting, CASE WHEN marked THEN markers || marker
            ELSE replace(markers, marker, '') END, true), set_config('txsvc.has_markers', 'on', true);
    END IF;

    RETURN was_marked;
END $$;

REVOKE ALL ON FUNCTION txsvc.swap_cancel_marker FROM PUBLIC;
