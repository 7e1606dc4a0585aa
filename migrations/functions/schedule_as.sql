-- Does the work of txsvc.schedule, with the owner's rights. Each role may call
-- it, because it checks whether that role may call txsvc.publish.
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
    at       timestamptz := clock_timestamp();
    past     timestamptz; -- the requested time, if it has passed
    notifies boolean;
    origin   bytea;
    proxied  boolean;
    selector text;
    binds    boolean;
    owner    text; -- the tenant
    parent   text := nullif(current_setting('txsvc.parent', true), '');
    trace    text;
    seq      bigint;
    message  text; -- the id with its tenant
    content  bytea;
    reused   boolean;
    outcome  text;
BEGIN
    SELECT t.asleep, t.origin, t.proxied, t.selector, EXISTS (SELECT FROM txsvc.publishers)
        INTO notifies, origin, proxied, selector, binds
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

    IF deliver_at IS NULL OR NOT isfinite(deliver_at) THEN
        RAISE EXCEPTION 'txsvc.schedule: deliver_at must not be null or infinite' USING ERRCODE = 'TX031';
    -- Ten years have up to three leap days, and an hour of daylight saving.
    ELSIF deliver_at > at + interval '87673 hours' THEN
        RAISE EXCEPTION 'txsvc.schedule: deliver_at must be at most ten years from now'
            USING ERRCODE = 'TX031';
    ELSIF deliver_at < at THEN
        past := greatest(deliver_at, '0001-01-02Z'); -- the API cannot show earlier times
        deliver_at := at;
    END IF;

    seq := nextval('txsvc.seq');
    IF id IS NULL THEN
        id := txsvc.message_id(origin, seq, at AT TIME ZONE 'UTC');
    ELSIF txsvc.needs_claim(id) THEN
        PERFORM txsvc.claim_id('txsvc.schedule', caller, owner, id);
    END IF;
    message := coalesce(owner || '/' || id, id);

    -- The time is no part of the content, so a retry keeps the first time. The
    -- first word keeps txsvc.publish from taking the row for its own message.
    content := txsvc.fingerprint(jsonb_build_array('schedule', topic, shard_key, tag, keys, properties, selector_arg), body);

    LOOP
        INSERT INTO txsvc.transactions (
                id, kind, state, delivery, tenant, topic, shard_key,
                tag, keys, properties, fingerprint,
                broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, outbox,
                created_at, deliver_at, requested_at, seq, parent, traceparent, selector_arg, body)
            VALUES (
                message, 'txsvc.publish', 'committed', 'scheduled', owner, topic, shard_key,
                coalesce(tag, ''), keys, properties, content,
                '', -1, '', '', '', -1, -1, true,
                at, deliver_at, past, seq, parent, trace, selector_arg, body)
            ON CONFLICT ON CONSTRAINT transactions_pkey DO NOTHING;
        EXIT WHEN FOUND;

        reused := txsvc.reuse_id(message, '', owner, topic, shard_key, tag, keys, properties, content, at);
        IF reused THEN
            UPDATE txsvc.transactions t
                SET delivery = 'scheduled', decided_at = NULL, deliver_at = deliver_at, requested_at = past, seq = seq,
                    parent = parent, traceparent = trace, selector_arg = selector_arg, body = body
                WHERE t.id = message;
            EXIT;
        ELSIF NOT reused THEN
            SELECT t.delivery INTO outcome FROM txsvc.transactions t WHERE t.id = message;
            IF outcome = 'none' THEN
                RAISE WARNING 'txsvc.schedule: the message with this id stays cancelled; to send it, call txsvc.cancel and then txsvc.schedule in one transaction'
                    USING ERRCODE = '01TX1';
            ELSIF outcome <> 'scheduled' AND past IS NULL THEN
                RAISE WARNING 'txsvc.schedule: the message with this id is already sent or on its way; to send another one, use a new id'
                    USING ERRCODE = '01TX1';
            END IF;
            RETURN id;
        END IF;
    END LOOP;

    IF past < at - interval '10 minutes' THEN
        RAISE WARNING 'txsvc.schedule: deliver_at is more than ten minutes in the past, so the message is sent now'
            USING ERRCODE = '01TX2', DETAIL = format('The time is %s.', past),
                HINT = format('A time without a zone is read in the time zone %s. Pass an interval, or a time with its zone.',
                current_setting('TimeZone'));
    END IF;

    -- An idle service finds later messages in time by itself.
    IF notifies AND deliver_at < at + interval '1 minute' THEN
        PERFORM pg_notify('txsvc_relay', '') WHERE txsvc.may_notify();
    END IF;

    RETURN id;
END $$;
