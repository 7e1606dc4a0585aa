-- +goose Up

-- Users of rocketmq-spring set the header TRANSACTION_ID, which RocketMQ does not read. So
-- the name is not reserved.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.check_message(shard_key text, body bytea, tag text, keys text[], properties jsonb, id text, parent text) RETURNS void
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
                    TRAN_PREPARED_QUEUE_OFFSET,TRANSACTION_CHECK_TIMES,CHECK_IMMUNITY_TIME_IN_SECONDS,TRANS_OFFSET,WAIT,UNIQ_KEY,_KEYS,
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
