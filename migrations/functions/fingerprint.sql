-- Returns the fingerprint that tells a retry from another message with the same id.
-- Rows store it, so its result must never change.
--
-- PostgreSQL inlines this function into its callers, which fix the search_path.
CREATE FUNCTION txsvc.fingerprint(fields jsonb, body bytea) RETURNS bytea
LANGUAGE sql STABLE AS $$
    SELECT substring(sha256(convert_to(fields::text, 'UTF8') || body) FROM 1 FOR 16)
$$;

REVOKE ALL ON FUNCTION txsvc.fingerprint FROM PUBLIC;
