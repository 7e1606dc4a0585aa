-- +goose Up
-- The roles that may publish only for one tenant, or only to some topics. txsvc.grant_publish writes the rows. They have the role's
-- name and not its OID, so that a dump can be restored on a server that lacks the role.
CREATE TABLE txsvc.publishers (
    name   name PRIMARY KEY,
    tenant text,  -- null: any
    topics text[] -- null: all
);

-- A function with SECURITY DEFINER cannot find out which role has called it, so an argument of this type tells it. PostgreSQL checks
-- the argument before it changes to the function's owner, so no caller can name another role.
CREATE DOMAIN txsvc.caller AS name CHECK (VALUE = CURRENT_USER);
REVOKE ALL ON DOMAIN txsvc.caller FROM PUBLIC;

-- Returns the tenant for which a role publishes a message, or raises an error if its binding forbids the message. wanted and parent are
-- the settings of the session. A role without a binding of its own has those of the roles whose rights it inherits. A role that can
-- write the table of messages, such as the service's, has none.
-- +goose StatementBegin
CREATE FUNCTION txsvc.apply_binding(publisher name, topic text, wanted text, parent text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    bindings txsvc.publishers[];
    b        txsvc.publishers;
    allowed  boolean := false;
    chosen   text := wanted;
    wrong    text;
BEGIN
    IF has_table_privilege(publisher, 'txsvc.published'::regclass::oid, 'INSERT') THEN
        RETURN wanted;
    END IF;
    bindings := ARRAY(SELECT p FROM txsvc.publishers p WHERE p.name = publisher);
    IF cardinality(bindings) = 0 THEN
        bindings := ARRAY(WITH RECURSIVE inherited (id) AS (
                SELECT to_regrole(quote_ident(publisher))::oid
                UNION SELECT m.roleid FROM inherited i JOIN pg_auth_members m ON m.member = i.id WHERE pg_has_role(publisher, m.roleid, 'USAGE'))
            SELECT p FROM txsvc.publishers p WHERE p.name = ANY (ARRAY(SELECT pg_get_userbyid(id) FROM inherited)));
    END IF;
    FOREACH b IN ARRAY bindings LOOP
        IF topic <> ALL (b.topics) THEN
            wrong := format('may not publish to the topic %s', topic);
        ELSIF wanted <> b.tenant THEN
            wrong := format('may publish only for the tenant %s', b.tenant);
        ELSIF NOT starts_with(parent, b.tenant || '/') THEN
            wrong := format('may only have a txsvc.parent that begins with %s/', b.tenant);
        ELSIF allowed AND chosen IS DISTINCT FROM coalesce(wanted, b.tenant) THEN
            RAISE EXCEPTION 'txsvc.publish: the role % has several tenants, so the setting txsvc.tenant has to name one', publisher USING ERRCODE = 'TX030';
        ELSE
            allowed := true;
            chosen := coalesce(wanted, b.tenant);
        END IF;
    END LOOP;
    IF wrong IS NOT NULL AND NOT allowed THEN
        RAISE EXCEPTION 'txsvc.publish: the role % %', publisher, wrong USING ERRCODE = 'TX030';
    END IF;
    RETURN chosen;
END $$;
-- +goose StatementEnd

-- Raises an error for an argument that is too large, before anything prints it: jsonb prints the 8 bytes of 1e131071 as 131,072 digits.
-- selector_arg is measured as the service reads it, and has the limits of MaxSelectorArgSize and strictjson.MaxDepth. For keys and
-- properties, txsvc.check_message has the exact limits. A jsonb value takes at most 8 times the bytes of its text.
-- +goose StatementBegin
CREATE FUNCTION txsvc.check_sizes(keys text[], properties jsonb, selector_arg jsonb) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    stored integer := pg_column_size(selector_arg #> '{}'); -- the operator undoes the compression of a column's value
    digits bigint := 0;
    number jsonb;
    other  jsonb; -- a property that is no string
BEGIN
    IF cardinality(keys) > 30719 / 2 OR pg_column_size(properties #> '{}') > 8 * 30719 THEN
        RAISE EXCEPTION 'txsvc.publish: properties and keys have more than 30719 bytes together' USING ERRCODE = 'TX025';
    ELSIF jsonb_typeof(properties) = 'object' AND properties @? 'strict $.* ? (@.type() != "string")' THEN
        other := jsonb_path_query_first(properties, 'strict $.keyvalue() ? (@.value.type() != "string").key');
        RAISE EXCEPTION 'txsvc.publish: properties.%: must be a string', left(other #>> '{}', 100) USING ERRCODE = 'TX025';
    END IF;
    IF stored BETWEEN 256 AND 8 * 32768 THEN -- a smaller value has few levels and few numbers
        IF selector_arg @? 'strict $.**{128} ? (@.type() == "array" || @.type() == "object")' THEN
            RAISE EXCEPTION 'txsvc.publish: selector_arg is nested more than 128 levels deep' USING ERRCODE = 'TX029';
        END IF;
        FOR number IN SELECT jsonb_path_query(selector_arg, 'strict $.** ? (@.type() == "number")') LOOP
            digits := digits + length(number::text);
            EXIT WHEN digits > 32768;
        END LOOP;
    END IF;
    -- Some encodings have characters that UTF-8 lacks. convert_to refuses them, because the service could not read the row.
    IF (CASE WHEN stored > 8 * 32768 OR digits > 32768 THEN true ELSE length(convert_to(selector_arg::text, 'UTF8')) > 32768 END) THEN
        RAISE EXCEPTION 'txsvc.publish: selector_arg has more than 32768 bytes as text, in which numbers have no exponents' USING ERRCODE = 'TX029';
    END IF;
END $$;
-- +goose StatementEnd

-- Does the work of txsvc.publish. Each role may call it, and it asks whether that role may call txsvc.publish, so the rights on
-- txsvc.publish alone decide. A trace context that a message cannot carry is left out, and fails nothing.
-- +goose StatementBegin
CREATE FUNCTION txsvc.publish_as(caller txsvc.caller, topic text, shard_key text, body bytea, tag text, keys text[], properties jsonb, selector_arg jsonb, id text)
RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
    in_order boolean;
    notifies boolean;
    proxied  boolean;
    binds    boolean; -- some role has a binding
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
    IF has_function_privilege(caller, 'txsvc.publish(text, text, bytea, text, text[], jsonb, jsonb, text)'::regprocedure::oid, 'EXECUTE') IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.publish: the role % may not publish', caller USING ERRCODE = 'insufficient_privilege';
    END IF;
    SELECT t.ordered, t.asleep, t.proxied, t.line_seed, t.origin, EXISTS (SELECT FROM txsvc.publishers)
        INTO in_order, notifies, proxied, seed, origin, binds FROM txsvc.topics t WHERE t.name = topic;
    IF in_order IS NULL THEN
        RAISE EXCEPTION 'txsvc.publish: topic % is not one that a service of this database has configured', coalesce(quote_literal(left(topic, 200)), 'null')
            USING ERRCODE = 'TX020', HINT = 'Add it to topics in the configuration of txsvc, and start that.';
    ELSIF coalesce(shard_key, '') = '' OR char_length(shard_key) > 255 OR strpos(shard_key, E'\x01') + strpos(shard_key, E'\x02') > 0 THEN
        RAISE EXCEPTION 'txsvc.publish: shard_key must have 1 to 255 characters, without U+0001 and U+0002' USING ERRCODE = 'TX021';
    ELSIF coalesce(length(body), 0) = 0 THEN
        RAISE EXCEPTION 'txsvc.publish: body must not be null or empty: RocketMQ has no empty messages' USING ERRCODE = 'TX022';
    ELSIF current_setting('transaction_read_only') = 'on' THEN
        RAISE EXCEPTION 'txsvc.publish: this transaction is read-only, so it cannot publish' USING ERRCODE = 'read_only_sql_transaction';
    ELSIF strpos(nullif(current_setting('txsvc.key_topics', true), ''), ',' || topic || ',') = 0 THEN -- the service sets it for an API key
        RAISE EXCEPTION 'txsvc.publish: the key may not use the topic %', topic USING ERRCODE = 'insufficient_privilege', CONSTRAINT = 'key_topics';
    END IF;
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
    IF in_order THEN
        PERFORM txsvc.take_line(txsvc.line_lock(seed, shard_key));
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
GRANT EXECUTE ON FUNCTION txsvc.publish_as TO PUBLIC;

-- Publishes a message within the caller's transaction: it becomes visible if and only if the transaction commits. docs/publish.md
-- lists the SQLSTATEs. PostgreSQL inlines these calls into the caller's statement.
CREATE OR REPLACE FUNCTION txsvc.publish(topic text, shard_key text, body bytea, tag text DEFAULT NULL, keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL,
    selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL) RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.publish_as(CURRENT_USER, $1, $2, $3, $4, $5, $6, $7, $8)';
CREATE OR REPLACE FUNCTION txsvc.publish(topic text, shard_key text, body text, tag text DEFAULT NULL, keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL,
    selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL) RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.publish_as(CURRENT_USER, $1, $2, pg_catalog.convert_to($3, ''UTF8''), $4, $5, $6, $7, $8)';
CREATE OR REPLACE FUNCTION txsvc.publish(topic text, shard_key text, body jsonb, tag text DEFAULT NULL, keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL,
    selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL) RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.publish_as(CURRENT_USER, $1, $2, pg_catalog.convert_to($3::text, ''UTF8''), $4, $5, $6, $7, $8)';
CREATE OR REPLACE FUNCTION txsvc.publish(topic text, shard_key text, body json, tag text DEFAULT NULL, keys text[] DEFAULT NULL, properties jsonb DEFAULT NULL,
    selector_arg jsonb DEFAULT NULL, id text DEFAULT NULL) RETURNS text LANGUAGE sql
    AS 'SELECT txsvc.publish_as(CURRENT_USER, $1, $2, pg_catalog.convert_to($3::text, ''UTF8''), $4, $5, $6, $7, $8)';

-- Allows a role to publish, and replaces its binding. Null stands for any tenant, or for all topics. The function with one argument
-- keeps the binding, so that a repeated txsvc migrate grants widens no rights.
-- +goose StatementBegin
CREATE FUNCTION txsvc.grant_publish(publisher name, tenant text, topics text[] DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = publisher) THEN
        RAISE EXCEPTION 'txsvc.grant_publish: there is no role %', publisher USING ERRCODE = 'undefined_object';
    ELSIF tenant !~ '^[a-z0-9][a-z0-9._-]{0,62}$' THEN
        RAISE EXCEPTION 'txsvc.grant_publish: tenant must have 1 to 63 characters of a-z 0-9 . _ -, and begin with a letter or digit'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF cardinality(topics) = 0 OR array_position(topics, NULL) IS NOT NULL THEN
        RAISE EXCEPTION 'txsvc.grant_publish: topics must not be empty or contain null' USING ERRCODE = 'invalid_parameter_value';
    END IF;
    DELETE FROM txsvc.publishers WHERE name = publisher;
    IF tenant IS NOT NULL OR topics IS NOT NULL THEN
        IF has_table_privilege(publisher, 'txsvc.published', 'INSERT') THEN
            RAISE EXCEPTION 'txsvc.grant_publish: the role % can write the tables of txsvc, so no binding would hold', publisher
                USING ERRCODE = 'invalid_parameter_value', HINT = 'Give the program a role of its own.';
        END IF;
        INSERT INTO txsvc.publishers VALUES (publisher, tenant, topics);
        PERFORM txsvc.check_tenant(tenant, NULL); -- records the tenant
    END IF;
    PERFORM txsvc.grant_publish(publisher);
END $$;
-- +goose StatementEnd
CREATE FUNCTION txsvc.grant_publish(publisher name, topics text[]) RETURNS void LANGUAGE sql
    AS 'SELECT txsvc.grant_publish($1, NULL, $2)';

REVOKE ALL ON FUNCTION txsvc.apply_binding, txsvc.check_sizes, txsvc.grant_publish(name, text, text[]), txsvc.grant_publish(name, text[]) FROM PUBLIC;
