-- Gives the session the settings that txsvc.save_settings has noted.
CREATE FUNCTION txsvc.restore_settings() RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    saved json := nullif(current_setting('txsvc.saved_settings', true), '');
    saved_role text := current_setting('txsvc.saved_role', true);
    -- A user's RESET ALL removes the note, too.
    resets_all boolean := current_setting('txsvc.resets_all', true) IS DISTINCT FROM 'false';
BEGIN
    IF resets_all THEN
        RESET ALL;
    END IF;

    -- The pooler may have made some settings with the rights of the login role.
    RESET ROLE;

    PERFORM set_config(s.key, s.value, false)
    FROM json_each_text(saved) AS s
    WHERE current_setting(s.key, true) IS DISTINCT FROM s.value;

    PERFORM set_config('role', nullif(saved_role, ''), false);
END $$;
