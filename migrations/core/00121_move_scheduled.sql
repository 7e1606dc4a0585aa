-- +goose Up
-- cancelled_in is the transaction that may use the id of a cancelled message again.
-- requested_at is the time that the caller gave, if it was in the past. deliver_at is
-- the time of the call then, which keeps such messages in the order of their calls.
ALTER TABLE txsvc.transactions ADD COLUMN cancelled_in xid8, ADD COLUMN requested_at timestamptz;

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
        SELECT t.id, t.tenant, t.topic INTO message FROM txsvc.transactions t
            WHERE t.id = concat(owner || '/', id) AND t.tenant IS NOT DISTINCT FROM owner AND t.deliver_at IS NOT NULL;
        CONTINUE WHEN NOT FOUND;
        CONTINUE WHEN NOT txsvc.is_own_message(caller, message.tenant, message.topic);

        -- An UPDATE that has waited keeps the row's lock even if the row no longer
        -- matches. Only a rollback releases that lock.
        BEGIN
            -- The empty text keeps PostgreSQL on the primary key.
            UPDATE txsvc.transactions t
                SET delivery = 'none', cancelled_in = pg_current_xact_id(), line = NULL, selector_arg = NULL,
                    decided_at = coalesce(t.decided_at, clock_timestamp()), body = CASE t.delivery WHEN 'none' THEN t.body END
                WHERE t.id = message.id AND t.delivery || '' IN ('scheduled', 'none')
                    AND (t.topic = message.topic OR txsvc.is_own_message(caller, t.tenant, t.topic));
            IF NOT FOUND THEN
                RAISE SQLSTATE 'TX015';
            END IF;
            RETURN true;
        EXCEPTION WHEN SQLSTATE 'TX015' THEN
            RETURN false;
        END;
    END LOOP;

    RETURN false;
END $$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.reserve(message text, uniq_key text, owner text, topic text, shard_key text, tag text, keys text[], properties jsonb, content bytea, at timestamptz)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
DECLARE
    known  record;
    chosen text := substr(message, coalesce(length(owner) + 2, 1)); -- without the tenant
BEGIN
    -- A generated id has no row here while its message waits, so it is recognized by its beginning.
    IF length(chosen) = 32 AND EXISTS (SELECT FROM txsvc.topics t WHERE upper(encode(t.origin, 'hex')) = left(chosen, 12))
            AND NOT EXISTS (SELECT FROM txsvc.transactions t WHERE t.id = message AND t.deliver_at IS NOT NULL) THEN
        RAISE EXCEPTION 'txsvc.publish: id was generated for another message' USING ERRCODE = 'TX028';
    END IF;
    -- ON CONFLICT DO UPDATE would lock the row of a repeated message until the caller ends, and so hold up its whole topic.
    LOOP
        INSERT INTO txsvc.transactions (id, kind, state, delivery, tenant, topic, shard_key, tag, keys, properties, fingerprint, broker, queue_id, selector, reason,
                uniq_key, commit_log_offset, queue_offset, created_at, decided_at, outbox)
            VALUES (message, 'txsvc.publish', 'committed', 'pending', reserve.owner, reserve.topic, reserve.shard_key, coalesce(reserve.tag, ''), reserve.keys,
                reserve.properties, reserve.content, '', -1, '', '', reserve.uniq_key, -1, -1, reserve.at, reserve.at, true)
            ON CONFLICT (id) DO NOTHING;
        EXIT WHEN FOUND;
        -- The message replaces an abandoned row, or one that this transaction has cancelled. Half messages that the old row has fenced stay fenced.
        UPDATE txsvc.transactions t SET kind = 'txsvc.publish', state = 'committed', delivery = 'pending', tenant = reserve.owner, topic = reserve.topic,
                shard_key = reserve.shard_key, tag = coalesce(reserve.tag, ''), keys = reserve.keys, properties = reserve.properties, fingerprint = reserve.content,
                broker = '', queue_id = -1, uniq_key = reserve.uniq_key, commit_log_offset = -1, queue_offset = -1, created_at = reserve.at,
                decided_at = reserve.at, outbox = true, abandoned = false, cancelled_in = NULL, deliver_at = NULL, requested_at = NULL,
                parent = NULL, body = NULL, ordered = false, attempts = 0, resent_at = NULL
            WHERE t.id = message AND (t.abandoned OR t.cancelled_in = pg_current_xact_id_if_assigned());
        EXIT WHEN FOUND;
        SELECT t.kind, t.fingerprint INTO known FROM txsvc.transactions t WHERE t.id = message;
        CONTINUE WHEN NOT FOUND; -- retention has just removed the row
        IF known.kind = 'txsvc.publish' AND known.fingerprint = content THEN
            RETURN false;
        END IF;
        RAISE EXCEPTION 'txsvc.publish: id belongs to another message or transaction already' USING ERRCODE = 'TX028';
    END LOOP;
    RETURN true;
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
                t.delivery, coalesce(t.requested_at, t.deliver_at), t.delivered_at,
                coalesce(t.lease_until = 'infinity', false), left(coalesce(t.last_error, ''), 1000),
                t.created_at, t.uniq_key
            FROM txsvc.transactions t WHERE t.parent = owner_id COLLATE "default") AS m);
END $$;
-- +goose StatementEnd

CREATE OR REPLACE VIEW txsvc.unsent AS
    SELECT substr(m.id, coalesce(length(m.tenant) + 2, 1)) AS id, m.topic, m.shard_key, m.tag, m.body, m.deliver_at, m.tenant, m.created_at
    FROM (SELECT coalesce(p.id, p.uniq_key) AS id, p.topic, p.shard_key, nullif(p.tag, '') AS tag, p.body,
            (SELECT coalesce(t.requested_at, t.deliver_at) FROM txsvc.transactions t WHERE p.reserved AND t.id = p.id) AS deliver_at, p.tenant, p.created_at
        FROM txsvc.published p
        UNION ALL
        SELECT t.id, t.topic, t.shard_key, nullif(t.tag, ''), coalesce(t.body, convert_to(coalesce(t.result::text, 'null'), 'UTF8')),
            coalesce(t.requested_at, t.deliver_at), t.tenant, t.created_at
        FROM txsvc.transactions t
        WHERE t.delivery = 'scheduled' OR t.delivery = 'pending' AND (t.broker <> '' OR t.lease_until IS NOT NULL)
        UNION ALL
        SELECT t.id, t.topic, t.shard_key, nullif(t.tag, ''), t.body, NULL, t.tenant, t.created_at
        FROM txsvc.producers p JOIN txsvc.transactions t ON left(t.uniq_key, 20) = p.prefix AND t.created_at >= p.visible_before
        WHERE t.delivery = 'tracked'
            AND (t.created_at >= coalesce(p.passed_before, p.visible_before) OR t.created_at = ANY (p.exceptions))) AS m;

-- The body is polymorphic, so that a call with a body of a known type and a time
-- without a type still chooses a function that takes a timestamptz.
CREATE FUNCTION txsvc.schedule(topic text, shard_key text, body anycompatible, deliver_at interval, tag text DEFAULT NULL,
    keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL, selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL)
RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.schedule($1, $2, $3, pg_catalog.clock_timestamp() + $4, $5, $6, $7, $8, $9)';

-- Other calls with a time without a type would be ambiguous. PostgreSQL decides them
-- only in favour of a string type. That type is a domain, because drivers such as
-- pgx refuse to send a time for a parameter of the type text.
CREATE DOMAIN txsvc.time_text AS text;
CREATE FUNCTION txsvc.schedule(topic text, shard_key text, body text, deliver_at txsvc.time_text, tag text DEFAULT NULL,
    keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL, selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL)
RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.schedule($1, $2, $3, pg_catalog.split_part($4, ''['', 1)::timestamptz, $5, $6, $7, $8, $9)';
