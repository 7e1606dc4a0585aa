-- +goose Up
-- A cancel of a cancelled message only reads its row, so it waits for nobody and
-- fails no other transaction. It still frees the id for its own transaction: it
-- leaves a note, and the row is locked only if the transaction uses the id again.

-- Sets or removes this transaction's note about a message, and returns whether the
-- note was there. Notes are local settings, so a rollback to a savepoint removes
-- them. They are spread over 64 settings, because each change copies a whole value.
-- +goose StatementBegin
CREATE FUNCTION txsvc.swap_cancel_note(message text, noted boolean) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    hash      bigint := hashtextextended(message COLLATE "C", 0);
    setting   text := 'txsvc.cancelled_' || (hash & 63)::text;
    note      text := '<' || to_hex(hash) || '>';
    notes     text := coalesce(current_setting(setting, true), '');
    was_noted boolean := strpos(notes, note) > 0;
BEGIN
    IF noted <> was_noted THEN
        PERFORM set_config(setting, CASE WHEN noted THEN notes || note ELSE replace(notes, note, '') END, true);
    END IF;

    RETURN was_noted;
END $$;
-- +goose StatementEnd

-- Cancels the caller's message, and frees its id for this transaction. Returns false
-- if the message is on its way. The empty texts keep PostgreSQL on the primary key.
-- +goose StatementBegin
CREATE FUNCTION txsvc.cancel_row(caller name, message text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
BEGIN
    PERFORM FROM txsvc.transactions t
        WHERE t.id = message AND t.delivery || '' IN ('scheduled', 'none') AND t.deliver_at IS NOT NULL
            AND txsvc.is_own_message(caller, t.tenant, t.topic)
        FOR NO KEY UPDATE SKIP LOCKED;

    -- A statement that has waited keeps the row's lock even if the row no longer
    -- matches. Only a rollback releases that lock, so a wait needs a subtransaction.
    IF NOT FOUND THEN
        BEGIN
            PERFORM FROM txsvc.transactions t
                WHERE t.id = message AND t.delivery || '' IN ('scheduled', 'none') AND t.deliver_at IS NOT NULL
                    AND txsvc.is_own_message(caller, t.tenant, t.topic)
                FOR NO KEY UPDATE;
            IF NOT FOUND THEN
                RAISE SQLSTATE 'TX015';
            END IF;
        EXCEPTION WHEN SQLSTATE 'TX015' THEN
            RETURN false;
        END;
    END IF;

    UPDATE txsvc.transactions t
        SET delivery = 'none', cancelled_in = pg_current_xact_id(), line = NULL, selector_arg = NULL,
            decided_at = coalesce(t.decided_at, clock_timestamp()), body = CASE t.delivery WHEN 'none' THEN t.body END
        WHERE t.id = message;

    RETURN true;
END $$;
-- +goose StatementEnd

-- Finishes a cancel that has only left a note. Another transaction may have scheduled
-- the id again meanwhile; that message is cancelled, so the later move wins. Anybody
-- can write a note, so cancel_row checks the caller's rights again.
-- +goose StatementBegin
CREATE FUNCTION txsvc.free_cancelled_id(caller name, message text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF txsvc.swap_cancel_note(message, false) THEN
        PERFORM txsvc.cancel_row(caller, message);
    END IF;
END $$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.swap_cancel_note, txsvc.cancel_row, txsvc.free_cancelled_id FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.cancel_as(caller txsvc.caller, id text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_variable
DECLARE
    tenants text[] := ARRAY[nullif(current_setting('txsvc.tenant', true), '')];
    owner   text;
    message record;
BEGIN
    IF has_function_privilege(caller,
            'txsvc.publish(text, text, bytea, text, text[], jsonb, jsonb, text)'::regprocedure::oid, 'EXECUTE') IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.cancel: the role % may not publish', caller USING ERRCODE = 'insufficient_privilege';
    END IF;

    -- Without the setting, the tenant depends on the role's bindings and on the message's topic.
    IF tenants[1] IS NULL THEN
        tenants := tenants || ARRAY(SELECT p.tenant FROM txsvc.publishers p, to_regrole(quote_ident(p.name)) AS bound
            WHERE p.tenant IS NOT NULL AND (pg_has_role(caller, bound, 'USAGE') OR pg_has_role(session_user, bound, 'USAGE')));
    END IF;

    FOREACH owner IN ARRAY tenants LOOP
        SELECT t.id, t.tenant, t.topic, t.delivery INTO message FROM txsvc.transactions t
            WHERE t.id = concat(owner || '/', id) AND t.tenant IS NOT DISTINCT FROM owner AND t.deliver_at IS NOT NULL;
        CONTINUE WHEN NOT FOUND;
        CONTINUE WHEN NOT txsvc.is_own_message(caller, message.tenant, message.topic);

        IF message.delivery = 'none' THEN
            PERFORM txsvc.swap_cancel_note(message.id, true);
            RETURN true;
        END IF;

        RETURN message.delivery = 'scheduled' AND txsvc.cancel_row(caller, message.id);
    END LOOP;

    RETURN false;
END $$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.publish_as(caller txsvc.caller, topic text, shard_key text, body bytea, tag text, keys text[],
    properties jsonb, selector_arg jsonb, id text)
RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
    at       timestamptz := clock_timestamp();
    admitted record := txsvc.admit(caller, topic, shard_key, body, tag, keys, properties, selector_arg, id);
    place    bigint;
    made     text;
    message  text; -- the id, if it differs from made
    content  bytea;
BEGIN
    IF id IS NOT NULL THEN
        PERFORM txsvc.free_cancelled_id(caller, concat(admitted.owner || '/', id));
    END IF;

    IF admitted.in_order THEN
        PERFORM txsvc.take_line(txsvc.line_lock(admitted.seed, shard_key));
    END IF;
    place := nextval('txsvc.line');
    made := txsvc.message_id(admitted.origin, place, at AT TIME ZONE 'UTC');

    IF id IS NOT NULL OR admitted.owner IS NOT NULL THEN
        message := concat(admitted.owner || '/', coalesce(id, made));
    END IF;
    IF id IS NOT NULL THEN
        content := substring(sha256(convert_to(
            jsonb_build_array(topic, shard_key, tag, keys, properties, selector_arg)::text, 'UTF8') || body) FROM 1 FOR 16);
        IF NOT txsvc.reserve(message, made, admitted.owner, topic, shard_key, tag, keys, properties, content, at) THEN
            RETURN id;
        END IF;
    END IF;

    INSERT INTO txsvc.published (topic, n, uniq_key, id, reserved, ordered, parent, tenant, shard_key,
            tag, keys, properties, traceparent, selector_arg, body, created_at)
        VALUES (topic, place, made, message, id IS NOT NULL, admitted.in_order, admitted.parent, admitted.owner, shard_key,
            tag, keys, properties, admitted.trace, selector_arg, body, at);
    IF admitted.notifies THEN
        PERFORM pg_notify('txsvc_relay', '');
    END IF;

    RETURN coalesce(id, made);
END $$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.schedule_as(caller txsvc.caller, topic text, shard_key text, body bytea, deliver_at timestamptz,
    tag text, keys text[], properties jsonb, selector_arg jsonb, id text)
RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_variable
DECLARE
    admitted record := txsvc.admit(caller, topic, shard_key, body, tag, keys, properties, selector_arg, id);
    at       timestamptz := clock_timestamp();
    place    bigint := nextval('txsvc.line');
    chosen   text := coalesce(id, txsvc.message_id(admitted.origin, place, at AT TIME ZONE 'UTC'));
    message  text := concat(admitted.owner || '/', chosen);
    content  bytea;
    past     timestamptz := CASE WHEN deliver_at < at THEN greatest(deliver_at, '0001-01-02Z') END; -- the API has no earlier times
    outcome  text;
BEGIN
    IF deliver_at IS NULL OR NOT isfinite(deliver_at) THEN
        RAISE EXCEPTION 'txsvc.schedule: deliver_at must not be null or infinite' USING ERRCODE = 'TX031';
    ELSIF deliver_at > at + interval '87673 hours' THEN -- with three leap days, and an hour of daylight saving
        RAISE EXCEPTION 'txsvc.schedule: deliver_at must be at most ten years from now' USING ERRCODE = 'TX031';
    END IF;
    deliver_at := greatest(deliver_at, at);

    IF length(id) = 32 THEN
        IF EXISTS (SELECT FROM txsvc.topics t WHERE upper(encode(t.origin, 'hex')) = left(id, 12))
                AND NOT EXISTS (SELECT FROM txsvc.transactions t WHERE t.id = message AND t.deliver_at IS NOT NULL) THEN
            RAISE EXCEPTION 'txsvc.schedule: id was generated for another message' USING ERRCODE = 'TX028';
        END IF;
    END IF;

    -- The time is no part of the content, so a retry keeps the first time. The
    -- first word keeps txsvc.publish from taking the row for its own message.
    content := substring(sha256(convert_to(
        jsonb_build_array('schedule', topic, shard_key, tag, keys, properties, selector_arg)::text, 'UTF8') || body) FROM 1 FOR 16);

    IF id IS NOT NULL THEN
        PERFORM txsvc.free_cancelled_id(caller, message);
    END IF;

    INSERT INTO txsvc.transactions (id, kind, state, delivery, tenant, topic, shard_key, tag, keys, properties, fingerprint,
            broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, outbox,
            created_at, deliver_at, requested_at, line, parent, traceparent, selector_arg, body)
        VALUES (message, 'txsvc.publish', 'committed', 'scheduled', admitted.owner, topic, shard_key, coalesce(tag, ''), keys, properties, content,
            '', -1, '', '', '', -1, -1, true,
            at, deliver_at, past, place, admitted.parent, admitted.trace, selector_arg, body)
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
        UPDATE txsvc.transactions t SET delivery = 'scheduled', decided_at = NULL, deliver_at = deliver_at, requested_at = past, line = place,
                parent = admitted.parent, traceparent = admitted.trace, selector_arg = selector_arg, body = body
            WHERE t.id = message;
    END IF;

    IF past < at - interval '10 minutes' THEN
        RAISE WARNING 'txsvc.schedule: deliver_at is more than ten minutes in the past, so the message is sent now'
            USING ERRCODE = '01TX2', DETAIL = format('The time is %s.', past),
                HINT = format('A time without a zone is read in the time zone %s. Pass an interval, or a time with its zone.', current_setting('TimeZone'));
    END IF;

    -- An idle service finds later messages in time by itself.
    IF admitted.notifies AND deliver_at < at + interval '1 minute' THEN
        PERFORM pg_notify('txsvc_relay', '');
    END IF;

    RETURN chosen;
END $$;
-- +goose StatementEnd
