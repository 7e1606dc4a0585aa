-- Does the work of txsvc.publish, with the owner's rights. Each role may call it,
-- because txsvc.admit checks whether that role may call txsvc.publish.
--
-- A function with SECURITY DEFINER cannot find out which role has called it, so
-- the argument caller says it. PostgreSQL checks the domain txsvc.caller before
-- it changes to the function's owner, so no caller can name another role.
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
    admitted record := txsvc.admit(caller, topic, shard_key, body, tag, keys, properties, selector_arg, id);
    seq      bigint;
    made     text;
    message  text; -- the id, if it differs from made
    content  bytea;
BEGIN
    IF id IS NOT NULL THEN
        PERFORM txsvc.free_cancelled_id(caller, concat(admitted.owner || '/', id));
    END IF;

    -- Lock the key first, so that its sequence numbers are in the order of the commits.
    IF admitted.in_order THEN
        PERFORM txsvc.lock_key(txsvc.key_lock(admitted.seed, shard_key));
    END IF;
    seq := nextval('txsvc.seq');
    made := txsvc.message_id(admitted.origin, seq, at AT TIME ZONE 'UTC');

    -- A chosen id needs a reservation. A retry finds its own, and publishes nothing.
    IF id IS NOT NULL OR admitted.owner IS NOT NULL THEN
        message := concat(admitted.owner || '/', coalesce(id, made));
    END IF;
    IF id IS NOT NULL THEN
        content := substring(sha256(
            convert_to(jsonb_build_array(topic, shard_key, tag, keys, properties, selector_arg)::text, 'UTF8') || body
        ) FROM 1 FOR 16);
        IF NOT txsvc.reserve(message, made, admitted.owner, topic, shard_key, tag, keys, properties, content, at) THEN
            RETURN id;
        END IF;
    END IF;

    INSERT INTO txsvc.published (
            topic, seq, uniq_key, id, reserved, ordered, parent, tenant,
            shard_key, tag, keys, properties, traceparent, selector_arg, body, created_at)
        VALUES (
            topic, seq, made, message, id IS NOT NULL, admitted.in_order, admitted.parent, admitted.owner,
            shard_key, tag, keys, properties, admitted.trace, selector_arg, body, at);

    IF admitted.notifies THEN
        PERFORM pg_notify('txsvc_relay', '');
    END IF;

    RETURN coalesce(id, made);
END $$;
