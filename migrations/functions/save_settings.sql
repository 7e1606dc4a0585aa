-- Notes the session's settings before a local transaction, for
-- txsvc.restore_settings. Behind a connection pooler, the session belongs to other
-- clients too, and the pooler may have set it up.
--
-- With resets_all, the transaction can change settings that no stored function
-- names. The same holds if the role may not read the functions.
CREATE FUNCTION txsvc.save_settings(resets_all boolean) RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    names text[] := '{}';
BEGIN
    IF has_table_privilege('pg_catalog.pg_proc', 'SELECT') THEN
        names := txsvc.settings_in_functions();
    ELSE
        resets_all := true;
    END IF;

    IF resets_all THEN
        names := names || '{txsvc.settings_in_functions}'::text[]
            || ARRAY(SELECT s.name FROM pg_show_all_settings() AS s WHERE s.source = 'session');
    END IF;

    PERFORM set_config('txsvc.saved_role', current_setting('role'), false),
        set_config('txsvc.resets_all', resets_all::text, false),
        set_config('txsvc.saved_settings',
            json_object_agg(name, current_setting(name, true))::text, false)
    FROM unnest(names) AS name;
END $$;
