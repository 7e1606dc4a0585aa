-- Reserves the id that a caller has chosen, with a row in txsvc.transactions. It
-- returns true if the id is free, and false if the id already belongs to this
-- very message. It raises TX028 if the id belongs to another one.
--
-- message is the id with its tenant (owner), and content is the fingerprint that
-- tells a retry from another message. txsvc.claim_id comes first.
--
-- Only functions with a fixed search_path call it.
CREATE FUNCTION txsvc.reserve(
    message text, uniq_key text, owner text, topic text, shard_key text, tag text,
    keys text[], properties jsonb, content bytea, at timestamptz
) RETURNS boolean
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    known record;
BEGIN
    -- ON CONFLICT DO UPDATE would lock the row of a repeated message until the caller
    -- ends, and so hold up its whole topic.
    LOOP
        INSERT INTO txsvc.transactions (
                id, kind, state, delivery, tenant, topic, shard_key,
                tag, keys, properties, fingerprint,
                broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
                created_at, decided_at, outbox)
            VALUES (
                message, 'txsvc.publish', 'committed', 'pending', reserve.owner, reserve.topic, reserve.shard_key,
                coalesce(reserve.tag, ''), reserve.keys, reserve.properties, reserve.content,
                '', -1, '', '', reserve.uniq_key, -1, -1,
                reserve.at, reserve.at, true)
            ON CONFLICT (id) DO NOTHING;
        EXIT WHEN FOUND;

        -- The message replaces an abandoned row, or one that this transaction has
        -- cancelled. Half messages that the old row has fenced stay fenced.
        UPDATE txsvc.transactions t
            SET kind = 'txsvc.publish', state = 'committed', delivery = 'pending',
                tenant = reserve.owner, topic = reserve.topic, shard_key = reserve.shard_key,
                tag = coalesce(reserve.tag, ''), keys = reserve.keys, properties = reserve.properties,
                fingerprint = reserve.content,
                broker = '', queue_id = -1, uniq_key = reserve.uniq_key, commit_log_offset = -1, queue_offset = -1,
                created_at = reserve.at, decided_at = reserve.at, outbox = true,
                abandoned = false, cancelled_in = NULL, deliver_at = NULL, requested_at = NULL,
                parent = NULL, body = NULL, ordered = false, attempts = 0, resent_at = NULL
            WHERE t.id = message AND (t.abandoned OR t.cancelled_in = pg_current_xact_id_if_assigned());
        EXIT WHEN FOUND;

        -- The id is taken, by this message or by another.
        SELECT t.kind, t.fingerprint INTO known FROM txsvc.transactions t WHERE t.id = message;
        CONTINUE WHEN NOT FOUND; -- retention has just removed the row
        IF known.kind = 'txsvc.publish' AND known.fingerprint = content THEN
            RETURN false;
        END IF;
        RAISE EXCEPTION 'txsvc.publish: id belongs to another message or transaction already'
            USING ERRCODE = 'TX028';
    END LOOP;

    RETURN true;
END $$;

REVOKE ALL ON FUNCTION txsvc.reserve FROM PUBLIC;
