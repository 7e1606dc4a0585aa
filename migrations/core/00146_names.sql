-- +goose Up
-- +txsvc wait for open transactions
-- Gives the database the words of the code. Only the catalog changes.

-- These locks stop no publisher. Waiting for them cancels an autovacuum.
LOCK TABLE txsvc.topics, txsvc.published, txsvc.transactions, txsvc.held_lines, txsvc.senders, txsvc.producers
    IN SHARE UPDATE EXCLUSIVE MODE;

-- Close the gate of migration 145. Calls wait for less than the second after which
-- PostgreSQL looks for deadlocks, and may then fail one of them.
SET LOCAL lock_timeout = '800ms';
LOCK TABLE txsvc.topics IN ACCESS EXCLUSIVE MODE;

-- Only readers can still hold the other tables, and one of them may wait at the gate.
SET LOCAL lock_timeout = '20ms';

ALTER SEQUENCE txsvc.line RENAME TO seq;
ALTER TABLE txsvc.transactions RENAME COLUMN line TO seq;
ALTER TABLE txsvc.published RENAME COLUMN n TO seq;
ALTER TABLE txsvc.senders RENAME COLUMN places TO seqs;
ALTER TABLE txsvc.producers RENAME COLUMN settled_before TO ended_before;
ALTER TABLE txsvc.topics RENAME COLUMN line_seed TO key_seed;
ALTER TABLE txsvc.held_lines RENAME COLUMN line TO key;
ALTER TABLE txsvc.held_lines RENAME TO held_keys;
ALTER INDEX txsvc.held_lines_pkey RENAME TO held_keys_pkey;
ALTER INDEX IF EXISTS txsvc.published_lines RENAME TO published_keys;
ALTER INDEX IF EXISTS txsvc.transactions_lines RENAME TO transactions_keys;

-- PostgreSQL cannot rename a parameter, so these two are created again.
ALTER FUNCTION txsvc.message_id RENAME TO old_message_id;
ALTER FUNCTION txsvc.require_new_id RENAME TO old_require_new_id;


-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.admit(caller name, topic text, shard_key text, body bytea, tag text, keys text[], properties jsonb, selector_arg jsonb, id text, OUT in_order boolean, OUT notifies boolean, OUT seed bigint, OUT origin bytea, OUT owner text, OUT parent text, OUT trace text)
 RETURNS record
 LANGUAGE plpgsql
AS $function$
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
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.cancel_as(caller txsvc.caller, id text)
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
#variable_conflict use_variable
DECLARE
    tenants text[] := ARRAY[nullif(current_setting('txsvc.tenant', true), '')];
    owner   text;
    message record;
BEGIN
    IF has_function_privilege(caller,
            'txsvc.publish(text, text, bytea, text, text[], jsonb, jsonb, text)'::regprocedure::oid,
            'EXECUTE') IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.cancel: the role % may not publish', caller
            USING ERRCODE = 'insufficient_privilege';
    END IF;

    -- Without the setting, the tenant depends on the role's bindings and on the message's topic.
    IF tenants[1] IS NULL THEN
        tenants := tenants || ARRAY(
            SELECT p.tenant FROM txsvc.publishers p, to_regrole(quote_ident(p.name)) AS bound
            WHERE p.tenant IS NOT NULL
                AND (pg_has_role(caller, bound, 'USAGE') OR pg_has_role(session_user, bound, 'USAGE')));
    END IF;

    FOREACH owner IN ARRAY tenants LOOP
        SELECT t.id, t.tenant, t.topic, t.delivery INTO message FROM txsvc.transactions t
            WHERE t.id = concat(owner || '/', id) AND t.tenant IS NOT DISTINCT FROM owner
                AND t.deliver_at IS NOT NULL;
        CONTINUE WHEN NOT FOUND;
        CONTINUE WHEN NOT txsvc.is_own_message(caller, message.tenant, message.topic);

        -- A repeated cancel only reads the row, so it waits for nobody and fails no other
        -- transaction. Its marker still frees the id for this transaction; see
        -- txsvc.free_cancelled_id.
        IF message.delivery = 'none' THEN
            PERFORM txsvc.swap_cancel_marker(message.id, true);
            RETURN true;
        END IF;

        RETURN message.delivery = 'scheduled' AND txsvc.cancel_row(caller, message.id);
    END LOOP;

    RETURN false;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.cancel_row(caller name, message text)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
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
                WHERE t.id = message AND t.delivery || '' IN ('scheduled', 'none')
                    AND t.deliver_at IS NOT NULL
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
        SET delivery = 'none', cancelled_in = pg_current_xact_id(), seq = NULL, selector_arg = NULL,
            decided_at = coalesce(t.decided_at, clock_timestamp()),
            body = CASE t.delivery WHEN 'none' THEN t.body END
        WHERE t.id = message;

    RETURN true;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.declare_topic(topic text, ordered boolean DEFAULT false, key_type text DEFAULT NULL::text)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
    IF (topic COLLATE "C" ~ '^[%|a-zA-Z0-9_-]{1,127}$') IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.declare_topic: topic must have 1 to 127 characters of a-z A-Z 0-9 _ - %% |'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF key_type NOT IN ('long', 'int') THEN
        RAISE EXCEPTION 'txsvc.declare_topic: key_type must be long, int or null'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;

    INSERT INTO txsvc.senders (topic) VALUES (topic) ON CONFLICT DO NOTHING;
    INSERT INTO txsvc.topics (name, ordered, selector, key_seed)
        VALUES (topic, ordered,
            coalesce('{"type":"java_hash","key_type":"' || key_type || '"}', '{"type":"hash"}'),
            txsvc.key_lock(-3750763034362895579, chr(length(topic)) || topic))
        ON CONFLICT DO NOTHING;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.flush()
 RETURNS boolean
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
AS $function$
DECLARE
    address tid;
BEGIN
    PERFORM pg_logical_emit_message(true, 'txsvc', '');
    RETURN true;
EXCEPTION WHEN OTHERS THEN
    INSERT INTO txsvc.flushes DEFAULT VALUES RETURNING ctid INTO address;
    DELETE FROM txsvc.flushes WHERE ctid = address;
    RETURN true;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.free_cancelled_id(caller name, message text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
BEGIN
    IF txsvc.swap_cancel_marker(message, false) THEN
        PERFORM txsvc.cancel_row(caller, message);
    END IF;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.hold_key_by_row(key bigint)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
    -- Tells txsvc.lock_key in other sessions to look for rows.
    PERFORM pg_advisory_xact_lock_shared(7819002, 0);
    IF txsvc.insert_held_key(key) THEN
        -- One expression takes and releases the lock, so that no cancellation can come in between.
        IF (CASE WHEN pg_try_advisory_lock(key) THEN NOT pg_advisory_unlock(key) ELSE true END) THEN
            RAISE SQLSTATE 'TX015';
        END IF;
    END IF;
    RETURN true;
EXCEPTION WHEN SQLSTATE 'TX015' THEN
    RETURN false;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.insert_held_key(wanted bigint)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET enable_tidscan TO 'on'
AS $function$
DECLARE
    setting text := 'txsvc.held_keys_' || (wanted & 255);
    held    text := coalesce(current_setting(setting, true), '');
    entry   text := lpad(to_hex(wanted), 17);
    address tid;
BEGIN
    IF strpos(held, entry) > 0 THEN
        RETURN false;
    END IF;

    -- The row is deleted at once. Another insert still waits until this transaction ends.
    INSERT INTO txsvc.held_keys VALUES (wanted, pg_current_xact_id())
        ON CONFLICT (key) DO UPDATE SET holder = excluded.holder RETURNING ctid INTO address;
    DELETE FROM txsvc.held_keys WHERE ctid = address;

    held := set_config(setting, held || entry, true);
    RETURN true;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.key_lock(seed bigint, shard_key text)
 RETURNS bigint
 LANGUAGE plpgsql
 IMMUTABLE STRICT
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
DECLARE
    bytes bytea := convert_to(shard_key, 'UTF8');
    high  bigint := (seed >> 32) & 4294967295;
    low   bigint := seed & 4294967295;
BEGIN
    FOR i IN 0 .. length(bytes) - 1 LOOP
        low := low # get_byte(bytes, i);
        high := (high * 435 + ((low * 435) >> 32) + (low << 8)) & 4294967295;
        low := (low * 435) & 4294967295;
    END LOOP;
    RETURN (high << 32) | low;
END $function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.key_lock(bigint,text) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.lock_key(key bigint)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
    locked text := coalesce(pg_catalog.current_setting('txsvc.locked_keys', true), '');
    entry  text := pg_catalog.lpad(pg_catalog.to_hex(key), 17);
    unused text; -- an assignment costs less than PERFORM
BEGIN
    IF pg_catalog.strpos(locked, entry) = 0 THEN
        IF pg_catalog.octet_length(locked) < 64 * 17 THEN
            unused := pg_catalog.set_config('txsvc.locked_keys', locked || entry, true);
        ELSIF txsvc.hold_key_by_row(key) THEN
            RETURN;
        END IF;
    END IF;

    unused := pg_catalog.pg_advisory_xact_lock(key);

    -- If any transaction locks keys by rows, wait for this key's row too; see
    -- txsvc.hold_key_by_row.
    IF (CASE WHEN pg_catalog.pg_try_advisory_lock(7819002, 0)
            THEN NOT pg_catalog.pg_advisory_unlock(7819002, 0) ELSE true END) THEN
        PERFORM txsvc.insert_held_key(key);
    END IF;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.message_id(origin bytea, seq bigint, utc timestamp without time zone)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
RETURN upper(encode(((origin || int4send(((seq >> 16))::integer)) || SUBSTRING(int8send(((((date_part('epoch'::text, (utc - date_trunc('month'::text, utc))) * (1000)::double precision))::bigint << 16) | (seq & (65535)::bigint))) FROM 3)), 'hex'::text));
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.publish_as(caller txsvc.caller, topic text, shard_key text, body bytea, tag text, keys text[], properties jsonb, selector_arg jsonb, id text)
 RETURNS text
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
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
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.require_new_id(wanted text, seq bigint)
 RETURNS void
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
AS $function$
BEGIN
    IF seq IS NOT NULL THEN
        PERFORM FROM txsvc.published p
        WHERE p.topic = ANY (ARRAY(SELECT t.name FROM txsvc.topics t ORDER BY t.name)) AND p.seq = require_new_id.seq
            AND coalesce(p.id, p.uniq_key) = wanted;
    END IF;
    IF NOT FOUND THEN
        PERFORM FROM txsvc.transactions t WHERE t.id = wanted AND NOT t.abandoned;
    END IF;

    IF FOUND THEN
        RAISE EXCEPTION 'txsvc: a request is repeated, and gets its stored answer'
            USING ERRCODE = 'unique_violation', SCHEMA = 'txsvc', TABLE = 'transactions';
    END IF;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.revision()
 RETURNS text
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
    RETURN pg_catalog.concat_ws(' ',
        pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time())::bigint,
        pg_catalog.pg_relation_filenode('txsvc.seq'),
            (SELECT last_value + is_called::int FROM txsvc.revivals));
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.schedule_as(caller txsvc.caller, topic text, shard_key text, body bytea, deliver_at timestamp with time zone, tag text, keys text[], properties jsonb, selector_arg jsonb, id text)
 RETURNS text
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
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
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.sending_topics()
 RETURNS TABLE(topic text, until timestamp with time zone)
 LANGUAGE plpgsql
 STABLE ROWS 10
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_sort TO 'off'
 SET jit TO 'off'
AS $function$
BEGIN
    RETURN QUERY WITH RECURSIVE newest AS (
            (SELECT s.topic, s.until, s.seqs IS NOT NULL AS busy FROM txsvc.sending s
                ORDER BY s.topic DESC, s.batch DESC LIMIT 1)
        UNION ALL
            SELECT next.* FROM newest n, LATERAL (
                SELECT s.topic, s.until, s.seqs IS NOT NULL FROM txsvc.sending s WHERE s.topic < n.topic
                ORDER BY s.topic DESC, s.batch DESC LIMIT 1) AS next)
        SELECT n.topic, CASE WHEN n.busy THEN n.until END FROM newest n;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.swap_cancel_marker(message text, marked boolean)
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
DECLARE
    hash       bigint := hashtextextended(message COLLATE "C", 0);
    setting    text := 'txsvc.cancelled_' || (hash & 63)::text;
    marker     text := '<' || to_hex(hash) || '>';
    markers    text := coalesce(current_setting(setting, true), '');
    was_marked boolean := strpos(markers, marker) > 0;
BEGIN
    IF marked <> was_marked THEN
        PERFORM set_config(setting, CASE WHEN marked THEN markers || marker
            ELSE replace(markers, marker, '') END, true);
    END IF;

    RETURN was_marked;
END $function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.swap_cancel_marker(text,boolean) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.try_lock_keys(keys bigint[])
 RETURNS bigint[]
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '1'
AS $function$
DECLARE
    busy bigint[] := ARRAY(SELECT k FROM unnest(keys) AS k WHERE NOT pg_try_advisory_xact_lock(k));
    key  bigint;
BEGIN
    -- Usually no transaction locks keys by rows; see txsvc.hold_key_by_row.
    IF (CASE WHEN pg_try_advisory_lock(7819002, 0) THEN pg_advisory_unlock(7819002, 0) ELSE false END) THEN
        RETURN busy;
    END IF;

    FOREACH key IN ARRAY keys LOOP
        CONTINUE WHEN key = ANY (busy);
        BEGIN
            PERFORM txsvc.insert_held_key(key);
        EXCEPTION WHEN lock_not_available THEN
            busy := busy || key;
        END;
    END LOOP;

    RETURN busy;
END $function$;
-- +goose StatementEnd

-- Each role keeps its right on a renamed function, also without default privileges.
-- +goose StatementBegin
DO $$
DECLARE
    successor regproc;
    grantee   text;
BEGIN
    FOR successor, grantee IN SELECT 'txsvc.' || renamed.new, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
            FROM (VALUES ('take_line', 'lock_key'), ('try_lines', 'try_lock_keys'), ('line_lock', 'key_lock'),
                    ('hold_line_by_row', 'hold_key_by_row'), ('insert_held_line', 'insert_held_key'),
                    ('swap_cancel_note', 'swap_cancel_marker'), ('old_message_id', 'message_id'),
                    ('old_require_new_id', 'require_new_id')) AS renamed (old, new)
                JOIN pg_proc p ON p.pronamespace = 'txsvc'::regnamespace AND p.proname = renamed.old,
                aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) AS a
            WHERE NOT has_function_privilege(CASE a.grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(a.grantee) END,
                ('txsvc.' || renamed.new)::regproc::oid, 'EXECUTE') LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', successor, grantee);
    END LOOP;
END $$;
-- +goose StatementEnd

DROP FUNCTION txsvc.take_line, txsvc.try_lines, txsvc.line_lock, txsvc.hold_line_by_row, txsvc.insert_held_line,
    txsvc.swap_cancel_note, txsvc.old_message_id, txsvc.old_require_new_id;
