-- Gives the session the settings that txsvc.save_settings has saved. The caller has
-- restored the role already.
CREATE FUNCTION txsvc.restore_settings() RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    saved text[] := nullif(current_setting('txsvc.saved_values', true), '');
    saved_role text := current_setting('role');
    -- A user's RESET ALL removes the saved copy, too.
    resets_all boolean := current_setting('txsvc.resets_all', true) IS DISTINCT FROM 'false';
BEGIN
    IF resets_all THEN
        RESET ALL;
    END IF;

    FOR i IN 1..coalesce(array_length(saved, 1), 0) LOOP
        CONTINUE WHEN current_setting(saved[i][1], true) IS NOT DISTINCT FROM saved[i][2];

        -- The pooler may have made the setting with the rights of the login role.
        RESET ROLE;
        PERFORM set_config(saved[i][1], saved[i][2], false);
        PERFORM set_config('role', saved_role, false);
    END LOOP;
END $$;
