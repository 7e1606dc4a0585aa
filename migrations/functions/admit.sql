-- Raises an error unless the caller may publish the message and the message is
-- valid. txsvc.publish_as and txsvc.schedule_as call it first.
--
-- It returns the topic's settings (in_order, notifies, seed, origin) and the
-- session's: the tenant (owner), the parent and the trace context.
--
-- Only functions with a fixed search_path call it, so it saves the cost of its
-- own SET clause.
CREATE FUNCTION txsvc.admit(
    caller name, topic text, shard_key text, body bytea, tag text, keys text[],
    properties jsonb, selector_arg jsonb, id text,
    OUT in_order boolean, OUT notifies boolean, OUT seed bigint, OUT origin bytea,
    OUT owner text, OUT parent text, OUT trace text
) RETURNS record
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    proxied boolean;
    numbers text;    -- the key_type of java_hash, or an empty text
    binds   boolean; -- some role has a binding
BEGIN
    IF has_function_privilege(caller,
            'txsvc.publish(text, text, bytea, text, text[], jsonb, jsonb, text)'::regprocedure::oid,
            'EXECUTE') IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.publish: the role % may not publish', caller
            USING ERRCODE = 'insufficient_privilege';
    END IF;

    SELECT t.ordered, t.asleep, t.proxied, t.key_seed, t.origin, EXISTS (SELECT FROM txsvc.publishers),
            split_part(split_part(t.selector, '{"type":"java_hash","key_type":"', 2), '"', 1)
        INTO in_order, notifies, proxied, seed, origin, binds, numbers
        FROM txsvc.topics t
        WHERE t.name = topic;

    IF in_order IS NULL THEN
        RAISE EXCEPTION 'txsvc.publish: topic % is not configured for this database',
            coalesce(quote_literal(left(topic, 200)), 'null')
            USING ERRCODE = 'TX020',
                HINT = 'Add it to topics in the file of TXSVC_CONFIG. Then run txsvc migrate up, or start txsvc. In a test, call txsvc.declare_topic.';
    ELSIF coalesce(shard_key, '') = '' OR char_length(shard_key) > 255
            OR strpos(shard_key, E'\x01') + strpos(shard_key, E'\x02') > 0 THEN
        RAISE EXCEPTION 'txsvc.publish: shard_key must have 1 to 255 characters, without U+0001 and U+0002'
            USING ERRCODE = 'TX021';
    ELSIF coalesce(length(body), 0) = 0 THEN
        RAISE EXCEPTION 'txsvc.publish: body must not be null or empty: RocketMQ has no empty messages'
            USING ERRCODE = 'TX022';
    ELSIF current_setting('transaction_read_only') = 'on' THEN
        RAISE EXCEPTION 'txsvc.publish: this transaction is read-only, so it cannot publish'
            USING ERRCODE = 'read_only_sql_transaction';
    -- The service sets txsvc.key_topics to the topics of the request's API key.
    ELSIF strpos(nullif(current_setting('txsvc.key_topics', true), ''), ',' || topic || ',') = 0 THEN
        RAISE EXCEPTION 'txsvc.publish: the key may not use the topic %', topic
            USING ERRCODE = 'insufficient_privilege', CONSTRAINT = 'key_topics';
    END IF;

    -- The selector java_hash with a key_type needs a number that Java can parse.
    IF numbers <> '' AND (CASE WHEN shard_key COLLATE "C" !~ '^(0|-?[1-9][0-9]*)$' THEN true
            WHEN numbers = 'int' THEN shard_key::numeric NOT BETWEEN -2147483648 AND 2147483647
            ELSE shard_key::numeric NOT BETWEEN -9223372036854775808 AND 9223372036854775807 END) THEN
        RAISE EXCEPTION 'txsvc.publish: shard_key must be a whole number of Java''s type %, without a plus sign or leading zeros (key_type)',
            numbers USING ERRCODE = 'TX021';
    END IF;

    -- Find the tenant.
    owner := nullif(current_setting('txsvc.tenant', true), '');
    parent := nullif(current_setting('txsvc.parent', true), '');
    IF binds OR txsvc.was_bound(caller) OR caller <> session_user AND txsvc.was_bound(session_user) THEN
        owner := txsvc.apply_binding(caller, topic, owner, parent);
        -- Neither SET ROLE nor a function of another role frees a session from its
        -- binding.
        IF caller <> session_user THEN
            owner := txsvc.apply_binding(session_user, topic, owner, parent);
        END IF;
    END IF;

    -- A small message without optional fields skips these calls.
    IF tag IS NOT NULL OR keys IS NOT NULL OR properties IS NOT NULL OR selector_arg IS NOT NULL
            OR id IS NOT NULL OR length(body) > 4000000
            OR octet_length(parent) > 319 OR strpos(parent, E'\x01') + strpos(parent, E'\x02') > 0
            OR getdatabaseencoding() <> 'UTF8' THEN
        IF selector_arg IS NOT NULL OR cardinality(keys) > 1000
                OR pg_column_size(properties #> '{}') > 1000 THEN
            PERFORM txsvc.check_sizes(keys, properties, selector_arg);
        END IF;
        -- Some encodings have characters that UTF-8 lacks. convert_to refuses them,
        -- because the service could not read the row.
        PERFORM txsvc.check_message(shard_key, body, tag, keys, properties, id, parent);
    END IF;

    IF proxied THEN
        PERFORM txsvc.check_proxied(shard_key, tag, keys, properties,
            concat(owner || '/', coalesce(id, repeat('0', 32))), parent);
    END IF;
    IF id IS NOT NULL OR owner IS NOT NULL THEN
        PERFORM txsvc.check_tenant(owner, id);
    END IF;

    -- A trace context that a message cannot carry is left out, and fails nothing.
    trace := nullif(current_setting('txsvc.traceparent', true), '');
    IF octet_length(trace) > 255 OR trace ~ '[^ -~]' THEN
        trace := NULL;
    END IF;

    -- The topic's row may date from when notifications worked.
    IF notifies THEN
        notifies := txsvc.may_notify();
    END IF;
END $$;

REVOKE ALL ON FUNCTION txsvc.admit FROM PUBLIC;
