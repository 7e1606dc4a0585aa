-- Returns the settings that the database's functions change by name, and the custom
-- settings that they read. PostgreSQL has no list of a session's custom settings.
--
-- The session keeps the result until a function is created or replaced. Each request
-- checks that, so the check must not read all functions. It reads the 100 newest,
-- and so notices a new function at once. For the older functions, it relies on
-- PostgreSQL's statistics, which show a change some seconds after its COMMIT.
-- PostgreSQL's own functions have OIDs below 16384.
CREATE FUNCTION txsvc.settings_in_functions() RETURNS text[]
LANGUAGE plpgsql
AS $$
DECLARE
    kept text[] := nullif(current_setting('txsvc.settings_in_functions', true), '');
    version text;
    name text;
    -- Commands such as SET SCHEMA and SET TIME ZONE do not name their setting.
    names text[] := '{search_path, timezone, default_transaction_isolation, default_transaction_read_only,
        default_transaction_deferrable}';
BEGIN
    SELECT concat_ws(' ',
        hash_array_extended(ARRAY(
            SELECT p.xmin FROM pg_catalog.pg_proc p
            WHERE p.oid >= 16384 AND p.pronamespace <> 'txsvc'::regnamespace
            ORDER BY p.oid DESC LIMIT 100), 0),
        pg_stat_get_tuples_inserted('pg_catalog.pg_proc'::regclass),
        pg_stat_get_tuples_updated('pg_catalog.pg_proc'::regclass))
    INTO version;

    IF kept[1] = version THEN
        RETURN kept[2:];
    END IF;

    FOR name IN
        SELECT DISTINCT lower(replace(parts[1], '"', ''))
        FROM pg_catalog.pg_proc p, regexp_matches(p.prosrc,
            '(?:set_config\s*\(\s*''+|\m(?:re)?set\s+(?:session\s+)?|current_setting\s*\(\s*''+(?=\w+\.))([\w."]+)',
            'gi') AS parts
        WHERE p.oid >= 16384 AND p.pronamespace <> 'txsvc'::regnamespace
    LOOP
        -- The role is saved apart. A note that contains itself would double with
        -- each request. Other words after SET can be columns.
        BEGIN
            IF name NOT IN ('role', 'is_superuser', 'txsvc.saved_values')
                AND (current_setting(name, true) IS NOT NULL OR name LIKE '%.%') THEN
                names := names || name;
            END IF;
        EXCEPTION WHEN insufficient_privilege THEN
            CONTINUE;
        END;
    END LOOP;

    PERFORM set_config('txsvc.settings_in_functions', (version || names)::text, false);
    RETURN names;
END $$;
