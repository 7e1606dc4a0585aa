-- Is true only for a call in which txsvc.admit would find no mistake outside of the
-- optional fields and the parent, and no tenant. Each other call goes to txsvc.admit,
-- whose arguments these are. TestPlainCallsAreValid compares the two functions.
--
-- PostgreSQL inlines this function into its callers, which fix the search_path.
CREATE FUNCTION txsvc.is_plain_call(
    caller name, shard_key text, body bytea, proxied boolean, selector text, binds boolean
) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT NOT (proxied OR binds) AND selector NOT LIKE '%"key_type"%'
        AND txsvc.may_publish(caller) AND caller = session_user AND NOT txsvc.was_bound(caller)
        AND shard_key NOT LIKE ALL (ARRAY['', E'%\x01%', E'%\x02%', repeat('_', 256) || '%'])
        AND body <> '' AND length(body) <= 4000000
        AND concat(current_setting('txsvc.tenant', true), current_setting('txsvc.key_topics', true), -- both empty
            current_setting('transaction_read_only')) = 'off'
        AND txsvc.is_utf8()
$$;

REVOKE ALL ON FUNCTION txsvc.is_plain_call FROM PUBLIC;
