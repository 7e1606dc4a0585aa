-- +goose Up
-- Reports whether a notification is safe for its transaction. PREPARE TRANSACTION
-- fails after one. COMMIT fails if the server's queue of notifications is full,
-- which a listener of any database can cause, and warns when it is half full.
-- +goose StatementBegin
CREATE FUNCTION txsvc.may_notify() RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN current_setting('max_prepared_transactions') = '0' AND pg_notification_queue_usage() < 0.5;
EXCEPTION WHEN insufficient_privilege OR feature_not_supported THEN
    RETURN false;
END $$;
-- +goose StatementEnd

-- Only the last step differs from migration 115.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.admit(caller name, topic text, shard_key text, body bytea, tag text, keys text[],
    properties jsonb, selector_arg jsonb, id text,
    OUT in_order boolean, OUT notifies boolean, OUT seed bigint, OUT origin bytea,
    OUT owner text, OUT parent text, OUT trace text)
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    proxied boolean;
    binds   boolean; -- some role has a binding
BEGIN
    IF has_function_privilege(caller,
            'txsvc.publish(text, text, bytea, text, text[], jsonb, jsonb, text)'::regprocedure::oid, 'EXECUTE') IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.publish: the role % may not publish', caller USING ERRCODE = 'insufficient_privilege';
    END IF;

    SELECT t.ordered, t.asleep, t.proxied, t.line_seed, t.origin, EXISTS (SELECT FROM txsvc.publishers)
        INTO in_order, notifies, proxied, seed, origin, binds FROM txsvc.topics t WHERE t.name = topic;
    IF in_order IS NULL THEN
        RAISE EXCEPTION 'txsvc.publish: topic % is not one that a service of this database has configured',
            coalesce(quote_literal(left(topic, 200)), 'null')
            USING ERRCODE = 'TX020', HINT = 'Add it to topics in the file of TXSVC_CONFIG. Then run txsvc migrate up, or start txsvc.';
    ELSIF coalesce(shard_key, '') = '' OR char_length(shard_key) > 255 OR strpos(shard_key, E'\x01') + strpos(shard_key, E'\x02') > 0 THEN
        RAISE EXCEPTION 'txsvc.publish: shard_key must have 1 to 255 characters, without U+0001 and U+0002' USING ERRCODE = 'TX021';
    ELSIF coalesce(length(body), 0) = 0 THEN
        RAISE EXCEPTION 'txsvc.publish: body must not be null or empty: RocketMQ has no empty messages' USING ERRCODE = 'TX022';
    ELSIF current_setting('transaction_read_only') = 'on' THEN
        RAISE EXCEPTION 'txsvc.publish: this transaction is read-only, so it cannot publish' USING ERRCODE = 'read_only_sql_transaction';
    ELSIF strpos(nullif(current_setting('txsvc.key_topics', true), ''), ',' || topic || ',') = 0 THEN -- the service sets it for an API key
        RAISE EXCEPTION 'txsvc.publish: the key may not use the topic %', topic USING ERRCODE = 'insufficient_privilege', CONSTRAINT = 'key_topics';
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
