-- +goose Up
-- The topics that services on this database have configured. txsvc.publish accepts messages for these topics.
CREATE TABLE txsvc.topics (
    name        text COLLATE "C" PRIMARY KEY,
    ordered     boolean NOT NULL,
    -- The selector of the service that has started last, for people. All services with this topic need the same selector.
    selector    text NOT NULL,
    declared_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    -- The beginning of the hash of each line in this topic; see txsvc.line_lock.
    line_seed   bigint NOT NULL,
    -- The beginning of all message ids, so that other databases make different ones.
    origin      bytea NOT NULL DEFAULT substring(uuid_send(gen_random_uuid()) FROM 1 FOR 6),
    -- True: no process looks for messages often at the moment, so txsvc.publish sends a notification.
    asleep      boolean NOT NULL DEFAULT false
);

-- For each topic, the messages that one process is sending at the moment. No other process sends messages of this topic
-- meanwhile. If the process dies, these messages may already be visible. The row changes often, so it is separate from
-- txsvc.topics, which each txsvc.publish reads.
CREATE TABLE txsvc.senders (
    topic     text COLLATE "C" PRIMARY KEY,
    sender    text, -- a token that changes whenever sending begins or ends
    until     timestamptz, -- after this time, no broker can execute anything that the process has sent
    -- The places of the messages (null: the process is sending nothing), and for each the number of its route in the arrays
    -- below.
    places    bigint[],
    routes    integer[],
    brokers   text[],
    queues    integer[],
    selectors text[],
    reasons   text[]
);
-- The arrays live for milliseconds, so compressing them would only cost time.
ALTER TABLE txsvc.senders ALTER places SET STORAGE EXTERNAL, ALTER routes SET STORAGE EXTERNAL;
ALTER TABLE txsvc.senders SET (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

-- Published messages that still have to be sent. When a message is visible, its row is deleted, and a row in
-- txsvc.transactions is written, from which GET answers.
CREATE TABLE txsvc.published (
    topic        text COLLATE "C" NOT NULL,
    n            bigint NOT NULL, -- from txsvc.line; in an ordered topic, the place among the messages of its key
    uniq_key     text COLLATE "C" NOT NULL,
    id           text COLLATE "C", -- null: the same as uniq_key
    -- The caller has chosen the id, and a row in txsvc.transactions reserves it.
    reserved     boolean NOT NULL,
    ordered      boolean NOT NULL,
    parent       text, -- the transaction of a kind to which the message belongs
    tenant       text,
    shard_key    text COLLATE "C" NOT NULL,
    tag          text,
    keys         text[],
    properties   jsonb,
    traceparent  text,
    selector_arg jsonb,
    body         bytea NOT NULL,
    created_at   timestamptz NOT NULL,
    PRIMARY KEY (topic, n)
);
-- Ordered transactions of kinds use this index to find messages before them.
CREATE INDEX published_lines ON txsvc.published (topic, shard_key, n) WHERE ordered;
-- All rows are soon deleted, so vacuum depends on their number, and not on their share.
ALTER TABLE txsvc.published SET (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 20000, autovacuum_vacuum_insert_threshold = -1,
    autovacuum_vacuum_cost_delay = 0);

ALTER TABLE txsvc.transactions
    ADD COLUMN parent       text,
    ADD COLUMN selector_arg jsonb; -- of a message for which the selector could not choose a queue yet

-- The key of the advisory lock on a line: FNV-1a with 64 bits, as services compute it for their ordered kinds
-- (rows.LineLock). The seed already contains the topic. The two halves are computed separately, because bigint does not wrap
-- around.
-- +goose StatementBegin
CREATE FUNCTION txsvc.line_lock(seed bigint, shard_key text) RETURNS bigint
LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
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
END $$;
-- +goose StatementEnd

-- Raises an error for mistakes in optional fields. txsvc.publish calls it only for messages that have such fields.
-- +goose StatementBegin
CREATE FUNCTION txsvc.check_labels(shard_key text, body bytea, tag text, keys text[], properties jsonb, id text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
    -- The separators of a message's properties. (PostgreSQL's text cannot have a zero.)
    separators CONSTANT text := '[' || chr(1) || chr(2) || ']';
    size       integer := octet_length(shard_key) + coalesce(octet_length(id), 32);
    entry      record;
    wrong      text;
BEGIN
    IF tag IS NOT NULL THEN
        size := size + octet_length(tag);
        IF octet_length(tag) > 127 THEN
            RAISE EXCEPTION 'txsvc.publish: tag has % bytes, at most 127 are allowed', octet_length(tag) USING ERRCODE = 'TX023';
        ELSIF strpos(tag, '||') > 0 OR tag ~ '^\s|\s$' OR tag = '*' OR tag ~ separators THEN
            RAISE EXCEPTION 'txsvc.publish: tag must not contain ||, U+0001 or U+0002, begin or end with a space, or be *: consumers could not subscribe to it'
                USING ERRCODE = 'TX023';
        END IF;
    END IF;
    IF keys IS NOT NULL THEN
        FOR entry IN SELECT key, n FROM unnest(keys) WITH ORDINALITY AS k (key, n) LOOP
            IF coalesce(entry.key, '') = '' OR entry.key ~ '[ \t\r\n]' OR entry.key ~ separators THEN
                RAISE EXCEPTION 'txsvc.publish: keys[%] must not be null or empty, or contain spaces, U+0001 or U+0002: RocketMQ separates keys with spaces', entry.n
                    USING ERRCODE = 'TX024';
            END IF;
            size := size + octet_length(entry.key) + 1;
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
            size := size + octet_length(entry.name) + octet_length(entry.text) + 2;
        END LOOP;
    END IF;
    IF id IS NOT NULL AND (id = '' OR octet_length(id) > 255 OR id IN ('.', '..') OR id !~ '^[!-~]+$') THEN
        RAISE EXCEPTION 'txsvc.publish: id must have 1 to 255 printable ASCII characters without spaces, and not be . or ..' USING ERRCODE = 'TX027';
    END IF;
    IF size > 30719 THEN
        RAISE EXCEPTION 'txsvc.publish: properties, keys, tag, id and shard_key have % bytes together, at most 30719 are allowed', size USING ERRCODE = 'TX025';
    ELSIF size + octet_length(body) > 4192256 THEN
        RAISE EXCEPTION 'txsvc.publish: body has % bytes, with its properties %: RocketMQ accepts 4192256', octet_length(body), size + octet_length(body)
            USING ERRCODE = 'TX026';
    END IF;
END $$;
-- +goose StatementEnd

-- The ids of a tenant begin with its name and a slash, so no other id may begin in this way.
-- +goose StatementBegin
CREATE FUNCTION txsvc.check_tenant(owner text, id text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF owner IS NOT NULL THEN
        IF owner !~ '^[a-z0-9][a-z0-9._-]{0,62}$' THEN
            RAISE EXCEPTION 'txsvc.publish: the setting txsvc.tenant is not the name of a tenant' USING ERRCODE = 'TX027';
        ELSIF NOT EXISTS (SELECT FROM txsvc.tenants t WHERE t.name = owner) THEN
            INSERT INTO txsvc.tenants (name) VALUES (owner) ON CONFLICT DO NOTHING;
        END IF;
    ELSIF strpos(id, '/') > 0 AND EXISTS (SELECT FROM txsvc.tenants t WHERE t.name = split_part(check_tenant.id, '/', 1)) THEN
        RAISE EXCEPTION 'txsvc.publish: id must not begin with the name of a tenant and a slash' USING ERRCODE = 'TX027';
    END IF;
END $$;
-- +goose StatementEnd

-- Reserves the id that a caller has chosen. It returns true if the id is new, and false if it already belongs to this very
-- message.
-- +goose StatementBegin
CREATE FUNCTION txsvc.reserve(message text, uniq_key text, owner text, topic text, shard_key text, tag text, keys text[], properties jsonb, content bytea, at timestamptz)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
DECLARE
    known  record;
    chosen text := substr(message, coalesce(length(owner) + 2, 1)); -- without the tenant
BEGIN
    -- A generated id has no row here while its message waits, so it is recognized by its beginning.
    IF length(chosen) = 32 AND EXISTS (SELECT FROM txsvc.topics t WHERE upper(encode(t.origin, 'hex')) = left(chosen, 12)) THEN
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
        -- The message replaces an abandoned row with this id. Half messages that the old row has fenced stay fenced.
        UPDATE txsvc.transactions t SET kind = 'txsvc.publish', state = 'committed', delivery = 'pending', tenant = reserve.owner, topic = reserve.topic,
                shard_key = reserve.shard_key, tag = coalesce(reserve.tag, ''), keys = reserve.keys, properties = reserve.properties, fingerprint = reserve.content,
                broker = '', queue_id = -1, uniq_key = reserve.uniq_key, commit_log_offset = -1, queue_offset = -1, created_at = reserve.at,
                decided_at = reserve.at, outbox = true, abandoned = false
            WHERE t.id = message AND t.abandoned;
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

-- Publishes a message within the caller's transaction: it becomes visible if and only if the transaction commits.
-- docs/publish.md lists the SQLSTATEs.
-- +goose StatementBegin
CREATE FUNCTION txsvc.publish(topic text, shard_key text, body bytea, tag text DEFAULT NULL, keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL,
    selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL)
RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
    in_order boolean;
    notifies boolean;
    seed     bigint;
    origin   bytea;
    place    bigint;
    at       timestamptz := clock_timestamp();
    utc      timestamp := at AT TIME ZONE 'UTC';
    made     text;
    message  text; -- the id, if it differs from made
    owner    text := nullif(current_setting('txsvc.tenant', true), '');
BEGIN
    SELECT t.ordered, t.asleep, t.line_seed, t.origin INTO in_order, notifies, seed, origin FROM txsvc.topics t WHERE t.name = topic;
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
    IF tag IS NOT NULL OR keys IS NOT NULL OR properties IS NOT NULL OR id IS NOT NULL OR length(body) > 4000000 THEN
        PERFORM txsvc.check_labels(shard_key, body, tag, keys, properties, id);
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
        VALUES (topic, place, made, message, id IS NOT NULL, in_order, nullif(current_setting('txsvc.parent', true), ''), owner, shard_key, tag, keys, properties,
            nullif(current_setting('txsvc.traceparent', true), ''), selector_arg, body, at);
    IF notifies THEN
        PERFORM pg_notify('txsvc_relay', '');
    END IF;
    RETURN coalesce(id, made);
END $$;
-- +goose StatementEnd

-- The same for other types of bodies. PostgreSQL inlines these calls into the caller's statement.
CREATE FUNCTION txsvc.publish(topic text, shard_key text, body text, tag text DEFAULT NULL, keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL,
    selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL) RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.publish($1, $2, pg_catalog.convert_to($3, ''UTF8''), $4, $5, $6, $7, $8)';
CREATE FUNCTION txsvc.publish(topic text, shard_key text, body jsonb, tag text DEFAULT NULL, keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL,
    selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL) RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.publish($1, $2, pg_catalog.convert_to($3::text, ''UTF8''), $4, $5, $6, $7, $8)';
CREATE FUNCTION txsvc.publish(topic text, shard_key text, body json, tag text DEFAULT NULL, keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL,
    selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL) RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.publish($1, $2, pg_catalog.convert_to($3::text, ''UTF8''), $4, $5, $6, $7, $8)';

-- Allows a role to publish. Only the owner of the schema can call it.
-- +goose StatementBegin
CREATE FUNCTION txsvc.grant_publish(publisher name) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    call regprocedure;
BEGIN
    EXECUTE format('GRANT USAGE ON SCHEMA txsvc TO %I', publisher);
    FOR call IN SELECT oid FROM pg_proc WHERE pronamespace = 'txsvc'::regnamespace AND proname = 'publish' LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', call, publisher);
    END LOOP;
END $$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $$
DECLARE
    own regprocedure;
BEGIN
    FOR own IN SELECT oid FROM pg_proc WHERE pronamespace = 'txsvc'::regnamespace
            AND proname IN ('publish', 'line_lock', 'check_labels', 'check_tenant', 'reserve', 'grant_publish') LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', own);
    END LOOP;
    -- All databases of a server share its roles, so another one may have it already, or make it at this moment.
    BEGIN
        IF to_regrole('txsvc_publisher') IS NULL THEN
            CREATE ROLE txsvc_publisher NOLOGIN;
        END IF;
    EXCEPTION
        WHEN duplicate_object OR unique_violation THEN NULL;
        WHEN insufficient_privilege THEN
            RAISE WARNING 'the role txsvc_publisher is not there, because % may not create roles. To let a role publish, run: SELECT txsvc.grant_publish(''ROLE'')', current_user;
            RETURN;
    END;
    PERFORM txsvc.grant_publish('txsvc_publisher');
END $$;
-- +goose StatementEnd
