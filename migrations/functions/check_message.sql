-- Raises an error for mistakes in a message's optional fields, by the rules of
-- Message.Check in internal/txn/valid.go. Change both together. Sizes are in
-- bytes of UTF-8, whatever the database's encoding is.
--
-- The name TRANSACTION_ID is not reserved, because users of rocketmq-spring set
-- that header and RocketMQ does not read it.
--
-- Some encodings have characters that UTF-8 lacks. convert_to refuses them, because
-- the service could not read the row.
--
-- txsvc.has_plain_fields lets most messages skip this function, so a new rule needs a
-- condition there too. Only functions with a fixed search_path call it.
CREATE FUNCTION txsvc.check_message(
    shard_key text, body bytea, tag text, keys text[], properties jsonb, selector_arg jsonb,
    id text, parent text
) RETURNS void
LANGUAGE plpgsql STABLE AS $$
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
END $$;

REVOKE ALL ON FUNCTION txsvc.check_message FROM PUBLIC;
