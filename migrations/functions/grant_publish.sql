-- Allows a role to publish, schedule and cancel. Only the owner of the schema can
-- call it. It keeps the role's binding, so that a repeated txsvc migrate grants
-- widens no rights.
--
-- The role also gets its own rights on the functions that PUBLIC may call,
-- because administrators revoke the rights of PUBLIC. txsvc migrate up does the
-- same for the existing publishers.
CREATE FUNCTION txsvc.grant_publish(publisher name) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    call regprocedure;
BEGIN
    EXECUTE format('GRANT USAGE ON SCHEMA txsvc TO %I', publisher);
    FOR call IN SELECT oid FROM pg_proc WHERE pronamespace = 'txsvc'::regnamespace
            AND proname IN ('publish', 'publish_as', 'schedule', 'schedule_as', 'cancel', 'cancel_as') LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', call, publisher);
    END LOOP;
END $$;

-- Allows a role to publish, and replaces its binding; see txsvc.apply_binding.
-- NULL stands for any tenant, or for all topics.
CREATE FUNCTION txsvc.grant_publish(
    publisher name, tenant text, topics text[] DEFAULT NULL
) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = publisher) THEN
        RAISE EXCEPTION 'txsvc.grant_publish: there is no role %', publisher
            USING ERRCODE = 'undefined_object';
    ELSIF tenant !~ '^[a-z0-9][a-z0-9._-]{0,62}$' THEN
        RAISE EXCEPTION 'txsvc.grant_publish: tenant must have 1 to 63 characters of a-z 0-9 . _ -, and begin with a letter or digit'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF cardinality(topics) = 0 OR array_position(topics, NULL) IS NOT NULL THEN
        RAISE EXCEPTION 'txsvc.grant_publish: topics must not be empty or contain null'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;

    -- The privilege on the domain marks the role as bound; see txsvc.apply_binding.
    DELETE FROM txsvc.publishers WHERE name = publisher;
    IF txsvc.was_bound(publisher) THEN
        EXECUTE format('REVOKE ALL ON DOMAIN txsvc.bound_publisher FROM %I CASCADE', publisher);
    END IF;

    IF tenant IS NOT NULL OR topics IS NOT NULL THEN
        IF has_table_privilege(publisher, 'txsvc.published', 'INSERT') THEN
            RAISE EXCEPTION 'txsvc.grant_publish: the role % can write the tables of txsvc, so no binding would hold',
                publisher
                USING ERRCODE = 'invalid_parameter_value', HINT = 'Give the program a role of its own.';
        END IF;
        INSERT INTO txsvc.publishers VALUES (publisher, tenant, topics);
        EXECUTE format('GRANT USAGE ON DOMAIN txsvc.bound_publisher TO %I WITH GRANT OPTION', publisher);
        PERFORM txsvc.record_tenant(tenant);
    END IF;

    PERFORM txsvc.grant_publish(publisher);
END $$;

-- The same for any tenant.
CREATE FUNCTION txsvc.grant_publish(publisher name, topics text[]) RETURNS void
LANGUAGE sql AS $$
    SELECT txsvc.grant_publish($1, NULL, $2)
$$;

REVOKE ALL ON FUNCTION txsvc.grant_publish(name) FROM PUBLIC;
REVOKE ALL ON FUNCTION txsvc.grant_publish(name, text, text[]) FROM PUBLIC;
REVOKE ALL ON FUNCTION txsvc.grant_publish(name, text[]) FROM PUBLIC;
