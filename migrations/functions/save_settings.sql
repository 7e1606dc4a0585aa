-- Saves the session's settings before a local transaction, for
-- txsvc.restore_settings. Behind a connection pooler, the session belongs to other
-- clients too, and the pooler may have set it up.
--
-- With resets_all, the transaction can change settings that no stored function
-- names. The same holds if the role may not read the functions.
--
-- Each request runs both functions. They use loops and assignments, because
-- PL/pgSQL evaluates those without starting a query.
CREATE FUNCTION txsvc.save_settings(resets_all boolean) RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    names text[] := '{}';
    name text;
    saved text[] := '{}'; -- pairs of a name and a value
    ignored text;
BEGIN
    IF has_table_privilege('pg_catalog.pg_proc'::regclass, 'SELECT') THEN
        names := txsvc.settings_in_functions();
    ELSE
        resets_all := true;
    END IF;

    IF resets_all THEN
        names := names || '{txsvc.settings_in_functions}'::text[]
            || ARRAY(SELECT s.name FROM pg_show_all_settings() AS s WHERE s.source = 'session');
    END IF;

    FOREACH name IN ARRAY names LOOP
        -- These settings belong to the local transaction, in which this function runs.
        CONTINUE WHEN name IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable');

        saved := saved || ARRAY[[name, current_setting(name, true)]];
    END LOOP;

    ignored := set_config('txsvc.saved_role', current_setting('role'), false);
    ignored := set_config('txsvc.resets_all', resets_all::text, false);
    ignored := set_config('txsvc.saved_values', saved::text, false);
END $$;
