-- +goose Up
-- True: the service that has declared the topic reaches RocketMQ through a proxy, which takes fewer messages than brokers do.
ALTER TABLE txsvc.topics ADD COLUMN proxied boolean NOT NULL DEFAULT false;

-- Raises an error for mistakes in optional fields, by the rules of Message.Check in internal/txn/valid.go. Sizes are in bytes of
-- UTF-8. It replaces txsvc.check_labels, which stays for the calls of txsvc.publish that run during this migration.
-- +goose StatementBegin
CREATE FUNCTION txsvc.check_message(shard_key text, body bytea, tag text, keys text[], properties jsonb, id text, parent text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
    -- The separators of a message's properties. (PostgreSQL's text cannot have a zero.)
    separators CONSTANT text := '[' || chr(1) || chr(2) || ']';
    spaces     CONSTANT text := ' ' || chr(9) || chr(10) || chr(11) || chr(12) || chr(13);
    -- The limit leaves room for a parent that is as long as the id of a transaction can be.
    size       bigint := length(convert_to(concat(shard_key, id), 'UTF8')) + greatest(length(convert_to(parent, 'UTF8')) - 319, 0);
    entry      record;
    wrong      text;
BEGIN
    IF tag IS NOT NULL THEN
        size := size + length(convert_to(tag, 'UTF8'));
        IF length(convert_to(tag, 'UTF8')) > 127 THEN
            RAISE EXCEPTION 'txsvc.publish: tag has % bytes, at most 127 are allowed', length(convert_to(tag, 'UTF8')) USING ERRCODE = 'TX023';
        ELSIF strpos(tag, '||') > 0 OR btrim(tag, spaces) <> tag OR tag = '*' OR tag ~ separators THEN
            RAISE EXCEPTION 'txsvc.publish: tag must not contain ||, U+0001 or U+0002, begin or end with a space, or be *: consumers could not subscribe to it'
                USING ERRCODE = 'TX023';
        END IF;
    END IF;
    IF keys IS NOT NULL THEN
        FOR entry IN SELECT key, n FROM unnest(keys) WITH ORDINALITY AS k (key, n) LOOP
            IF coalesce(entry.key, '') = '' OR entry.key ~ E'[ \t\r\n]' OR entry.key ~ separators THEN
                RAISE EXCEPTION 'txsvc.publish: keys[%] must not be null or empty, or contain spaces, U+0001 or U+0002: RocketMQ separates keys with spaces', entry.n
                    USING ERRCODE = 'TX024';
            END IF;
            size := size + length(convert_to(entry.key, 'UTF8')) + 1;
        END LOOP;
    END IF;
    IF properties IS NOT NULL THEN
        IF jsonb_typeof(properties) <> 'object' THEN
            RAISE EXCEPTION 'txsvc.publish: properties must be a JSON object' USING ERRCODE = 'TX025';
        END IF;
        FOR entry IN SELECT key AS name, value, value #>> '{}' AS text FROM jsonb_each(properties) LOOP
            wrong := CASE
                WHEN entry.name = '' THEN 'a property needs a name'
                WHEN entry.name = ANY ('{KEYS,TAGS,DELAY,SHARDING_KEY,TX_ID,TX_KIND,TX_PARENT,traceparent,TRAN_MSG,PGROUP,REAL_TOPIC,REAL_QID,REAL_QUEUE_ID,
                    TRAN_PREPARED_QUEUE_OFFSET,TRANSACTION_ID,TRANSACTION_CHECK_TIMES,CHECK_IMMUNITY_TIME_IN_SECONDS,TRANS_OFFSET,WAIT,UNIQ_KEY,_KEYS,
                    EXTEND_UNIQ_INFO,DUP_INFO,BUYER_ID,MIN_OFFSET,MAX_OFFSET,RECONSUME_TIME,MAX_RECONSUME_TIMES,RETRY_TOPIC,ORIGIN_MESSAGE_ID,ORIGIN_GROUP,
                    CONSUME_START_TIME,1ST_POP_TIME,CORRELATION_ID,REPLY_TO_CLIENT,TTL,ARRIVE_TIME,PUSH_REPLY_TIME,TRACE_ON,TRACE_CONTEXT,MSG_REGION,MSG_TYPE,
                    PROPERTY_MESSAGE_TYPE,INSTANCE_ID,TRANSIENT_GROUP_CONFIG,LITE_TOPIC,BORN_HOST,BORN_TIMESTAMP,CLUSTER,TRANSFER_FLAG,CORRECTION_FLAG,MQ2_FLAG,
                    PROPERTY_FORWARD_QUEUE_ID,REDIRECT,CRC32,E_T}'::text[])
                    OR entry.name ~ '^(__|_SYS_|RMQ_SYS_|TIMER_|INNER_|POP_CK|DLQ_ORIGIN_)' THEN 'the name is reserved: RocketMQ or txsvc uses it'
                WHEN jsonb_typeof(entry.value) <> 'string' THEN 'must be a string'
                WHEN entry.text = '' THEN 'must not be empty: RocketMQ drops properties without a value'
                WHEN entry.name ~ separators OR entry.text ~ separators THEN 'must not contain the characters U+0001 or U+0002'
            END;
            IF wrong IS NOT NULL THEN
                RAISE EXCEPTION 'txsvc.publish: properties.%: %', left(entry.name, 100), wrong USING ERRCODE = 'TX025';
            END IF;
            size := size + length(convert_to(entry.name || entry.text, 'UTF8')) + 2;
        END LOOP;
    END IF;
    IF id IS NOT NULL AND (id = '' OR octet_length(id) > 255 OR id IN ('.', '..') OR id !~ '^[!-~]+$') THEN
        RAISE EXCEPTION 'txsvc.publish: id must have 1 to 255 printable ASCII characters without spaces, and not be . or ..' USING ERRCODE = 'TX027';
    END IF;
    IF parent ~ separators THEN
        RAISE EXCEPTION 'txsvc.publish: the setting txsvc.parent must not contain the characters U+0001 or U+0002' USING ERRCODE = 'TX027';
    END IF;
    IF size > 30719 THEN
        RAISE EXCEPTION 'txsvc.publish: properties, keys, tag, id, parent and shard_key have % bytes together, at most 30719 are allowed', size USING ERRCODE = 'TX025';
    ELSIF size + octet_length(body) > 4192256 THEN
        RAISE EXCEPTION 'txsvc.publish: body has % bytes, with its properties %: RocketMQ accepts 4192256', octet_length(body), size + octet_length(body)
            USING ERRCODE = 'TX026';
    END IF;
END $$;
-- +goose StatementEnd

-- Raises an error for a message that a proxy refuses, by the rules of Message.CheckProxied in internal/txn/valid.go.
-- +goose StatementBegin
CREATE FUNCTION txsvc.check_proxied(shard_key text, tag text, keys text[], properties jsonb, full_id text, parent text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
    -- These patterns read UTF-8 as hexadecimal digits, so they mean the same in each encoding and locale of a database.
    control CONSTANT text := '^(?:..)*(?:[01].|7f|c2[89].)';
    blank   CONSTANT text := '^(?:20|e19a80|e1a08e|e2808[0-689a]|e280a[89]|e2819f|e38080)+$';
    -- All properties that the proxy counts, with those that the service adds. The id is also the first key.
    named   jsonb := coalesce(properties, '{}')
        || jsonb_strip_nulls(jsonb_build_object('SHARDING_KEY', shard_key, 'TX_ID', full_id, 'TX_KIND', 'txsvc.publish', 'TX_PARENT', parent));
    in_tag  bytea := convert_to(coalesce(tag, ''), 'UTF8');
    in_keys bytea := convert_to(concat(full_id, array_to_string(keys, '')), 'UTF8');
    in_all  bytea;
    n       bigint;
BEGIN
    SELECT convert_to(string_agg(e.key || e.value, ''), 'UTF8'), count(*) INTO in_all, n FROM jsonb_each_text(named) AS e;
    IF strpos(tag, '|') > 0 OR encode(in_tag, 'hex') ~ control OR encode(in_tag, 'hex') ~ blank THEN
        RAISE EXCEPTION 'txsvc.publish: tag must have neither | nor control characters behind a proxy, and not only spaces' USING ERRCODE = 'TX023';
    ELSIF encode(in_keys, 'hex') ~ control THEN
        RAISE EXCEPTION 'txsvc.publish: keys must not have control characters behind a proxy' USING ERRCODE = 'TX024';
    ELSIF encode(in_all, 'hex') ~ control THEN
        IF encode(convert_to(shard_key, 'UTF8'), 'hex') ~ control THEN
            RAISE EXCEPTION 'txsvc.publish: shard_key must not have control characters behind a proxy' USING ERRCODE = 'TX021';
        ELSIF encode(convert_to(parent, 'UTF8'), 'hex') ~ control THEN
            RAISE EXCEPTION 'txsvc.publish: the setting txsvc.parent must not have control characters behind a proxy' USING ERRCODE = 'TX027';
        END IF;
        RAISE EXCEPTION 'txsvc.publish: properties must not have control characters behind a proxy' USING ERRCODE = 'TX025';
    ELSIF n > 128 OR length(in_tag) + length(in_keys) + length(in_all) > 16384 THEN
        RAISE EXCEPTION 'txsvc.publish: properties are too many: with those of txsvc they are %, and have % bytes with tag and keys; a proxy takes 128, and 16384 bytes',
            n, length(in_tag) + length(in_keys) + length(in_all) USING ERRCODE = 'TX025';
    END IF;
END $$;
-- +goose StatementEnd

REVOKE ALL ON FUNCTION txsvc.check_message, txsvc.check_proxied FROM PUBLIC;

-- Publishes a message within the caller's transaction: it becomes visible if and only if the transaction commits.
-- docs/publish.md lists the SQLSTATEs. A trace context that a message cannot carry is left out, and fails nothing.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.publish(topic text, shard_key text, body bytea, tag text DEFAULT NULL, keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL,
    selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL)
RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
    in_order boolean;
    notifies boolean;
    proxied  boolean;
    seed     bigint;
    origin   bytea;
    place    bigint;
    at       timestamptz := clock_timestamp();
    utc      timestamp := at AT TIME ZONE 'UTC';
    made     text;
    message  text; -- the id, if it differs from made
    owner    text := nullif(current_setting('txsvc.tenant', true), '');
    parent   text := nullif(current_setting('txsvc.parent', true), '');
    trace    text := nullif(current_setting('txsvc.traceparent', true), '');
BEGIN
    SELECT t.ordered, t.asleep, t.proxied, t.line_seed, t.origin INTO in_order, notifies, proxied, seed, origin FROM txsvc.topics t WHERE t.name = topic;
    IF in_order IS NULL THEN
        RAISE EXCEPTION 'txsvc.publish: topic % is not one that a service of this database has configured', coalesce(quote_literal(left(topic, 200)), 'null')
            USING ERRCODE = 'TX020', HINT = 'Add it to topics in the configuration of txsvc, and start that.';
    ELSIF coalesce(shard_key, '') = '' OR char_length(shard_key) > 255 OR strpos(shard_key, E'\x01') + strpos(shard_key, E'\x02') > 0 THEN
        RAISE EXCEPTION 'txsvc.publish: shard_key must have 1 to 255 characters, without U+0001 and U+0002' USING ERRCODE = 'TX021';
    ELSIF coalesce(length(body), 0) = 0 THEN
        RAISE EXCEPTION 'txsvc.publish: body must not be null or empty: RocketMQ has no empty messages' USING ERRCODE = 'TX022';
    ELSIF current_setting('transaction_read_only') = 'on' THEN
        RAISE EXCEPTION 'txsvc.publish: this transaction is read-only, so it cannot publish' USING ERRCODE = 'read_only_sql_transaction';
    END IF;
    IF tag IS NOT NULL OR keys IS NOT NULL OR properties IS NOT NULL OR id IS NOT NULL OR length(body) > 4000000
            OR octet_length(parent) > 319 OR strpos(parent, E'\x01') + strpos(parent, E'\x02') > 0 OR getdatabaseencoding() <> 'UTF8' THEN
        -- Some encodings have characters that UTF-8 lacks. convert_to refuses them, because the service could not read the row.
        PERFORM txsvc.check_message(shard_key, body, tag, keys, properties, id, parent), convert_to(selector_arg::text, 'UTF8');
    END IF;
    IF proxied THEN
        PERFORM txsvc.check_proxied(shard_key, tag, keys, properties, concat(owner || '/', coalesce(id, repeat('0', 32))), parent);
    END IF;
    IF in_order THEN
        -- Until the end of the caller's transaction: so places are in the order of the commits.
        PERFORM pg_advisory_xact_lock(txsvc.line_lock(seed, shard_key));
    END IF;
    place := nextval('txsvc.line');
    -- The id has RocketMQ's format, because its tools read the time from it: a prefix of ten bytes, four bytes of milliseconds
    -- since the month began, and a counter of two. The place is spread over prefix and counter, and makes the id unique.
    made := upper(encode(origin || int4send((place >> 16)::integer)
        || substring(int8send(((date_part('epoch', utc - date_trunc('month', utc)) * 1000)::bigint << 16) | (place & 65535)) FROM 3), 'hex'));
    IF id IS NOT NULL OR owner IS NOT NULL THEN
        message := concat(owner || '/', coalesce(id, made));
        PERFORM txsvc.check_tenant(owner, id);
        IF id IS NOT NULL AND NOT txsvc.reserve(message, made, owner, topic, shard_key, tag, keys, properties,
                substring(sha256(convert_to(jsonb_build_array(topic, shard_key, tag, keys, properties, selector_arg)::text, 'UTF8') || body) FROM 1 FOR 16), at) THEN
            RETURN id;
        END IF;
    END IF;
    INSERT INTO txsvc.published (topic, n, uniq_key, id, reserved, ordered, parent, tenant, shard_key, tag, keys, properties, traceparent, selector_arg, body, created_at)
        VALUES (topic, place, made, message, id IS NOT NULL, in_order, parent, owner, shard_key, tag, keys, properties,
            CASE WHEN octet_length(trace) <= 255 AND trace !~ '[^ -~]' THEN trace END, selector_arg, body, at);
    -- PREPARE TRANSACTION fails after a notification, and the row may date from when the server had no prepared transactions.
    IF notifies AND current_setting('max_prepared_transactions') = '0' THEN
        PERFORM pg_notify('txsvc_relay', '');
    END IF;
    RETURN coalesce(id, made);
END $$;
-- +goose StatementEnd
