-- Decides about an id for which an insert into txsvc.transactions has found a row. It
-- raises TX028 if the id belongs to another message. Otherwise it returns:
--
--   true   The id was free, and its row now reserves it for this message.
--   false  The id already belongs to this very message.
--   NULL   Retention has just removed the row, so the caller inserts again.
--
-- message is the id with its tenant (owner), and content is its txsvc.fingerprint.
-- ON CONFLICT DO UPDATE would lock the row of a repeated message until the caller
-- ends, and so hold up its whole topic.
--
-- Only functions with a fixed search_path call it.
CREATE FUNCTION txsvc.reuse_id(
    message text, uniq_key text, owner text, topic text, shard_key text, tag text,
    keys text[], properties jsonb, content bytea, at timestamptz
) RETURNS boolean
LANGUAGE plpgsql AS $$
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
END $$;

REVOKE ALL ON FUNCTION txsvc.reuse_id FROM PUBLIC;
