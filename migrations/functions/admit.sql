-- Raises an error unless the caller may publish the message and the message is
-- valid; txsvc.claim_id checks its id. It returns the message's tenant, or NULL.
--
-- proxied and selector come from the topic's row, and are NULL without a row. binds
-- says whether some role has a binding. txsvc.is_plain_call lets most calls skip this
-- function, so a new rule needs a condition there too.
--
-- Only functions with a fixed search_path call it, so it saves the cost of its
-- own SET clause.
CREATE FUNCTION txsvc.admit(
    caller name, topic text, shard_key text, body bytea, tag text, keys text[],
    properties jsonb, selector_arg jsonb, id text, proxied boolean, selector text, binds boolean
) RETURNS text
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    owner   text := nullif(current_setting('txsvc.tenant', true), '');
    parent  text := nullif(current_setting('txsvc.parent', true), '');
    numbers text; -- the key_type of java_hash, or an empty text
    unused  text; -- an assignment costs less than PERFORM
BEGIN
    IF txsvc.may_publish(caller) IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.publish: the role % may not publish', caller
            USING ERRCODE = 'insufficient_privilege';
    END IF;

    IF selector IS NULL THEN
        IF NOT txsvc.is_taken_id(caller, topic, id) THEN
            RAISE EXCEPTION 'txsvc.publish: topic % is not configured for this database',
                coalesce(quote_literal(left(topic, 200)), 'null')
                USING ERRCODE = 'TX020',
                    HINT = 'Add it to topics in the file of TXSVC_CONFIG. Then run txsvc migrate up, or start txsvc. In a test, call txsvc.declare_topic.';
        END IF;
        binds := true; -- unknown without the topic's row
    END IF;

    IF shard_key IS NULL OR char_length(shard_key) > 255 OR shard_key LIKE ANY (E'{"",%\x01%,%\x02%}') THEN
        RAISE EXCEPTION 'txsvc.publish: shard_key must have 1 to 255 characters, without U+0001 and U+0002'
            USING ERRCODE = 'TX021';
    ELSIF body IS NULL OR body = '' THEN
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
    IF selector LIKE '%"key_type"%' THEN
        numbers := split_part(split_part(selector, '{"type":"java_hash","key_type":"', 2), '"', 1);
        IF numbers <> '' AND (CASE WHEN shard_key COLLATE "C" !~ '^(0|-?[1-9][0-9]*)$' THEN true
                WHEN numbers = 'int' THEN shard_key::numeric NOT BETWEEN -2147483648 AND 2147483647
                ELSE shard_key::numeric NOT BETWEEN -9223372036854775808 AND 9223372036854775807 END)
                AND NOT txsvc.is_taken_id(caller, topic, id) THEN
            RAISE EXCEPTION 'txsvc.publish: shard_key must be a whole number of Java''s type %, without a plus sign or leading zeros (key_type)',
                numbers USING ERRCODE = 'TX021';
        END IF;
    END IF;

    IF binds OR txsvc.was_bound(caller) OR caller <> session_user AND txsvc.was_bound(session_user) THEN
        owner := txsvc.apply_binding(caller, topic, owner, parent);
        -- Neither SET ROLE nor a function of another role frees a session from its
        -- binding.
        IF caller <> session_user THEN
            owner := txsvc.apply_binding(session_user, topic, owner, parent);
        END IF;
    END IF;

    IF length(body) > 4000000 OR NOT txsvc.is_utf8() THEN
        PERFORM txsvc.check_message(shard_key, body, tag, keys, properties, selector_arg, id, parent);
    ELSIF num_nonnulls(tag, keys, properties, selector_arg, parent) > 0 THEN
        IF NOT txsvc.has_plain_fields(tag, keys, properties, selector_arg, parent) THEN
            PERFORM txsvc.check_message(shard_key, body, tag, keys, properties, selector_arg, id, parent);
        END IF;
    END IF;

    IF proxied THEN
        unused := txsvc.check_id(id); -- the proxy's rules would blame another field
        BEGIN
            unused := txsvc.check_proxied(shard_key, tag, keys, properties,
                concat(owner || '/', coalesce(id, repeat('0', 32))), parent);
        EXCEPTION WHEN SQLSTATE 'TX000' THEN -- each error of the class TX
            IF NOT txsvc.is_taken_id(caller, topic, id) THEN
                RAISE;
            END IF;
        END;
    END IF;

    IF owner IS NOT NULL THEN
        unused := txsvc.record_tenant(owner);
    END IF;

    RETURN owner;
END $$;

REVOKE ALL ON FUNCTION txsvc.admit FROM PUBLIC;
