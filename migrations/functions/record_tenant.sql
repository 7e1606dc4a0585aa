-- Checks the name of a tenant, and records the tenant.
--
-- Only functions with a fixed search_path call it.
CREATE FUNCTION txsvc.record_tenant(owner text) RETURNS void
LANGUAGE plpgsql STRICT AS $$
BEGIN
    IF owner !~ '^[a-z0-9][a-z0-9._-]*$' OR octet_length(owner) > 63 THEN
        RAISE EXCEPTION 'txsvc.publish: the setting txsvc.tenant is not the name of a tenant'
            USING ERRCODE = 'TX027';
    END IF;

    PERFORM FROM txsvc.tenants t WHERE t.name = owner LIMIT 1;
    IF NOT FOUND THEN
        INSERT INTO txsvc.tenants (name) VALUES (owner) ON CONFLICT DO NOTHING;
    END IF;
END $$;

REVOKE ALL ON FUNCTION txsvc.record_tenant FROM PUBLIC;
