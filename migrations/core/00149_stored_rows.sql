-- +goose Up
-- Converts the rows that earlier releases have stored, so that the service reads
-- one form of each. It locks no table against publishers, and is safe to repeat.
-- It leaves the tables of a logical subscription alone, because their publisher
-- converts them.
-- +goose StatementBegin
DO $$
DECLARE
    -- The most that the service has read of a selector_arg, in bytes of text.
    max_arg_size CONSTANT integer := 4 * 1024 * 1024;
    -- A selector that reads its argument refuses this one, which parks the message.
    removed_arg CONSTANT jsonb := '{"removed_because_too_large": true}';

    subscribed  regclass[] := '{}';
    limits_from timestamptz;
    stored      record;
    too_large   boolean;
BEGIN
    IF has_table_privilege('pg_catalog.pg_subscription_rel', 'SELECT') THEN
        subscribed := ARRAY(SELECT srrelid FROM pg_catalog.pg_subscription_rel);
    END IF;

    -- A process without tracked rows gets an empty watermark. Its row still says whose
    -- half messages are ours.
    IF 'txsvc.producers'::regclass <> ALL (subscribed) THEN
        UPDATE txsvc.producers
        SET visible_before = coalesce(visible_before, seen_at), passed_before = coalesce(visible_before, seen_at),
            ended_before = coalesce(ended_before, seen_at), ceiling = coalesce(ceiling, seen_at)
        WHERE passed_before IS NULL;
    END IF;

    -- Without a check_url, a transaction without a rule is first due at its expiry. Its
    -- kind or its request has chosen that expiry, unless it is the default of 12 hours.
    IF 'txsvc.prepared'::regclass <> ALL (subscribed) THEN
        UPDATE txsvc.prepared
        SET expiry_rule = CASE
            WHEN due_at >= expires_at AND coalesce(answer, '') = ''
                AND expires_at - prepared_at NOT BETWEEN interval '11:59:59' AND interval '12:00:01'
            THEN 'always' ELSE 'if_unknown' END
        WHERE expiry_rule IS NULL;
    END IF;

    -- The JSON of a loss gets the fields of txn.GroupAhead, Truncation and WatchedGroup.
    -- Several flags can be set at once, so each CASE ranks them.
    IF 'txsvc.losses'::regclass <> ALL (subscribed) THEN
        UPDATE txsvc.losses
        SET groups = (
            SELECT jsonb_agg(g - 'Cut' || jsonb_build_object('TruncationOffset', g -> 'Cut') ORDER BY n)
            FROM jsonb_array_elements(groups) WITH ORDINALITY AS ahead (g, n))
        WHERE groups @? '$[*].Cut';

        UPDATE txsvc.losses
        SET rewound = (
            SELECT jsonb_agg(g - 'Cut' || jsonb_build_object('TruncationOffset', g -> 'Cut') ORDER BY n)
            FROM jsonb_array_elements(rewound) WITH ORDINALITY AS ahead (g, n))
        WHERE rewound @? '$[*].Cut';

        UPDATE txsvc.losses
        SET cuts = (
            SELECT jsonb_agg(t - '{Checked,Held,Unproven,Suspected,Closed,Resets}'::text[] || jsonb_build_object(
                'State', CASE
                    WHEN t -> 'Suspected' = 'true' THEN 'suspected'
                    WHEN t -> 'Unproven' = 'true' THEN 'unproven'
                    WHEN t -> 'Held' = 'true' THEN 'held'
                    ELSE 'released' END,
                'Done', t -> 'Checked',
                'Watched', (
                    SELECT jsonb_agg(g - '{Cut,Run,DisturbedAt,JoinedAt,Settled,ResetTaken,Pinned}'::text[] || jsonb_build_object(
                        'State', CASE
                            WHEN g -> 'Pinned' = 'true' THEN 'pinned'
                            WHEN (g ->> 'ResetsLeft')::integer > 0 THEN 'at risk'
                            WHEN g -> 'Settled' = 'true' THEN 'stable'
                            WHEN g -> 'ResetTaken' = 'true' THEN 'reset taken'
                            ELSE 'moved' END,
                        'TruncationOffset', g -> 'Cut',
                        'Incarnation', g -> 'Run',
                        'QuietSince', coalesce(g -> 'DisturbedAt', g -> 'JoinedAt')) ORDER BY n)
                    FROM jsonb_array_elements(nullif(t -> 'Watched', 'null')) WITH ORDINALITY AS watched (g, n))) ORDER BY n)
            FROM jsonb_array_elements(cuts) WITH ORDINALITY AS truncations (t, n))
        WHERE cuts @? '$[*].Topic' AND NOT cuts @? '$[*].State';
    END IF;

    IF subscribed && ARRAY['txsvc.transactions', 'txsvc.published', 'txsvc.history']::regclass[] THEN
        RETURN;
    END IF;

    -- Published messages that were parked for want of a queue wait for one again, under
    -- their sequence numbers. Their rows become reservations.
    WITH parked AS MATERIALIZED (
        SELECT * FROM txsvc.transactions
        WHERE delivery = 'pending' AND lease_until = 'infinity' AND kind = 'txsvc.publish' AND broker = ''
            AND last_error LIKE 'the selector chooses no queue: %'
        FOR UPDATE
    ),
    reserved AS (
        UPDATE txsvc.transactions
        SET last_error = NULL, attempts = 0, lease_until = NULL, body = NULL, parent = NULL, seq = NULL, ordered = false
        WHERE id = ANY (ARRAY(SELECT id FROM parked))
    ),
    waiting AS (
        INSERT INTO txsvc.published (topic, seq, uniq_key, id, reserved, ordered, parent, tenant, shard_key,
            tag, keys, properties, traceparent, selector_arg, body, created_at)
        SELECT topic, coalesce(seq, nextval('txsvc.seq')), uniq_key, id, true, ordered, parent, tenant, shard_key,
            nullif(tag, ''), keys, properties, traceparent, selector_arg, body, created_at
        FROM parked
        ORDER BY created_at
    )
    INSERT INTO txsvc.history (transaction_id, event, detail)
    SELECT id, 'redelivered', 'it was parked without a queue, and now waits for one' FROM parked;

    -- Until migration 108, txsvc.publish took values that no message can carry. Delivered
    -- rows count too, because a repair can send them again. The index on created_at
    -- finds the rows from before; tstamp has no time zone.
    SELECT coalesce(max(tstamp) + interval '2 days', 'infinity') INTO limits_from
    FROM txsvc.migrations_core WHERE version_id = 108;

    UPDATE txsvc.published SET traceparent = NULL WHERE octet_length(traceparent) > 255 OR traceparent ~ '[^ -~]';
    UPDATE txsvc.published SET parent = NULL WHERE octet_length(parent) > 30719 OR parent ~ E'[\x01\x02]';
    UPDATE txsvc.transactions
    SET traceparent = CASE WHEN octet_length(traceparent) <= 255 AND traceparent !~ '[^ -~]' THEN traceparent END,
        parent = CASE WHEN octet_length(parent) <= 30719 AND parent !~ E'[\x01\x02]' THEN parent END
    WHERE created_at < limits_from AND kind = 'txsvc.publish'
        AND (octet_length(traceparent) > 255 OR traceparent ~ '[^ -~]' OR octet_length(parent) > 30719 OR parent ~ E'[\x01\x02]');

    -- Below 256 stored bytes, a selector_arg has too few numbers and levels to do harm.
    FOR stored IN
            SELECT topic, seq, NULL AS id, selector_arg FROM txsvc.published
            WHERE pg_column_size(selector_arg) >= 256 OR pg_column_compression(selector_arg) IS NOT NULL
            UNION ALL
            SELECT NULL, NULL, id, selector_arg FROM txsvc.transactions
            WHERE created_at < limits_from
                AND (pg_column_size(selector_arg) >= 256 OR pg_column_compression(selector_arg) IS NOT NULL) LOOP
        -- PostgreSQL prints all digits of a number: the eight bytes 1e131071 become
        -- 128 KiB. So the numbers are added up one by one, before the value is printed.
        BEGIN
            too_large := CASE
                WHEN EXISTS (
                    SELECT FROM (
                        SELECT sum(octet_length(number::text)) OVER (ROWS UNBOUNDED PRECEDING) AS digits
                        FROM jsonb_path_query(stored.selector_arg, 'strict $.** ? (@.type() == "number")') AS number
                    ) AS sums
                    WHERE digits > max_arg_size
                ) THEN true
                ELSE octet_length(stored.selector_arg::text) > max_arg_size END;
        EXCEPTION WHEN program_limit_exceeded THEN -- also a value that is nested too deeply
            too_large := true;
        END;

        IF too_large AND stored.id IS NULL THEN
            UPDATE txsvc.published SET selector_arg = removed_arg WHERE topic = stored.topic AND seq = stored.seq;
        ELSIF too_large THEN
            UPDATE txsvc.transactions SET selector_arg = removed_arg WHERE id = stored.id;
        END IF;
    END LOOP;
END $$;
-- +goose StatementEnd

-- Each producer has passed_before now. This comes last, because it locks the views.
-- The manual's query locks them in the same order, so it cannot deadlock.
-- +goose StatementBegin
DO $$
DECLARE
    fallback CONSTANT text := 'COALESCE(p.passed_before, p.visible_before)';
    name regclass;
BEGIN
    FOREACH name IN ARRAY ARRAY['txsvc.unsent', 'txsvc.current'] LOOP
        CONTINUE WHEN strpos(pg_get_viewdef(name), fallback) = 0;
        EXECUTE format('CREATE OR REPLACE VIEW %s AS %s', name, replace(pg_get_viewdef(name), fallback, 'p.passed_before'));
    END LOOP;

    IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'txsvc.current'::regclass AND attname = 'line') THEN
        ALTER VIEW txsvc.current RENAME COLUMN line TO seq;
    END IF;
END $$;
-- +goose StatementEnd
