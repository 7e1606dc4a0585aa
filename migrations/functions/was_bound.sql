-- Reports whether a role has the mark that txsvc.grant_publish gives with a
-- binding, or inherits it. Owners and superusers have every privilege, but no
-- binding holds for them.
--
-- Each message calls this function, so it has no SET clause, and PostgreSQL
-- inlines it.
CREATE FUNCTION txsvc.was_bound(publisher name) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT pg_catalog.has_type_privilege($1, 'txsvc.bound_publisher'::regtype::oid, 'USAGE WITH GRANT OPTION')
        AND NOT pg_catalog.has_table_privilege($1, 'txsvc.published'::regclass::oid, 'INSERT')
$$;

REVOKE ALL ON FUNCTION txsvc.was_bound FROM PUBLIC;
