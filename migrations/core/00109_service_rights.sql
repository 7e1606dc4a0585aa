-- +goose Up
-- The SQL of kinds runs with the service's role, so that role must not be able to rewrite audit records. It can end a record that has
-- begun, and delete records after audit.LeastAge; the trigger allows a day less, because days differ in length. The owner can do all.
-- +goose StatementBegin
CREATE FUNCTION txsvc.protect_audit() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF pg_has_role((SELECT relowner FROM pg_class WHERE oid = TG_RELID), 'USAGE')
            OR TG_OP = 'DELETE' AND OLD.at < clock_timestamp() - interval '89 days'
            OR TG_OP = 'UPDATE' AND OLD.outcome = 'begun' AND to_jsonb(NEW) - 'outcome' - 'status' = to_jsonb(OLD) - 'outcome' - 'status' THEN
        RETURN NULL;
    END IF;
    RAISE EXCEPTION 'only the owner of txsvc.audit can change a record, or delete it within 90 days' USING ERRCODE = 'insufficient_privilege';
END $$;
-- +goose StatementEnd
CREATE TRIGGER protect_audit AFTER UPDATE OR DELETE ON txsvc.audit FOR EACH ROW EXECUTE FUNCTION txsvc.protect_audit();

-- Takes from the service's role the rights to change what it only reads: API keys, the bindings of publishers, and the lists of
-- migrations. txsvc migrate grants calls it.
-- +goose StatementBegin
CREATE FUNCTION txsvc.restrict_service(service name) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    own regclass;
BEGIN
    FOR own IN SELECT oid FROM pg_class WHERE relnamespace = 'txsvc'::regnamespace AND NOT pg_has_role(service, relowner, 'USAGE')
            AND relname IN ('api_keys', 'publishers', 'migrations_core', 'migrations_example') LOOP
        EXECUTE format('REVOKE INSERT, UPDATE, DELETE, TRUNCATE, TRIGGER ON %s FROM %I', own, service);
    END LOOP;
    IF NOT pg_has_role(service, (SELECT relowner FROM pg_class WHERE oid = 'txsvc.audit'::regclass), 'USAGE') THEN
        EXECUTE format('REVOKE TRUNCATE, TRIGGER ON txsvc.audit FROM %I', service);
    END IF;
END $$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.restrict_service FROM PUBLIC;

-- If txsvc migrate grants has run before there were functions to call, it has left its roles in txsvc.pending_roles. The table is
-- created inside this block, so that the repair of a restored database does not take it for a sign of this migration.
-- +goose StatementBegin
DO $$
BEGIN
    CREATE TABLE IF NOT EXISTS txsvc.pending_roles (name name NOT NULL, job text NOT NULL);
    PERFORM txsvc.grant_publish(name) FROM txsvc.pending_roles JOIN pg_roles ON rolname = name WHERE job = 'publisher';
    PERFORM txsvc.restrict_service(name) FROM txsvc.pending_roles JOIN pg_roles ON rolname = name WHERE job = 'service';
    DROP TABLE txsvc.pending_roles;
END $$;
-- +goose StatementEnd
