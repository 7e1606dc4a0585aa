-- +goose Up
-- +txsvc guarded
-- Gives the database the words of the code, and replaces the functions of publishers.
-- Only the catalog changes.

-- These locks stop no publisher. Waiting for them cancels an autovacuum.
LOCK TABLE txsvc.topics, txsvc.published, txsvc.transactions, txsvc.held_lines, txsvc.senders, txsvc.producers,
    txsvc.cursor_key IN SHARE UPDATE EXCLUSIVE MODE;

-- Close the gate of migration 145. Calls wait for less than the second after which
-- PostgreSQL looks for deadlocks, and may then fail one of them.
SET LOCAL lock_timeout = '800ms';
LOCK TABLE txsvc.transactions IN ACCESS EXCLUSIVE MODE;

-- Only a session that reads the other tables without the views can still hold them, and
-- it may wait at the gate.
SET LOCAL lock_timeout = '20ms';

ALTER SEQUENCE txsvc.line RENAME TO seq;
ALTER TABLE txsvc.transactions RENAME COLUMN line TO seq;
ALTER TABLE txsvc.published RENAME COLUMN n TO seq;
ALTER TABLE txsvc.senders RENAME COLUMN places TO seqs;
ALTER TABLE txsvc.producers RENAME COLUMN settled_before TO ended_before;
ALTER TABLE txsvc.held_lines RENAME COLUMN line TO key;
ALTER TABLE txsvc.held_lines RENAME TO held_keys;
ALTER INDEX txsvc.held_lines_pkey RENAME TO held_keys_pkey;
ALTER INDEX IF EXISTS txsvc.published_lines RENAME TO published_keys;
ALTER INDEX IF EXISTS txsvc.transactions_lines RENAME TO transactions_keys;

-- txsvc.key_lock needs no seed. No transaction holds a key while the gate is closed.
ALTER TABLE txsvc.topics DROP COLUMN line_seed;

-- A replica of an earlier release may still start by mistake, and some of its statements
-- would work. From schema 116 on, it stays passive if this table has no primary key.
ALTER TABLE txsvc.cursor_key DROP CONSTRAINT cursor_key_pkey, ADD UNIQUE (only_row), REPLICA IDENTITY FULL;

-- PostgreSQL cannot rename a parameter, so these two are created again.
ALTER FUNCTION txsvc.message_id RENAME TO old_message_id;
ALTER FUNCTION txsvc.require_new_id RENAME TO old_require_new_id;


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
    INSERT INTO txsvc.topics (name, ordered, selector)
        VALUES (topic, ordered,
            coalesce('{"type":"java_hash","key_type":"' || key_type || '"}', '{"type":"hash"}'))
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

DROP FUNCTION IF EXISTS txsvc.admit(name,text,text,bytea,text,text[],jsonb,jsonb,text);

DROP FUNCTION IF EXISTS txsvc.check_message(text,bytea,text,text[],jsonb,text,text);

DROP FUNCTION IF EXISTS txsvc.check_tenant(text,text);

DROP FUNCTION IF EXISTS txsvc.free_cancelled_id(name,text);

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
    IF txsvc.may_publish(caller) IS NOT TRUE THEN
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
        -- txsvc.claim_id.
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
CREATE OR REPLACE FUNCTION txsvc.fingerprint(fields jsonb, body bytea)
 RETURNS bytea
 LANGUAGE sql
 STABLE
AS $function$
    SELECT substring(sha256(convert_to(fields::text, 'UTF8') || body) FROM 1 FOR 16)
$function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.fingerprint(jsonb,bytea) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.grant_publish(publisher name, tenant text, topics text[] DEFAULT NULL::text[])
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = publisher) THEN
        RAISE EXCEPTION 'txsvc.grant_publish: there is no role %', publisher
            USING ERRCODE = 'undefined_object';
    ELSIF tenant !~ '^[a-z0-9][a-z0-9._-]{0,62}$' THEN
        RAISE EXCEPTION 'txsvc.grant_publish: tenant must have 1 to 63 characters of a-z 0-9 . _ -, and begin with a letter or digit'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF cardinality(topics) = 0 OR array_position(topics, NULL) IS NOT NULL THEN
        RAISE EXCEPTION 'txsvc.grant_publish: topics must not be empty or contain null'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;

    -- The privilege on the domain marks the role as bound; see txsvc.apply_binding.
    DELETE FROM txsvc.publishers WHERE name = publisher;
    IF txsvc.was_bound(publisher) THEN
        EXECUTE format('REVOKE ALL ON DOMAIN txsvc.bound_publisher FROM %I CASCADE', publisher);
    END IF;

    IF tenant IS NOT NULL OR topics IS NOT NULL THEN
        IF has_table_privilege(publisher, 'txsvc.published', 'INSERT') THEN
            RAISE EXCEPTION 'txsvc.grant_publish: the role % can write the tables of txsvc, so no binding would hold',
                publisher
                USING ERRCODE = 'invalid_parameter_value', HINT = 'Give the program a role of its own.';
        END IF;
        INSERT INTO txsvc.publishers VALUES (publisher, tenant, topics);
        EXECUTE format('GRANT USAGE ON DOMAIN txsvc.bound_publisher TO %I WITH GRANT OPTION', publisher);
        PERFORM txsvc.record_tenant(tenant);
    END IF;

    PERFORM txsvc.grant_publish(publisher);
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.key_lock(topic text, shard_key text) RETURNS bigint
LANGUAGE sql IMMUTABLE
RETURN hashtextextended(shard_key COLLATE "C", hashtextextended(topic COLLATE "C", 0));
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.may_publish(caller name)
 RETURNS boolean
 LANGUAGE sql
 STABLE
AS $function$
    SELECT has_function_privilege(caller,
        'txsvc.publish(text, text, bytea, text, text[], jsonb, jsonb, text)'::regprocedure::oid, 'EXECUTE')
$function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.may_publish(name) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.message_id(origin bytea, seq bigint, utc timestamp without time zone)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
RETURN upper((encode(OVERLAY(OVERLAY(int8send(seq) PLACING oidsend((((date_part('epoch'::text, (utc - date_trunc('month'::text, utc))) * (1000)::double precision))::bigint)::oid) FROM 7 FOR 0) PLACING origin FROM 1 FOR 2), 'hex'::text) COLLATE "C"));
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.record_tenant(owner text)
 RETURNS void
 LANGUAGE plpgsql
 STRICT
AS $function$
BEGIN
    IF owner !~ '^[a-z0-9][a-z0-9._-]*$' OR octet_length(owner) > 63 THEN
        RAISE EXCEPTION 'txsvc.publish: the setting txsvc.tenant is not the name of a tenant'
            USING ERRCODE = 'TX027';
    END IF;

    PERFORM FROM txsvc.tenants t WHERE t.name = owner LIMIT 1;
    IF NOT FOUND THEN
        INSERT INTO txsvc.tenants (name) VALUES (owner) ON CONFLICT DO NOTHING;
    END IF;
END $function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.record_tenant(text) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.trace_context()
 RETURNS text
 LANGUAGE sql
 STABLE
AS $function$
    SELECT CASE WHEN octet_length(current_setting('txsvc.traceparent', true)) BETWEEN 1 AND 255
            AND current_setting('txsvc.traceparent', true) !~ '[^ -~]'
        THEN current_setting('txsvc.traceparent', true) END
$function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.trace_context() FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.await_key(key bigint)
 RETURNS boolean
 LANGUAGE sql
AS $function$
    SELECT CASE
        WHEN pg_catalog.pg_advisory_xact_lock(key) IS NULL THEN false -- never; CASE puts this call first
        WHEN CASE WHEN pg_catalog.pg_try_advisory_lock(7819002, 0)
            THEN NOT pg_catalog.pg_advisory_unlock(7819002, 0) ELSE true END
        THEN txsvc.insert_held_key(key) END
$function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.costly()
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE COST 1e+06
AS $function$
BEGIN
    RETURN true;
END $function$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.lock_further_key(key bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    locked text := pg_catalog.current_setting('txsvc.locked_keys');
    entry  text := pg_catalog.lpad(pg_catalog.to_hex(key), 17);
BEGIN
    IF pg_catalog.strpos(locked, entry) = 0 THEN
        IF pg_catalog.octet_length(locked) < 64 * 17 THEN
            locked := pg_catalog.set_config('txsvc.locked_keys', locked || entry, true);
        ELSIF txsvc.hold_key_by_row(key) THEN
            RETURN true;
        END IF;
    END IF;

    RETURN txsvc.await_key(key);
END $$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.lock_key(key bigint) RETURNS boolean
LANGUAGE sql AS $$
    SELECT CASE
        WHEN pg_catalog.current_setting('txsvc.locked_keys', true) <> '' THEN txsvc.lock_further_key(key)
        WHEN pg_catalog.set_config('txsvc.locked_keys', 'first', true) IS NOT NULL THEN txsvc.await_key(key)
    END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.refuse_repeat(found_at tid)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
BEGIN
    RAISE EXCEPTION 'txsvc: a request is repeated, and gets its stored answer'
        USING ERRCODE = 'unique_violation', SCHEMA = 'txsvc', TABLE = 'transactions';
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
        PERFORM txsvc.refuse_repeat(p.ctid) FROM txsvc.published p
        WHERE p.topic = ANY (ARRAY(SELECT t.name FROM txsvc.topics t ORDER BY t.name)) AND p.seq = require_new_id.seq
            AND coalesce(p.id, p.uniq_key) = wanted;
    END IF;

    PERFORM txsvc.refuse_repeat(t.ctid) FROM txsvc.transactions t WHERE t.id = wanted AND NOT t.abandoned;
END $function$;
-- +goose StatementEnd

DROP FUNCTION IF EXISTS txsvc.reserve(text,text,text,text,text,text,text[],jsonb,bytea,timestamp with time zone);

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.admit(
    caller name, topic text, shard_key text, body bytea, tag text, keys text[],
    properties jsonb, selector_arg jsonb, id text, proxied boolean, selector text, binds boolean
) RETURNS text
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    owner   text := nullif(current_setting('txsvc.tenant', true), '');
    parent  text := nullif(current_setting('txsvc.parent', true), '');
    numbers text; -- the key_type of java_hash, or an empty text
    unused  text; -- an assignment costs less than PERFORM
BEGIN
    IF txsvc.may_publish(caller) IS NOT TRUE THEN
        RAISE EXCEPTION 'txsvc.publish: the role % may not publish', caller
            USING ERRCODE = 'insufficient_privilege';
    END IF;

    IF selector IS NULL THEN
        IF NOT txsvc.is_taken_id(caller, topic, id) THEN
            RAISE EXCEPTION 'txsvc.publish: topic % is not configured for this database',
                coalesce(quote_literal(left(topic, 200)), 'null')
                USING ERRCODE = 'TX020',
                    HINT = 'Add it to topics in the file of TXSVC_CONFIG. Then run txsvc migrate up, or start txsvc. In a test, call txsvc.declare_topic.';
        END IF;
        binds := true; -- unknown without the topic's row
    END IF;

    IF shard_key IS NULL OR char_length(shard_key) > 255 OR shard_key LIKE ANY (E'{"",%\x01%,%\x02%}') THEN
        RAISE EXCEPTION 'txsvc.publish: shard_key must have 1 to 255 characters, without U+0001 and U+0002'
            USING ERRCODE = 'TX021';
    ELSIF body IS NULL OR body = '' THEN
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
    IF selector LIKE '%"key_type"%' THEN
        numbers := split_part(split_part(selector, '{"type":"java_hash","key_type":"', 2), '"', 1);
        IF numbers <> '' AND (CASE WHEN shard_key COLLATE "C" !~ '^(0|-?[1-9][0-9]*)$' THEN true
                WHEN numbers = 'int' THEN shard_key::numeric NOT BETWEEN -2147483648 AND 2147483647
                ELSE shard_key::numeric NOT BETWEEN -9223372036854775808 AND 9223372036854775807 END)
                AND NOT txsvc.is_taken_id(caller, topic, id) THEN
            RAISE EXCEPTION 'txsvc.publish: shard_key must be a whole number of Java''s type %, without a plus sign or leading zeros (key_type)',
                numbers USING ERRCODE = 'TX021';
        END IF;
    END IF;

    IF binds OR txsvc.was_bound(caller) OR caller <> session_user AND txsvc.was_bound(session_user) THEN
        owner := txsvc.apply_binding(caller, topic, owner, parent);
        -- Neither SET ROLE nor a function of another role frees a session from its
        -- binding.
        IF caller <> session_user THEN
            owner := txsvc.apply_binding(session_user, topic, owner, parent);
        END IF;
    END IF;

    IF length(body) > 4000000 OR NOT txsvc.is_utf8() THEN
        PERFORM txsvc.check_message(shard_key, body, tag, keys, properties, selector_arg, id, parent);
    ELSIF num_nonnulls(tag, keys, properties, selector_arg, parent) > 0 THEN
        IF NOT txsvc.has_plain_fields(tag, keys, properties, selector_arg, parent) THEN
            PERFORM txsvc.check_message(shard_key, body, tag, keys, properties, selector_arg, id, parent);
        END IF;
    END IF;

    IF proxied THEN
        unused := txsvc.check_id(id); -- the proxy's rules would blame another field
        BEGIN
            unused := txsvc.check_proxied(shard_key, tag, keys, properties,
                concat(owner || '/', coalesce(id, repeat('0', 32))), parent);
        EXCEPTION WHEN SQLSTATE 'TX000' THEN -- each error of the class TX
            IF NOT txsvc.is_taken_id(caller, topic, id) THEN
                RAISE;
            END IF;
        END;
    END IF;

    IF owner IS NOT NULL THEN
        unused := txsvc.record_tenant(owner);
    END IF;

    RETURN owner;
END $$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.admit FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.check_id(id text)
 RETURNS void
 LANGUAGE plpgsql
 IMMUTABLE STRICT
AS $function$
BEGIN
    IF octet_length(id) > 255 OR id IN ('', '.', '..') OR id ~ '[^!-~]' THEN
        RAISE EXCEPTION 'txsvc.publish: id must have 1 to 255 printable ASCII characters without spaces, and not be . or ..'
            USING ERRCODE = 'TX027';
    END IF;
END $function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.check_id(text) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.check_message(shard_key text, body bytea, tag text, keys text[], properties jsonb, selector_arg jsonb, id text, parent text)
 RETURNS void
 LANGUAGE plpgsql
 STABLE
AS $function$
DECLARE
    size    bigint := length(convert_to(concat(shard_key, id, tag), 'UTF8'));
    n       integer;
    name    text;
    value   text;
    entries jsonb;
    entry   jsonb;
    wrong   text;
BEGIN
    IF selector_arg IS NOT NULL OR cardinality(keys) > 1000 OR pg_column_size(properties #> '{}') > 1000 THEN
        PERFORM txsvc.check_sizes(keys, properties, selector_arg);
    END IF;

    -- U+0001 and U+0002 separate a message's properties. (PostgreSQL's text cannot have a zero.)
    IF tag IS NOT NULL THEN
        IF length(convert_to(tag, 'UTF8')) > 127 THEN
            RAISE EXCEPTION 'txsvc.publish: tag has % bytes, at most 127 are allowed',
                length(convert_to(tag, 'UTF8')) USING ERRCODE = 'TX023';
        ELSIF tag LIKE ANY (E'{*,%||%,%\x01%,%\x02%}') OR btrim(tag, E' \t\n\x0b\f\r') <> tag THEN
            RAISE EXCEPTION 'txsvc.publish: tag must not contain ||, U+0001 or U+0002, begin or end with a space, or be *: consumers could not subscribe to it'
                USING ERRCODE = 'TX023';
        END IF;
    END IF;

    IF keys IS NOT NULL THEN
        n := 0;
        FOREACH value IN ARRAY keys LOOP
            n := n + 1;
            IF value IS NULL OR value = '' OR value ~ E'[ \t\r\n\x01\x02]' THEN
                RAISE EXCEPTION 'txsvc.publish: keys[%] must not be null or empty, or contain spaces, U+0001 or U+0002: RocketMQ separates keys with spaces',
                    n USING ERRCODE = 'TX024';
            END IF;
            size := size + length(convert_to(value, 'UTF8')) + 1;
        END LOOP;
    END IF;

    IF properties IS NOT NULL THEN
        IF jsonb_typeof(properties) <> 'object' THEN
            RAISE EXCEPTION 'txsvc.publish: properties must be a JSON object' USING ERRCODE = 'TX025';
        END IF;

        entries := jsonb_path_query_array(properties, 'strict $.keyvalue()');
        FOR i IN 0 .. jsonb_array_length(entries) - 1 LOOP
            entry := entries -> i;
            name := entry ->> 'key';
            value := entry ->> 'value';
            wrong := CASE
                WHEN name = '' THEN 'a property needs a name'
                -- With = ANY, each transaction would build a hash table of the names.
                WHEN ARRAY[name] <@ '{KEYS,TAGS,DELAY,SHARDING_KEY,TX_ID,TX_KIND,TX_PARENT,traceparent,TRAN_MSG,PGROUP,REAL_TOPIC,REAL_QID,REAL_QUEUE_ID,
                    TRAN_PREPARED_QUEUE_OFFSET,TRANSACTION_CHECK_TIMES,CHECK_IMMUNITY_TIME_IN_SECONDS,TRANS_OFFSET,WAIT,UNIQ_KEY,_KEYS,
                    EXTEND_UNIQ_INFO,DUP_INFO,BUYER_ID,MIN_OFFSET,MAX_OFFSET,RECONSUME_TIME,MAX_RECONSUME_TIMES,RETRY_TOPIC,ORIGIN_MESSAGE_ID,ORIGIN_GROUP,
                    CONSUME_START_TIME,1ST_POP_TIME,CORRELATION_ID,REPLY_TO_CLIENT,TTL,ARRIVE_TIME,PUSH_REPLY_TIME,TRACE_ON,TRACE_CONTEXT,MSG_REGION,MSG_TYPE,
                    PROPERTY_MESSAGE_TYPE,INSTANCE_ID,TRANSIENT_GROUP_CONFIG,LITE_TOPIC,BORN_HOST,BORN_TIMESTAMP,CLUSTER,TRANSFER_FLAG,CORRECTION_FLAG,MQ2_FLAG,
                    PROPERTY_FORWARD_QUEUE_ID,REDIRECT,CRC32,E_T}'
                    OR name ^@ ANY ('{__,_SYS_,RMQ_SYS_,TIMER_,INNER_,POP_CK,DLQ_ORIGIN_}')
                    THEN 'the name is reserved: RocketMQ or txsvc uses it'
                WHEN jsonb_typeof(entry -> 'value') <> 'string' THEN 'must be a string'
                WHEN value = '' THEN 'must not be empty: RocketMQ drops properties without a value'
                WHEN name || value LIKE ANY (E'{%\x01%,%\x02%}') THEN 'must not contain the characters U+0001 or U+0002'
            END;
            IF wrong IS NOT NULL THEN
                RAISE EXCEPTION 'txsvc.publish: properties.%: %', left(name, 100), wrong
                    USING ERRCODE = 'TX025';
            END IF;
            size := size + length(convert_to(name || value, 'UTF8')) + 2;
        END LOOP;
    END IF;

    IF id IS NOT NULL THEN
        PERFORM txsvc.check_id(id);
    END IF;

    IF parent IS NOT NULL THEN
        IF parent LIKE ANY (E'{%\x01%,%\x02%}') THEN
            RAISE EXCEPTION 'txsvc.publish: the setting txsvc.parent must not contain the characters U+0001 or U+0002'
                USING ERRCODE = 'TX027';
        END IF;
        -- The limit leaves room for a parent that is as long as the id of a transaction can be.
        size := size + greatest(length(convert_to(parent, 'UTF8')) - 319, 0);
    END IF;

    IF size > 30719 THEN
        RAISE EXCEPTION 'txsvc.publish: properties, keys, tag, id, parent and shard_key have % bytes together, at most 30719 are allowed',
            size USING ERRCODE = 'TX025';
    ELSIF size + octet_length(body) > 4192256 THEN
        RAISE EXCEPTION 'txsvc.publish: body has % bytes, and % with its properties; at most 4192256 are allowed',
            octet_length(body), size + octet_length(body)
            USING ERRCODE = 'TX026';
    END IF;
END $function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.check_message(text,bytea,text,text[],jsonb,jsonb,text,text) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.claim_id(call text, caller name, owner text, id text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
DECLARE
    message text := concat(owner || '/', id);
BEGIN
    PERFORM txsvc.check_id(id);

    -- A tenant's ids begin with its name and a slash, so no other id may begin in this way.
    IF owner IS NULL AND id LIKE '%/%' THEN
        IF EXISTS (SELECT FROM txsvc.tenants t WHERE t.name = split_part(id, '/', 1)) THEN
            RAISE EXCEPTION 'txsvc.publish: id must not begin with the name of a tenant and a slash'
                USING ERRCODE = 'TX027';
        END IF;
    END IF;

    -- A generated id has no row while its message waits, so it is recognized by its beginning.
    IF octet_length(id) = 32 AND id ~ '^[0-9A-F]{12}' THEN
        IF EXISTS (SELECT FROM txsvc.topics t WHERE upper(encode(t.origin, 'hex') COLLATE "C") = left(id, 12))
                AND NOT EXISTS (SELECT FROM txsvc.transactions t WHERE t.id = message AND t.deliver_at IS NOT NULL) THEN
            RAISE EXCEPTION '%: id was generated for another message', call USING ERRCODE = 'TX028';
        END IF;
    END IF;

    -- Finish a cancel that has only left a marker; see txsvc.cancel_as. Another
    -- transaction may have scheduled the id again meanwhile. That message is cancelled,
    -- so the later move wins. Anybody can write a marker, so txsvc.cancel_row checks
    -- the caller's rights again.
    IF txsvc.swap_cancel_marker(message, false) THEN
        PERFORM txsvc.cancel_row(caller, message);
    END IF;
END $function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.claim_id(text,name,text,text) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.has_plain_fields(
    tag text, keys text[], properties jsonb, selector_arg jsonb, parent text
) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT (selector_arg IS NOT NULL
        OR octet_length(tag) > 127 OR octet_length(array_to_string(keys, '')) > 1000 OR '' = ANY (keys)
        OR octet_length(parent) > 319 OR parent LIKE ANY (E'{%\x01%,%\x02%}')
        OR concat(tag, array_to_string(keys, '', ' ')) ~ '[^!-)+-{}~]' -- a null key becomes a space
        OR jsonb_typeof(properties) <> 'object' OR pg_column_size(properties #> '{}') > 10000
        OR properties @? E'strict $.keyvalue() ? (@.key == "traceparent" || @.value.type() != "string"
            || !(@.key like_regex "^[^_\x01\x02]*[a-z][^\x01\x02]*$" && @.value like_regex "^[^\x01\x02]+$"))'
    ) IS NOT TRUE
$$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.has_plain_fields FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.is_taken_id(caller name, topic text, id text)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
#variable_conflict use_variable
DECLARE
    -- Without the setting, the tenant depends on the role's bindings.
    tenants text[] := nullif(current_setting('txsvc.tenant', true), '') || ARRAY(SELECT p.tenant FROM txsvc.publishers p);
    message text;
BEGIN
    IF id IS NULL OR current_setting('transaction_read_only') = 'on' THEN
        RETURN false;
    END IF;

    SELECT t.id INTO message FROM txsvc.transactions t
        WHERE t.id = ANY (ARRAY(SELECT concat(owner || '/', id) FROM unnest(tenants) AS owner))
            AND t.id = concat(t.tenant || '/', id) AND t.kind = 'txsvc.publish' AND t.topic || '' = topic
            AND txsvc.is_own_message(caller, t.tenant, t.topic)
            -- An abandoned row leaves its id free, and so does a cancel in this transaction.
            AND NOT t.abandoned AND (t.cancelled_in = pg_current_xact_id_if_assigned()) IS NOT TRUE
        FOR KEY SHARE OF t;

    -- With a marker, the caller raises an error, and its rollback restores the marker.
    RETURN CASE WHEN FOUND THEN NOT txsvc.swap_cancel_marker(message, false) ELSE false END;
END $function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.is_taken_id(name,text,text) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.is_utf8()
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE
RETURN (getdatabaseencoding() = 'UTF8'::name);
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.is_utf8() FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.needs_claim(id text)
 RETURNS boolean
 LANGUAGE sql
 STABLE
AS $function$
    SELECT id !~ '^[0-~][!-.0-~]*$' -- it may be invalid, or have a slash
        OR octet_length(id) > 255 OR octet_length(id) = 32
        OR current_setting('txsvc.has_markers', true) = 'on'
$function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.needs_claim(text) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.publish_as(
    caller txsvc.caller, topic text, shard_key text, body bytea, tag text, keys text[],
    properties jsonb, selector_arg jsonb, id text
) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    at       timestamptz := clock_timestamp();
    in_order boolean;
    notifies boolean;
    origin   bytea;
    proxied  boolean;
    selector text;
    binds    boolean;
    owner    text; -- the tenant
    parent   text := nullif(current_setting('txsvc.parent', true), '');
    trace    text;
    key      bigint;
    seq      bigint;
    made     text; -- the generated id
    message  text; -- the id with its tenant, if it differs from made
    content  bytea;
    reused   boolean;
    unused   boolean; -- an assignment costs less than PERFORM
BEGIN
    SELECT t.ordered, t.asleep, t.origin, t.proxied, t.selector, EXISTS (SELECT FROM txsvc.publishers)
        INTO in_order, notifies, origin, proxied, selector, binds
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

    IF id IS NOT NULL THEN
        message := id;
        IF txsvc.needs_claim(id) THEN
            PERFORM txsvc.claim_id('txsvc.publish', caller, owner, id);
        END IF;
    END IF;

    -- Lock the key first, so that its sequence numbers are in the order of the commits.
    IF in_order THEN
        key := txsvc.key_lock(topic, shard_key);
        unused := txsvc.lock_key(key);
    END IF;
    seq := nextval('txsvc.seq');
    made := txsvc.message_id(origin, seq, at AT TIME ZONE 'UTC');
    IF owner IS NOT NULL THEN
        message := owner || '/' || coalesce(id, made);
    END IF;

    -- A chosen id needs a reservation. A retry finds its own, and publishes nothing.
    -- It has no generated id if its topic is gone.
    IF id IS NOT NULL THEN
        content := txsvc.fingerprint(jsonb_build_array(topic, shard_key, tag, keys, properties, selector_arg), body);
        LOOP
            INSERT INTO txsvc.transactions (
                    id, kind, state, delivery, tenant, topic, shard_key,
                    tag, keys, properties, fingerprint,
                    broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
                    created_at, decided_at, outbox)
                VALUES (
                    message, 'txsvc.publish', 'committed', 'pending', owner, topic, shard_key,
                    coalesce(tag, ''), keys, properties, content,
                    '', -1, '', '', coalesce(made, ''), -1, -1,
                    at, at, true)
                ON CONFLICT ON CONSTRAINT transactions_pkey DO NOTHING;
            EXIT WHEN FOUND;

            reused := txsvc.reuse_id(message, made, owner, topic, shard_key, tag, keys, properties, content, at);
            EXIT WHEN reused;
            IF NOT reused THEN
                RETURN id;
            END IF;
        END LOOP;
    END IF;

    INSERT INTO txsvc.published (
            topic, seq, uniq_key, id, reserved, ordered, parent, tenant,
            shard_key, tag, keys, properties, traceparent, selector_arg, body, created_at)
        VALUES (
            topic, seq, made, message, id IS NOT NULL, in_order, parent, owner,
            shard_key, tag, keys, properties, trace, selector_arg, body, at);

    -- The topic's row may date from when notifications worked.
    IF notifies THEN
        PERFORM pg_notify('txsvc_relay', '') WHERE txsvc.may_notify();
    END IF;

    RETURN coalesce(id, made);
END $$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.reuse_id(message text, uniq_key text, owner text, topic text, shard_key text, tag text, keys text[], properties jsonb, content bytea, at timestamp with time zone)
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_column
DECLARE
    is_retry boolean;
BEGIN
    -- The message replaces an abandoned row, or one that this transaction has
    -- cancelled. Half messages that the old row has fenced stay fenced.
    UPDATE txsvc.transactions t
        SET kind = 'txsvc.publish', state = 'committed', delivery = 'pending',
            tenant = reuse_id.owner, topic = reuse_id.topic, shard_key = reuse_id.shard_key,
            tag = coalesce(reuse_id.tag, ''), keys = reuse_id.keys, properties = reuse_id.properties,
            fingerprint = reuse_id.content,
            broker = '', queue_id = -1, uniq_key = reuse_id.uniq_key, commit_log_offset = -1, queue_offset = -1,
            created_at = reuse_id.at, decided_at = reuse_id.at, outbox = true,
            abandoned = false, cancelled_in = NULL, deliver_at = NULL, requested_at = NULL,
            parent = NULL, body = NULL, ordered = false, attempts = 0, resent_at = NULL
        WHERE t.id = message AND (t.abandoned OR t.cancelled_in = pg_current_xact_id_if_assigned());
    IF FOUND THEN
        RETURN true;
    END IF;

    SELECT (t.kind = 'txsvc.publish' AND t.fingerprint = content) IS TRUE INTO is_retry
        FROM txsvc.transactions t WHERE t.id = message;
    IF NOT is_retry THEN
        RAISE EXCEPTION 'txsvc.publish: id belongs to another message or transaction already'
            USING ERRCODE = 'TX028';
    END IF;

    RETURN NOT is_retry;
END $function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.reuse_id(text,text,text,text,text,text,text[],jsonb,bytea,timestamp with time zone) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.schedule_as(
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
            ELSE replace(markers, marker, '') END, true), set_config('txsvc.has_markers', 'on', true);
    END IF;

    RETURN was_marked;
END $function$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.swap_cancel_marker(text,boolean) FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.is_plain_call(
    caller name, shard_key text, body bytea, proxied boolean, selector text, binds boolean
) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT NOT (proxied OR binds) AND selector NOT LIKE '%"key_type"%'
        AND txsvc.may_publish(caller) AND caller = session_user AND NOT txsvc.was_bound(caller)
        AND shard_key NOT LIKE ALL (ARRAY['', E'%\x01%', E'%\x02%', repeat('_', 256) || '%'])
        AND body <> '' AND length(body) <= 4000000
        AND concat(current_setting('txsvc.tenant', true), current_setting('txsvc.key_topics', true), -- both empty
            current_setting('transaction_read_only')) = 'off'
        AND txsvc.is_utf8()
$$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.is_plain_call FROM PUBLIC;

ALTER FUNCTION txsvc.further_of SET plan_cache_mode = force_generic_plan;

-- Each role keeps its right on a renamed function, also without default privileges.
-- +goose StatementBegin
DO $$
DECLARE
    successor regproc;
    grantee   text;
BEGIN
    FOR successor, grantee IN SELECT 'txsvc.' || renamed.new, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
            FROM (VALUES ('take_line', 'lock_key'), ('take_line', 'lock_further_key'), ('take_line', 'await_key'),
                    ('take_line', 'key_lock'), ('try_lines', 'try_lock_keys'),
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

-- "txsvc migrate up" may have left this function before migration 108.
DROP FUNCTION IF EXISTS txsvc.old_publish;
