-- +goose Up
-- Any service of a database can send a late or lost message, so each one has to know
-- whether the message's topic has id_in_keys: false.
ALTER TABLE txsvc.topics ADD COLUMN only_own_keys boolean NOT NULL DEFAULT false;

-- Lets txsvc.publish accept a topic in a database that no service has seen, as in a
-- test. It leaves a known topic alone. The seed is that of rows.LineSeed.
-- +goose StatementBegin
CREATE FUNCTION txsvc.declare_topic(topic text, ordered boolean DEFAULT false, key_type text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF (topic COLLATE "C" ~ '^[%|a-zA-Z0-9_-]{1,127}$') IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.declare_topic: topic must have 1 to 127 characters of a-z A-Z 0-9 _ - %% |' USING ERRCODE = 'invalid_parameter_value';
    ELSIF key_type NOT IN ('long', 'int') THEN
        RAISE EXCEPTION 'txsvc.declare_topic: key_type must be long, int or null' USING ERRCODE = 'invalid_parameter_value';
    END IF;

    INSERT INTO txsvc.senders (topic) VALUES (topic) ON CONFLICT DO NOTHING;
    INSERT INTO txsvc.topics (name, ordered, selector, line_seed)
        VALUES (topic, ordered, coalesce('{"type":"java_hash","key_type":"' || key_type || '"}', '{"type":"hash"}'),
            txsvc.line_lock(-3750763034362895579, chr(length(topic)) || topic))
        ON CONFLICT DO NOTHING;
END $$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.declare_topic FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.admit(caller name, topic text, shard_key text, body bytea, tag text, keys text[],
    properties jsonb, selector_arg jsonb, id text,
    OUT in_order boolean, OUT notifies boolean, OUT seed bigint, OUT origin bytea,
    OUT owner text, OUT parent text, OUT trace text)
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    proxied boolean;
    numbers text;    -- the key_type of java_hash, or an empty text
    binds   boolean; -- some role has a binding
BEGIN
    IF has_function_privilege(caller,
            'txsvc.publish(text, text, bytea, text, text[], jsonb, jsonb, text)'::regprocedure::oid, 'EXECUTE') IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.publish: the role % may not publish', caller USING ERRCODE = 'insufficient_privilege';
    END IF;

    SELECT t.ordered, t.asleep, t.proxied, t.line_seed, t.origin, EXISTS (SELECT FROM txsvc.publishers),
            split_part(split_part(t.selector, '{"type":"java_hash","key_type":"', 2), '"', 1)
        INTO in_order, notifies, proxied, seed, origin, binds, numbers FROM txsvc.topics t WHERE t.name = topic;
    IF in_order IS NULL THEN
        RAISE EXCEPTION 'txsvc.publish: topic % is not one that a service of this database has configured',
            coalesce(quote_literal(left(topic, 200)), 'null')
            USING ERRCODE = 'TX020', HINT = 'Add it to topics in the file of TXSVC_CONFIG. Then run txsvc migrate up, or start txsvc. In a test, call txsvc.declare_topic.';
    ELSIF coalesce(shard_key, '') = '' OR char_length(shard_key) > 255 OR strpos(shard_key, E'\x01') + strpos(shard_key, E'\x02') > 0 THEN
        RAISE EXCEPTION 'txsvc.publish: shard_key must have 1 to 255 characters, without U+0001 and U+0002' USING ERRCODE = 'TX021';
    ELSIF coalesce(length(body), 0) = 0 THEN
        RAISE EXCEPTION 'txsvc.publish: body must not be null or empty: RocketMQ has no empty messages' USING ERRCODE = 'TX022';
    ELSIF current_setting('transaction_read_only') = 'on' THEN
        RAISE EXCEPTION 'txsvc.publish: this transaction is read-only, so it cannot publish' USING ERRCODE = 'read_only_sql_transaction';
    ELSIF strpos(nullif(current_setting('txsvc.key_topics', true), ''), ',' || topic || ',') = 0 THEN -- the service sets it for an API key
        RAISE EXCEPTION 'txsvc.publish: the key may not use the topic %', topic USING ERRCODE = 'insufficient_privilege', CONSTRAINT = 'key_topics';
    END IF;

    IF numbers <> '' AND (CASE WHEN shard_key COLLATE "C" !~ '^(0|-?[1-9][0-9]*)$' THEN true
            WHEN numbers = 'int' THEN shard_key::numeric NOT BETWEEN -2147483648 AND 2147483647
            ELSE shard_key::numeric NOT BETWEEN -9223372036854775808 AND 9223372036854775807 END) THEN
        RAISE EXCEPTION 'txsvc.publish: shard_key must be a whole number of Java''s type %, without a plus sign or leading zeros (key_type)', numbers
            USING ERRCODE = 'TX021';
    END IF;

    owner := nullif(current_setting('txsvc.tenant', true), '');
    parent := nullif(current_setting('txsvc.parent', true), '');
    IF binds THEN
        owner := txsvc.apply_binding(caller, topic, owner, parent);
        IF caller <> session_user THEN -- neither SET ROLE nor a function of another role frees a session from its binding
            owner := txsvc.apply_binding(session_user, topic, owner, parent);
        END IF;
    END IF;

    IF tag IS NOT NULL OR keys IS NOT NULL OR properties IS NOT NULL OR selector_arg IS NOT NULL OR id IS NOT NULL OR length(body) > 4000000
            OR octet_length(parent) > 319 OR strpos(parent, E'\x01') + strpos(parent, E'\x02') > 0 OR getdatabaseencoding() <> 'UTF8' THEN
        IF selector_arg IS NOT NULL OR cardinality(keys) > 1000 OR pg_column_size(properties #> '{}') > 1000 THEN
            PERFORM txsvc.check_sizes(keys, properties, selector_arg);
        END IF;
        -- Some encodings have characters that UTF-8 lacks. convert_to refuses them, because the service could not read the row.
        PERFORM txsvc.check_message(shard_key, body, tag, keys, properties, id, parent);
    END IF;
    IF proxied THEN
        PERFORM txsvc.check_proxied(shard_key, tag, keys, properties, concat(owner || '/', coalesce(id, repeat('0', 32))), parent);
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
-- +goose StatementEnd

CREATE OR REPLACE VIEW txsvc.unsent AS
    SELECT substr(m.id, coalesce(length(m.tenant) + 2, 1)) AS id, m.topic, m.shard_key, m.tag, m.body, m.deliver_at, m.tenant, m.created_at,
        m.keys, m.properties
    FROM (SELECT coalesce(p.id, p.uniq_key) AS id, p.topic, p.shard_key, nullif(p.tag, '') AS tag, p.body,
            (SELECT coalesce(t.requested_at, t.deliver_at) FROM txsvc.transactions t WHERE p.reserved AND t.id = p.id) AS deliver_at, p.tenant, p.created_at,
            p.keys, p.properties
        FROM txsvc.published p
        UNION ALL
        SELECT t.id, t.topic, t.shard_key, nullif(t.tag, ''), coalesce(t.body, convert_to(coalesce(t.result::text, 'null'), 'UTF8')),
            coalesce(t.requested_at, t.deliver_at), t.tenant, t.created_at, t.keys, t.properties
        FROM txsvc.transactions t
        WHERE t.delivery = 'scheduled' OR t.delivery = 'pending' AND (t.broker <> '' OR t.lease_until IS NOT NULL)
        UNION ALL
        SELECT t.id, t.topic, t.shard_key, nullif(t.tag, ''), t.body, NULL, t.tenant, t.created_at, t.keys, t.properties
        FROM txsvc.producers p JOIN txsvc.transactions t ON left(t.uniq_key, 20) = p.prefix AND t.created_at >= p.visible_before
        WHERE t.delivery = 'tracked'
            AND (t.created_at >= coalesce(p.passed_before, p.visible_before) OR t.created_at = ANY (p.exceptions))) AS m;
