-- Returns the session's trace context. One that a message cannot carry is left out,
-- and fails nothing.
--
-- PostgreSQL inlines this function into its callers, which fix the search_path.
CREATE FUNCTION txsvc.trace_context() RETURNS text
LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN octet_length(current_setting('txsvc.traceparent', true)) BETWEEN 1 AND 255
            AND current_setting('txsvc.traceparent', true) !~ '[^ -~]'
        THEN current_setting('txsvc.traceparent', true) END
$$;

REVOKE ALL ON FUNCTION txsvc.trace_context FROM PUBLIC;
