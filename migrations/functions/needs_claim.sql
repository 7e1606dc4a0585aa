-- Is true for each id for which txsvc.claim_id may have something to do. It has one
-- condition for each step of that function.
--
-- PostgreSQL inlines this function into its callers, which fix the search_path.
CREATE FUNCTION txsvc.needs_claim(id text, message text) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT id LIKE '%/%' OR octet_length(id) = 32 OR current_setting(txsvc.cancel_setting(message), true) <> ''
$$;

REVOKE ALL ON FUNCTION txsvc.needs_claim FROM PUBLIC;
