-- Reports whether a role may publish, schedule and cancel. PostgreSQL inlines this
-- function into its callers, which fix the search_path.
CREATE FUNCTION txsvc.may_publish(caller name) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT has_function_privilege(caller,
        'txsvc.publish(text, text, bytea, text, text[], jsonb, jsonb, text)'::regprocedure::oid, 'EXECUTE')
$$;

REVOKE ALL ON FUNCTION txsvc.may_publish FROM PUBLIC;
