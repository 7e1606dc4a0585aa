-- Does the work of txsvc.publish, with the owner's rights. Each role may call it,
-- because it checks whether that role may call txsvc.publish.
--
-- A function with SECURITY DEFINER cannot find out which role has called it, so
-- the argument caller says it. PostgreSQL checks the domain txsvc.caller before
-- it changes to the function's owner, so no caller can name another role.
--
-- PL/pgSQL prepares each expression that it reaches again in each transaction, so
-- work that few messages need stands behind a short condition.
CREATE FUNCTION txsvc.publish_as(
    caller txsvc.caller, topic text, shard_key text, body bytea, tag text, keys text[],
    properties jsonb, selector_arg jsonb, id text
) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    at       timestamptz := clock_timestamp();
    in_order boolean;
    notifies boolean;
    origin   bytea;
    proxied  boolean;
    selector text;
    binds    boolean;
    owner    text; -- the tenant
    parent   text := nullif(current_setting('txsvc.parent', true), '');
    trace    text;
    key      bigint;
    seq      bigint;
    made     text; -- the generated id
    message  text; -- the id with its tenant, if it differs from made
    content  bytea;
    reused   boolean;
    unused   boolean; -- an assignment costs less than PERFORM
BEGIN
    SELECT t.ordered, t.asleep, t.origin, t.proxied, t.selector, EXISTS (SELECT FROM txsvc.publishers)
        INTO in_order, notifies, origin, proxied, selector, binds
        FROM txsvc.topics t
        WHERE t.name = topic;

    IF txsvc.is_plain_call(caller, shard_key, body, proxied, selector, binds) IS NOT TRUE THEN
        owner := txsvc.admit(caller, topic, shard_key, body, tag, keys, properties, selector_arg, id,
            proxied, selector, binds);
    ELSIF num_nonnulls(tag, keys, properties, selector_arg, parent) > 0 THEN
        IF NOT txsvc.has_plain_fields(tag, keys, properties, selector_arg, parent) THEN
            PERFORM txsvc.check_message(shard_key, body, tag, keys, properties, selector_arg, id, parent);
        END IF;
    END IF;

    IF current_setting('txsvc.traceparent', true) <> '' THEN
        trace := txsvc.trace_context();
    END IF;

    IF id IS NOT NULL THEN
        message := id;
        IF txsvc.needs_claim(id) THEN
            PERFORM txsvc.claim_id('txsvc.publish', caller, owner, id);
        END IF;
    END IF;

    -- Lock the key first, so that its sequence numbers are in the order of the commits.
    IF in_order THEN
        key := txsvc.key_lock(topic, shard_key);
        unused := txsvc.lock_key(key);
    END IF;
    seq := nextval('txsvc.seq');
    made := txsvc.message_id(origin, seq, at AT TIME ZONE 'UTC');
    IF owner IS NOT NULL THEN
        message := owner || '/' || coalesce(id, made);
    END IF;

    -- A chosen id needs a reservation. A retry finds its own, and publishes nothing.
    -- It has no generated id if its topic is gone.
    IF id IS NOT NULL THEN
        content := txsvc.fingerprint(jsonb_build_array(topic, shard_key, tag, keys, properties, selector_arg), body);
        LOOP
            INSERT INTO txsvc.transactions (
                    id, kind, state, delivery, tenant, topic, shard_key,
                    tag, keys, properties, fingerprint,
                    broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
                    created_at, decided_at, outbox)
                VALUES (
                    message, 'txsvc.publish', 'committed', 'pending', owner, topic, shard_key,
                    coalesce(tag, ''), keys, properties, content,
                    '', -1, '', '', coalesce(made, ''), -1, -1,
                    at, at, true)
                ON CONFLICT ON CONSTRAINT transactions_pkey DO NOTHING;
            EXIT WHEN FOUND;

            reused := txsvc.reuse_id(message, made, owner, topic, shard_key, tag, keys, properties, content, at);
            EXIT WHEN reused;
            IF NOT reused THEN
                RETURN id;
            END IF;
        END LOOP;
    END IF;

    INSERT INTO txsvc.published (
            topic, seq, uniq_key, id, reserved, ordered, parent, tenant,
            shard_key, tag, keys, properties, traceparent, selector_arg, body, created_at)
        VALUES (
            topic, seq, made, message, id IS NOT NULL, in_order, parent, owner,
            shard_key, tag, keys, properties, trace, selector_arg, body, at);

    -- The topic's row may date from when notifications worked.
    IF notifies THEN
        PERFORM pg_notify('txsvc_relay', '') WHERE txsvc.may_notify();
    END IF;

    RETURN coalesce(id, made);
END $$;
