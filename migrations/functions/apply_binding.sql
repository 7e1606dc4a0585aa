-- Returns the tenant for which a role publishes a message, or raises TX030 if the
-- role's binding forbids the message. wanted and parent are the session's
-- settings txsvc.tenant and txsvc.parent.
--
-- A binding is a row of txsvc.publishers. It limits a role to one tenant or to
-- some topics.
CREATE FUNCTION txsvc.apply_binding(
    publisher name, topic text, wanted text, parent text
) RETURNS text
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
DECLARE
    bindings txsvc.publishers[];
    b        txsvc.publishers;
    allowed  boolean := false;
    chosen   text := wanted;
    wrong    text;
    unbound  name;
BEGIN
    -- No binding holds for a role that can write the table, such as the service's.
    IF has_table_privilege(publisher, 'txsvc.published'::regclass::oid, 'INSERT') THEN
        RETURN wanted;
    END IF;

    -- A role without a binding of its own has those of the roles whose rights it
    -- inherits.
    bindings := ARRAY(SELECT p FROM txsvc.publishers p WHERE p.name = publisher);
    IF cardinality(bindings) = 0 THEN
        -- A role with the mark of a binding but without a row has lost its limits.
        IF txsvc.was_bound(publisher) THEN
            SELECT pg_get_userbyid(a.grantee) INTO unbound FROM pg_type t, aclexplode(t.typacl) a
                WHERE t.oid = 'txsvc.bound_publisher'::regtype AND a.is_grantable AND a.grantor = t.typowner
                    AND a.grantee <> t.typowner AND pg_has_role(publisher, a.grantee, 'USAGE')
                    AND NOT EXISTS (SELECT FROM txsvc.publishers p WHERE p.name = pg_get_userbyid(a.grantee));
            IF FOUND THEN
                RAISE EXCEPTION 'txsvc.publish: the role % has lost its binding, as after a rename or a restore without rows',
                    unbound USING ERRCODE = 'TX030',
                        HINT = 'As the owner of the schema, call txsvc.grant_publish with its tenant or topics again. To lift its limits, pass tenant => null.';
            END IF;
        END IF;

        bindings := ARRAY(WITH RECURSIVE inherited (id) AS (
                SELECT to_regrole(quote_ident(publisher))::oid
                UNION SELECT m.roleid FROM inherited i JOIN pg_auth_members m ON m.member = i.id
                    WHERE pg_has_role(publisher, m.roleid, 'USAGE'))
            SELECT p FROM txsvc.publishers p
                WHERE p.name = ANY (ARRAY(SELECT pg_get_userbyid(id) FROM inherited)));
    END IF;

    -- One binding that allows the message is enough.
    FOREACH b IN ARRAY bindings LOOP
        IF topic <> ALL (b.topics) THEN
            wrong := format('may not publish to the topic %s', topic);
        ELSIF wanted <> b.tenant THEN
            wrong := format('may publish only for the tenant %s', b.tenant);
        ELSIF NOT starts_with(parent, b.tenant || '/') THEN
            wrong := format('may only have a txsvc.parent that begins with %s/', b.tenant);
        ELSIF allowed AND chosen IS DISTINCT FROM coalesce(wanted, b.tenant) THEN
            RAISE EXCEPTION 'txsvc.publish: the role % has several tenants, so the setting txsvc.tenant has to name one',
                publisher USING ERRCODE = 'TX030';
        ELSE
            allowed := true;
            chosen := coalesce(wanted, b.tenant);
        END IF;
    END LOOP;

    IF wrong IS NOT NULL AND NOT allowed THEN
        RAISE EXCEPTION 'txsvc.publish: the role % %', publisher, wrong USING ERRCODE = 'TX030';
    END IF;

    RETURN chosen;
END $$;

REVOKE ALL ON FUNCTION txsvc.apply_binding FROM PUBLIC;
