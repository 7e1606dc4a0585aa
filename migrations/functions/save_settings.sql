-- Saves the role and the named settings of the session before a local transaction,
-- for txsvc.restore_settings. Behind a connection pooler, the session belongs to other
-- clients too, and the pooler may have set it up.
--
-- With resets_all, the transaction can also change settings that are not named.
--
-- Both functions run within requests. They use loops and assignments, because
-- PL/pgSQL evaluates those without starting a query.
CREATE FUNCTION txsvc.save_settings(resets_all boolean, names text[]) RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    name text;
    saved text[] := '{}'; -- pairs of a name and a value
    ignored text;
BEGIN
    IF resets_all THEN
        names := names || ARRAY(SELECT s.name FROM pg_show_all_settings() AS s WHERE s.source = 'session');
    END IF;

    FOREACH name IN ARRAY names LOOP
        -- These settings belong to the transaction in which this function runs.
        CONTINUE WHEN name IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable');

        saved := saved || ARRAY[[name, current_setting(name, true)]];
    END LOOP;

    ignored := set_config('txsvc.saved_role', current_setting('role'), false);
    ignored := set_config('txsvc.resets_all', resets_all::text, false);
    ignored := set_config('txsvc.saved_values', saved::text, false);
END $$;
