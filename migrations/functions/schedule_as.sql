-- Does the work of txsvc.schedule, with the owner's rights. Each role may call
-- it, because txsvc.admit checks whether that role may call txsvc.publish.
-- publish_as.sql explains the type of caller.
--
-- The message gets its message id, its queue and its sequence number when it is
-- due; see package scheduled.
CREATE FUNCTION txsvc.schedule_as(
    caller txsvc.caller, topic text, shard_key text, body bytea, deliver_at timestamptz,
    tag text, keys text[], properties jsonb, selector_arg jsonb, id text
) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    admitted record := txsvc.admit(caller, topic, shard_key, body, tag, keys, properties, selector_arg, id);
    at       timestamptz := clock_timestamp();
    seq      bigint := nextval('txsvc.seq');
    chosen   text := coalesce(id, txsvc.message_id(admitted.origin, seq, at AT TIME ZONE 'UTC'));
    message  text := concat(admitted.owner || '/', chosen);
    content  bytea;
    -- The requested time, if it has passed. The API cannot show times before the year 1.
    past     timestamptz := CASE WHEN deliver_at < at THEN greatest(deliver_at, '0001-01-02Z') END;
    outcome  text;
BEGIN
    IF deliver_at IS NULL OR NOT isfinite(deliver_at) THEN
        RAISE EXCEPTION 'txsvc.schedule: deliver_at must not be null or infinite' USING ERRCODE = 'TX031';
    -- Ten years have up to three leap days, and an hour of daylight saving.
    ELSIF deliver_at > at + interval '87673 hours' THEN
        RAISE EXCEPTION 'txsvc.schedule: deliver_at must be at most ten years from now'
            USING ERRCODE = 'TX031';
    END IF;
    deliver_at := greatest(deliver_at, at);

    -- A generated id is recognized by its beginning, as in txsvc.reserve.
    IF length(id) = 32 THEN
        IF EXISTS (SELECT FROM txsvc.topics t WHERE upper(encode(t.origin, 'hex')) = left(id, 12))
                AND NOT EXISTS (SELECT FROM txsvc.transactions t WHERE t.id = message AND t.deliver_at IS NOT NULL) THEN
            RAISE EXCEPTION 'txsvc.schedule: id was generated for another message' USING ERRCODE = 'TX028';
        END IF;
    END IF;

    -- The time is no part of the content, so a retry keeps the first time. The
    -- first word keeps txsvc.publish from taking the row for its own message.
    content := substring(sha256(convert_to(
        jsonb_build_array('schedule', topic, shard_key, tag, keys, properties, selector_arg)::text, 'UTF8')
            || body) FROM 1 FOR 16);

    IF id IS NOT NULL THEN
        PERFORM txsvc.free_cancelled_id(caller, message);
    END IF;

    INSERT INTO txsvc.transactions (
            id, kind, state, delivery, tenant, topic, shard_key,
            tag, keys, properties, fingerprint,
            broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, outbox,
            created_at, deliver_at, requested_at, seq, parent, traceparent, selector_arg, body)
        VALUES (
            message, 'txsvc.publish', 'committed', 'scheduled', admitted.owner, topic, shard_key,
            coalesce(tag, ''), keys, properties, content,
            '', -1, '', '', '', -1, -1, true,
            at, deliver_at, past, seq, admitted.parent, admitted.trace, selector_arg, body)
        ON CONFLICT ON CONSTRAINT transactions_pkey DO NOTHING;

    -- txsvc.reserve tells a retry from another message, and takes over a row whose id is free.
    IF NOT FOUND THEN
        IF NOT txsvc.reserve(message, '', admitted.owner, topic, shard_key, tag, keys, properties, content, at) THEN
            SELECT t.delivery INTO outcome FROM txsvc.transactions t WHERE t.id = message;
            IF outcome = 'none' THEN
                RAISE WARNING 'txsvc.schedule: the message with this id stays cancelled; to send it, call txsvc.cancel and then txsvc.schedule in one transaction'
                    USING ERRCODE = '01TX1';
            ELSIF outcome <> 'scheduled' AND past IS NULL THEN
                RAISE WARNING 'txsvc.schedule: the message with this id is already sent or on its way; to send another one, use a new id'
                    USING ERRCODE = '01TX1';
            END IF;
            RETURN chosen;
        END IF;

        UPDATE txsvc.transactions t
            SET delivery = 'scheduled', decided_at = NULL, deliver_at = deliver_at, requested_at = past, seq = seq,
                parent = admitted.parent, traceparent = admitted.trace, selector_arg = selector_arg, body = body
            WHERE t.id = message;
    END IF;

    IF past < at - interval '10 minutes' THEN
        RAISE WARNING 'txsvc.schedule: deliver_at is more than ten minutes in the past, so the message is sent now'
            USING ERRCODE = '01TX2', DETAIL = format('The time is %s.', past),
                HINT = format('A time without a zone is read in the time zone %s. Pass an interval, or a time with its zone.',
                current_setting('TimeZone'));
    END IF;

    -- An idle service finds later messages in time by itself.
    IF admitted.notifies AND deliver_at < at + interval '1 minute' THEN
        PERFORM pg_notify('txsvc_relay', '');
    END IF;

    RETURN chosen;
END $$;
