-- Is true for each id for which txsvc.claim_id may have something to do.
-- TestPlainFieldsAreValid compares the two functions.
--
-- PostgreSQL inlines this function into its callers, which fix the search_path.
CREATE FUNCTION txsvc.needs_claim(id text) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT id !~ '^[0-~][!-.0-~]*$' -- it may be invalid, or have a slash
        OR octet_length(id) > 255 OR octet_length(id) = 32
        OR current_setting('txsvc.has_markers', true) = 'on'
$$;

REVOKE ALL ON FUNCTION txsvc.needs_claim FROM PUBLIC;
