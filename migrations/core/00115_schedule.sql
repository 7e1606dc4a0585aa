-- +goose Up
-- Returns the message id for a place from txsvc.line. The id has RocketMQ's
-- format, because its tools read the time from it: a prefix of ten bytes, four
-- bytes of milliseconds since the month began, and a counter of two. The place
-- is spread over prefix and counter, and makes the id unique.
CREATE FUNCTION txsvc.message_id(origin bytea, place bigint, utc timestamp) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN upper(encode(origin || int4send((place >> 16)::integer) || substring(int8send(
        ((date_part('epoch', utc - date_trunc('month', utc)) * 1000)::bigint << 16) | (place & 65535)) FROM 3), 'hex'));

-- Raises an error unless the caller may publish the message, and the message is
-- valid. It returns the topic's settings and those of the session. Only
-- functions with a fixed search_path call it, so it saves the cost of its own.
-- +goose StatementBegin
CREATE FUNCTION txsvc.admit(caller name, topic text, shard_key text, body bytea, tag text, keys text[],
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

    -- PREPARE TRANSACTION fails after a notification, and the topic's row may
    -- date from when the server had no prepared transactions.
    notifies := notifies AND current_setting('max_prepared_transactions') = '0';
END $$;
-- +goose StatementEnd

-- Does the work of txsvc.publish. Each role may call it, because txsvc.admit
-- asks whether that role may call txsvc.publish.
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

-- Does the work of txsvc.schedule. The message gets its message id, its queue
-- and its place in its line when it is due; see package scheduled.
-- +goose StatementBegin
CREATE FUNCTION txsvc.schedule_as(caller txsvc.caller, topic text, shard_key text, body bytea, deliver_at timestamptz,
    tag text, keys text[], properties jsonb, selector_arg jsonb, id text)
RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_variable
DECLARE
    at       timestamptz := clock_timestamp();
    admitted record := txsvc.admit(caller, topic, shard_key, body, tag, keys, properties, selector_arg, id);
    place    bigint := nextval('txsvc.line');
    chosen   text := coalesce(id, txsvc.message_id(admitted.origin, place, at AT TIME ZONE 'UTC'));
    message  text := concat(admitted.owner || '/', chosen);
    content  bytea;
BEGIN
    IF deliver_at IS NULL OR NOT isfinite(deliver_at) THEN
        RAISE EXCEPTION 'txsvc.schedule: deliver_at must not be null or infinite' USING ERRCODE = 'TX031';
    ELSIF deliver_at > at + interval '87673 hours' THEN -- with three leap days, and an hour of daylight saving
        RAISE EXCEPTION 'txsvc.schedule: deliver_at must be at most ten years from now' USING ERRCODE = 'TX031';
    END IF;
    deliver_at := greatest(deliver_at, at);

    IF length(id) = 32 THEN
        IF EXISTS (SELECT FROM txsvc.topics t WHERE upper(encode(t.origin, 'hex')) = left(id, 12)) THEN
            RAISE EXCEPTION 'txsvc.schedule: id was generated for another message' USING ERRCODE = 'TX028';
        END IF;
    END IF;

    -- The time is no part of the content, so a retry keeps the first time. The
    -- first word keeps txsvc.publish from taking the row for its own message.
    content := substring(sha256(convert_to(
        jsonb_build_array('schedule', topic, shard_key, tag, keys, properties, selector_arg)::text, 'UTF8') || body) FROM 1 FOR 16);

    INSERT INTO txsvc.transactions (id, kind, state, delivery, tenant, topic, shard_key, tag, keys, properties, fingerprint,
            broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, outbox,
            created_at, deliver_at, line, parent, traceparent, selector_arg, body)
        VALUES (message, 'txsvc.publish', 'committed', 'scheduled', admitted.owner, topic, shard_key, coalesce(tag, ''), keys, properties, content,
            '', -1, '', '', '', -1, -1, true,
            at, deliver_at, place, admitted.parent, admitted.trace, selector_arg, body)
        ON CONFLICT ON CONSTRAINT transactions_pkey DO NOTHING;

    -- txsvc.reserve tells a retry from another message, and takes over an abandoned row.
    IF NOT FOUND THEN
        IF NOT txsvc.reserve(message, '', admitted.owner, topic, shard_key, tag, keys, properties, content, at) THEN
            RETURN chosen;
        END IF;
        UPDATE txsvc.transactions t SET delivery = 'scheduled', decided_at = NULL, deliver_at = deliver_at, line = place,
                parent = admitted.parent, traceparent = admitted.trace, selector_arg = selector_arg, body = body
            WHERE t.id = message;
    END IF;

    -- An idle service finds later messages in time by itself.
    IF admitted.notifies AND deliver_at < at + interval '1 minute' THEN
        PERFORM pg_notify('txsvc_relay', '');
    END IF;

    RETURN chosen;
END $$;
-- +goose StatementEnd

-- Schedules a message within the caller's transaction. docs/schedule.md is the manual.
CREATE FUNCTION txsvc.schedule(topic text, shard_key text, body bytea, deliver_at timestamptz, tag text DEFAULT NULL,
    keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL, selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL)
RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.schedule_as(CURRENT_USER, $1, $2, $3, $4, $5, $6, $7, $8, $9)';
CREATE FUNCTION txsvc.schedule(topic text, shard_key text, body text, deliver_at timestamptz, tag text DEFAULT NULL,
    keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL, selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL)
RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.schedule_as(CURRENT_USER, $1, $2, pg_catalog.convert_to($3, ''UTF8''), $4, $5, $6, $7, $8, $9)';
CREATE FUNCTION txsvc.schedule(topic text, shard_key text, body jsonb, deliver_at timestamptz, tag text DEFAULT NULL,
    keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL, selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL)
RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.schedule_as(CURRENT_USER, $1, $2, pg_catalog.convert_to($3::text, ''UTF8''), $4, $5, $6, $7, $8, $9)';
CREATE FUNCTION txsvc.schedule(topic text, shard_key text, body json, deliver_at timestamptz, tag text DEFAULT NULL,
    keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL, selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL)
RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.schedule_as(CURRENT_USER, $1, $2, pg_catalog.convert_to($3::text, ''UTF8''), $4, $5, $6, $7, $8, $9)';

-- Reports whether a role could have published a message with this tenant and topic.
-- +goose StatementBegin
CREATE FUNCTION txsvc.is_own_message(caller name, tenant text, topic text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    owner text := nullif(current_setting('txsvc.tenant', true), '');
BEGIN
    IF strpos(nullif(current_setting('txsvc.key_topics', true), ''), ',' || topic || ',') = 0 THEN
        RETURN false;
    END IF;

    IF EXISTS (SELECT FROM txsvc.publishers) THEN
        BEGIN
            owner := txsvc.apply_binding(caller, topic, owner, NULL);
            owner := txsvc.apply_binding(session_user, topic, owner, NULL);
        EXCEPTION WHEN SQLSTATE 'TX030' THEN
            RETURN false;
        END;
    END IF;

    RETURN owner IS NOT DISTINCT FROM tenant;
END $$;
-- +goose StatementEnd

-- Does the work of txsvc.cancel. The lock on the row decides the race with the
-- message's time: the service passes over a locked row, and this function waits
-- for the service.
-- +goose StatementBegin
CREATE FUNCTION txsvc.cancel_as(caller txsvc.caller, id text) RETURNS boolean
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
        SELECT t.id, t.tenant, t.topic INTO message FROM txsvc.transactions t
            WHERE t.id = concat(owner || '/', id) AND t.tenant IS NOT DISTINCT FROM owner AND t.deliver_at IS NOT NULL;
        CONTINUE WHEN NOT FOUND;
        CONTINUE WHEN NOT txsvc.is_own_message(caller, message.tenant, message.topic);

        -- The empty text keeps PostgreSQL on the primary key.
        UPDATE txsvc.transactions t SET delivery = 'none', decided_at = clock_timestamp(), line = NULL, selector_arg = NULL, body = NULL
            WHERE t.id = message.id AND t.delivery || '' = 'scheduled';
        IF FOUND THEN
            RETURN true;
        END IF;

        RETURN EXISTS (SELECT FROM txsvc.transactions t WHERE t.id = message.id AND t.delivery || '' = 'none');
    END LOOP;

    RETURN false;
END $$;
-- +goose StatementEnd

-- Cancels a scheduled message within the caller's transaction. It returns true
-- if the message will never be sent, provided that the transaction commits.
CREATE FUNCTION txsvc.cancel(id text) RETURNS boolean LANGUAGE sql AS 'SELECT txsvc.cancel_as(CURRENT_USER, $1)';

-- Takes those of the lines that are free, like txsvc.take_line, and returns the
-- others instead of waiting for them.
-- +goose StatementBegin
CREATE FUNCTION txsvc.try_lines(lines bigint[]) RETURNS bigint[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = 1 AS $$
DECLARE
    busy bigint[] := ARRAY(SELECT l FROM unnest(lines) AS l WHERE NOT pg_try_advisory_xact_lock(l));
    line bigint;
BEGIN
    -- Usually no transaction holds lines by rows; see txsvc.hold_line_by_row.
    IF (CASE WHEN pg_try_advisory_lock(7819002, 0) THEN pg_advisory_unlock(7819002, 0) ELSE false END) THEN
        RETURN busy;
    END IF;

    FOREACH line IN ARRAY lines LOOP
        CONTINUE WHEN line = ANY (busy);
        BEGIN
            PERFORM txsvc.insert_held_line(line);
        EXCEPTION WHEN lock_not_available THEN
            busy := busy || line;
        END;
    END LOOP;

    RETURN busy;
END $$;
-- +goose StatementEnd

-- A due message is in both tables until it is sent, and is listed from its row.
-- An argument from the column id has the collation "C", which the indexes on
-- parent cannot search for.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.further_of(owner_id text) RETURNS json
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    RETURN (SELECT json_agg(json_build_object('ID', m.id, 'MessageID', m.uniq_key, 'Topic', m.topic, 'ShardKey', m.shard_key, 'Tag', m.tag,
            'Broker', m.broker, 'Queue', m.queue_id, 'Delivery', m.delivery, 'DeliverAt', m.deliver_at, 'DeliveredAt', m.delivered_at,
            'Parked', m.parked, 'PendingReason', m.why) ORDER BY m.created_at, m.uniq_key)
        FROM (SELECT coalesce(p.id, p.uniq_key) AS id, p.topic, p.shard_key, coalesce(p.tag, '') AS tag, '' AS broker, 0 AS queue_id,
                'pending' AS delivery, NULL::timestamptz AS deliver_at, NULL::timestamptz AS delivered_at, false AS parked, '' AS why,
                p.created_at, p.uniq_key
            FROM txsvc.published p WHERE p.parent = owner_id COLLATE "default"
                AND (NOT p.reserved OR (SELECT t.parent FROM txsvc.transactions t WHERE t.id = p.id) IS NULL)
            UNION ALL
            SELECT t.id, t.topic, t.shard_key, t.tag, t.broker, t.queue_id,
                t.delivery, t.deliver_at, t.delivered_at, coalesce(t.lease_until = 'infinity', false), left(coalesce(t.last_error, ''), 1000),
                t.created_at, t.uniq_key
            FROM txsvc.transactions t WHERE t.parent = owner_id COLLATE "default") AS m);
END $$;
-- +goose StatementEnd

-- The committed messages that are not known to be visible, for users' tests.
-- A message with a chosen id has a row in both tables while it is published.
CREATE VIEW txsvc.unsent AS
    SELECT substr(m.id, coalesce(length(m.tenant) + 2, 1)) AS id, m.topic, m.shard_key, m.tag, m.body, m.deliver_at, m.tenant, m.created_at
    FROM (SELECT coalesce(p.id, p.uniq_key) AS id, p.topic, p.shard_key, nullif(p.tag, '') AS tag, p.body,
            (SELECT t.deliver_at FROM txsvc.transactions t WHERE p.reserved AND t.id = p.id) AS deliver_at, p.tenant, p.created_at
        FROM txsvc.published p
        UNION ALL
        SELECT t.id, t.topic, t.shard_key, nullif(t.tag, ''), coalesce(t.body, convert_to(coalesce(t.result::text, 'null'), 'UTF8')),
            t.deliver_at, t.tenant, t.created_at
        FROM txsvc.transactions t
        WHERE t.delivery = 'scheduled' OR t.delivery = 'pending' AND (t.broker <> '' OR t.lease_until IS NOT NULL)
        UNION ALL
        SELECT t.id, t.topic, t.shard_key, nullif(t.tag, ''), t.body, NULL, t.tenant, t.created_at
        FROM txsvc.producers p JOIN txsvc.transactions t ON left(t.uniq_key, 20) = p.prefix AND t.created_at >= p.visible_before
        WHERE t.delivery = 'tracked'
            AND (t.created_at >= coalesce(p.passed_before, p.visible_before) OR t.created_at = ANY (p.exceptions))) AS m;

-- The right on txsvc.publish decides who may schedule and cancel, so PUBLIC may
-- call these functions. Publishers get their own rights too, because
-- administrators revoke those of PUBLIC. txsvc migrate up does the same for the
-- existing publishers.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.grant_publish(publisher name) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    call regprocedure;
BEGIN
    EXECUTE format('GRANT USAGE ON SCHEMA txsvc TO %I', publisher);
    FOR call IN SELECT oid FROM pg_proc WHERE pronamespace = 'txsvc'::regnamespace
            AND proname IN ('publish', 'publish_as', 'schedule', 'schedule_as', 'cancel', 'cancel_as') LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', call, publisher);
    END LOOP;
END $$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.admit, txsvc.is_own_message FROM PUBLIC;
