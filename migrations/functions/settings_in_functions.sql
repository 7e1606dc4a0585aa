-- Returns the settings that the database's functions change by name, and the custom
-- settings that they read. PostgreSQL has no list of a session's custom settings.
--
-- The session keeps the result until a function is created, replaced or dropped. Each
-- request checks that by reading the version of each function, because a setting
-- that it overlooks would reach the pooler's next client.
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
    version := hash_array_extended(ARRAY(
        SELECT p.xmin FROM pg_catalog.pg_proc p
        WHERE p.oid >= 16384 AND p.pronamespace <> 'txsvc'::regnamespace
        ORDER BY p.oid), 0);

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
        -- The role is saved apart. A copy that contains itself would double with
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
