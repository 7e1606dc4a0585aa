-- +goose Up
-- The role txsvc_publisher belongs to the whole server, so its members could publish
-- in every database. Here it loses its rights, and each member gets its own. The
-- members of a member go on inheriting. The role and its members stay as they are,
-- because other databases of the server may not be migrated yet.
--
-- "txsvc migrate up" creates txsvc.without_publishers if nobody could publish here
-- when it began. The members then belong to other databases, and get nothing.
-- +goose StatementBegin
DO $$
DECLARE
    shared CONSTANT regrole := to_regrole('txsvc_publisher');

    members       name[] := '{}';
    member        name;
    binding       txsvc.publishers;
    is_subscribed boolean := false;
    granted       regprocedure;
BEGIN
    -- An administrator may have shut the members out already.
    IF to_regclass('txsvc.without_publishers') IS NULL AND has_schema_privilege(shared, 'txsvc', 'USAGE')
            AND EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl) AS a
                WHERE p.pronamespace = 'txsvc'::regnamespace AND p.proname = 'publish' AND a.grantee = shared) THEN
        -- From PostgreSQL 16 on, the creator of a role is its member, but cannot use its rights.
        members := ARRAY(SELECT DISTINCT pg_get_userbyid(m.member) FROM pg_auth_members m
            WHERE m.roleid = shared AND NOT to_jsonb(m) @> '{"inherit_option": false, "set_option": false}');
    END IF;

    FOREACH member IN ARRAY members LOOP
        PERFORM txsvc.grant_publish(member);
    END LOOP;

    -- If the role has a binding, a member without another one gets a copy, which
    -- outlasts its membership. A logical subscriber gets the copy from its publisher.
    IF has_table_privilege('pg_catalog.pg_subscription_rel', 'SELECT') THEN
        is_subscribed := EXISTS (SELECT FROM pg_catalog.pg_subscription_rel WHERE srrelid = 'txsvc.publishers'::regclass);
    END IF;
    SELECT * INTO binding FROM txsvc.publishers WHERE name = 'txsvc_publisher';
    IF FOUND AND NOT is_subscribed THEN
        FOREACH member IN ARRAY members LOOP
            CONTINUE WHEN has_table_privilege(member, 'txsvc.published', 'INSERT');
            CONTINUE WHEN EXISTS (SELECT FROM txsvc.publishers p, to_regrole(quote_ident(p.name)) AS bound
                WHERE bound <> shared AND pg_has_role(member, bound, 'USAGE'));

            -- No mark of txsvc.bound_publisher: an older snapshot would not see its row.
            INSERT INTO txsvc.publishers VALUES (member, binding.tenant, binding.topics);
        END LOOP;
    END IF;

    FOR granted IN SELECT DISTINCT p.oid FROM pg_proc p, aclexplode(p.proacl) AS a
            WHERE p.pronamespace = 'txsvc'::regnamespace AND a.grantee = shared LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM txsvc_publisher CASCADE', granted);
    END LOOP;
    IF EXISTS (SELECT FROM pg_namespace n, aclexplode(n.nspacl) AS a WHERE n.nspname = 'txsvc' AND a.grantee = shared) THEN
        REVOKE ALL ON SCHEMA txsvc FROM txsvc_publisher CASCADE;
    END IF;
END $$;
-- +goose StatementEnd

DROP TABLE IF EXISTS txsvc.without_publishers;
