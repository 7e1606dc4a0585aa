-- name: inspectRights
-- Lists the privileges that migrations.Grants gives to the service's role, and that
-- this role lacks. The service only reads views, API keys, the bindings of
-- publishers, and goose's tables of migrations.
WITH needed AS (
    SELECT c.oid, c.relname AS name, c.relkind = 'S' AS is_sequence, unnest(CASE
        WHEN c.relkind = 'S' THEN ARRAY['USAGE', 'UPDATE']
        WHEN c.relkind = 'v' OR c.relname LIKE 'migrations%' OR c.relname IN ('api_keys', 'publishers')
            THEN ARRAY['SELECT']
        ELSE ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE'] END) AS privilege
    FROM pg_class c
    WHERE c.relnamespace = to_regnamespace('txsvc') AND c.relkind IN ('r', 'p', 'v', 'S')
        AND c.relname NOT LIKE 'migrations%seq' AND c.relname <> 'pending_roles')

SELECT 'USAGE on the schema txsvc' WHERE NOT has_schema_privilege(to_regnamespace('txsvc')::oid, 'USAGE')
UNION ALL
SELECT privilege || ' on ' || name FROM needed
WHERE NOT CASE WHEN is_sequence THEN has_sequence_privilege(oid, privilege) ELSE has_table_privilege(oid, privilege) END
UNION ALL
SELECT 'EXECUTE on ' || p.proname FROM pg_proc p
WHERE p.pronamespace = to_regnamespace('txsvc') AND NOT has_function_privilege(p.oid, 'EXECUTE')
ORDER BY 1;


-- name: inspectSurplus
SELECT
    -- Inspection.Surplus
    ARRAY(SELECT relname::text FROM pg_class
        WHERE relnamespace = to_regnamespace('txsvc') AND relname IN ('api_keys', 'publishers', 'migrations_core')
            AND has_table_privilege(oid, 'INSERT, UPDATE, DELETE, TRUNCATE') AND NOT pg_has_role(relowner, 'USAGE')
        ORDER BY 1),

    -- Inspection.BlockedPublishers
    ARRAY(SELECT DISTINCT pg_get_userbyid(a.grantee)::text FROM pg_proc p, aclexplode(p.proacl) a, pg_proc behind
        WHERE p.pronamespace = to_regnamespace('txsvc') AND p.proname = 'publish' AND a.grantee <> 0
            AND behind.pronamespace = p.pronamespace
            AND behind.proname IN ('publish_as', 'schedule', 'schedule_as', 'cancel', 'cancel_as')
            AND NOT has_function_privilege(a.grantee, behind.oid, 'EXECUTE')
        ORDER BY 1);
