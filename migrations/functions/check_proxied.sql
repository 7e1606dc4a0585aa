-- Raises an error for a message that a RocketMQ proxy refuses, by the rules of
-- Message.CheckProxied in internal/txn/valid.go. Change both together.
CREATE FUNCTION txsvc.check_proxied(
    shard_key text, tag text, keys text[], properties jsonb, full_id text, parent text
) RETURNS void
LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    -- These patterns read UTF-8 as hexadecimal digits, so they mean the same in each
    -- encoding and locale of a database.
    control CONSTANT text := '^(?:..)*(?:[01].|7f|c2[89].)';
    blank   CONSTANT text := '^(?:20|e19a80|e1a08e|e2808[0-689a]|e280a[89]|e2819f|e38080)+$';
    -- All properties that the proxy counts, with those that the service adds. The id is also the first key.
    named   jsonb := coalesce(properties, '{}') || jsonb_strip_nulls(jsonb_build_object(
        'SHARDING_KEY', shard_key, 'TX_ID', full_id, 'TX_KIND', 'txsvc.publish', 'TX_PARENT', parent));
    in_tag  bytea := convert_to(coalesce(tag, ''), 'UTF8');
    in_keys bytea := convert_to(concat(full_id, array_to_string(keys, '')), 'UTF8');
    in_all  bytea;
    n       bigint;
BEGIN
    SELECT convert_to(string_agg(e.key || e.value, ''), 'UTF8'), count(*)
        INTO in_all, n FROM jsonb_each_text(named) AS e;

    IF strpos(tag, '|') > 0 OR encode(in_tag, 'hex') ~ control OR encode(in_tag, 'hex') ~ blank THEN
        RAISE EXCEPTION 'txsvc.publish: tag must have neither | nor control characters behind a proxy, and not only spaces'
            USING ERRCODE = 'TX023';
    ELSIF encode(in_keys, 'hex') ~ control THEN
        RAISE EXCEPTION 'txsvc.publish: keys must not have control characters behind a proxy'
            USING ERRCODE = 'TX024';
    ELSIF encode(in_all, 'hex') ~ control THEN
        IF encode(convert_to(shard_key, 'UTF8'), 'hex') ~ control THEN
            RAISE EXCEPTION 'txsvc.publish: shard_key must not have control characters behind a proxy'
                USING ERRCODE = 'TX021';
        ELSIF encode(convert_to(parent, 'UTF8'), 'hex') ~ control THEN
            RAISE EXCEPTION 'txsvc.publish: the setting txsvc.parent must not have control characters behind a proxy'
                USING ERRCODE = 'TX027';
        END IF;
        RAISE EXCEPTION 'txsvc.publish: properties must not have control characters behind a proxy'
            USING ERRCODE = 'TX025';
    ELSIF n > 128 OR length(in_tag) + length(in_keys) + length(in_all) > 16384 THEN
        RAISE EXCEPTION 'txsvc.publish: properties exceed a proxy''s limit of 128 entries and 16384 bytes: there are % with those of txsvc, and % bytes with tag and keys',
            n, length(in_tag) + length(in_keys) + length(in_all) USING ERRCODE = 'TX025';
    END IF;
END $$;

REVOKE ALL ON FUNCTION txsvc.check_proxied FROM PUBLIC;
