-- Returns the name of the setting that would hold the marker for a message; see
-- txsvc.swap_cancel_marker. There are 64 settings, because each change copies a
-- whole value.
--
-- PostgreSQL inlines this function into its callers, which fix the search_path.
CREATE FUNCTION txsvc.cancel_setting(message text) RETURNS text
LANGUAGE sql STABLE AS $$
    SELECT 'txsvc.cancelled_' || (hashtextextended(message COLLATE "C", 0) & 63)::text
$$;

REVOKE ALL ON FUNCTION txsvc.cancel_setting FROM PUBLIC;
