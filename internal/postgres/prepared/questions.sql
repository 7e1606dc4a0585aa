-- The statements that say when a participant is asked. They change only
-- txsvc.prepared and the history.
--
-- The searches compare due_at with now(), because PostgreSQL uses no index for a
-- comparison with clock_timestamp().


-- name: claimKnown
-- Claims the due transactions of a kind.
{claim(kind = @kind AND due_at BETWEEN @floor AND now())};

-- name: claimOthers
-- Claims the transactions of all other kinds that expired at least @grace ago,
-- and need no answer to be rolled back.
{claim(kind <> ALL (@kinds) AND due_at <= now() AND expiry_rule = 'always'
    AND expires_at <= clock_timestamp() - @grace::interval)};

-- macro: claim(is_due)
WITH due AS MATERIALIZED (
    SELECT id FROM txsvc.prepared
    WHERE {is_due}
    ORDER BY due_at LIMIT @limit FOR UPDATE SKIP LOCKED
),
claimed AS (
    -- Other processes skip the transaction until it is due again.
    UPDATE txsvc.prepared
    SET due_at = clock_timestamp() + @lease::interval, asked_at = clock_timestamp(), asked = asked + 1
    WHERE id = ANY (ARRAY(SELECT id FROM due))
    RETURNING id, prepared_at, asked, expiry_rule, (expires_at <= asked_at) IS TRUE AS expired
)
SELECT t.id, coalesce(t.tenant, ''), t.kind, t.topic, t.shard_key, t.ordered,
    c.prepared_at, c.asked, c.expired, c.expiry_rule
FROM claimed AS c,
    LATERAL (SELECT * FROM txsvc.transactions WHERE id = c.id {planned_alone}) AS t
WHERE t.state = 'prepared'


-- name: postpone
-- Makes a transaction due again after the pause, or at its expiry if that is
-- earlier and the last claim came before it. Unless the participant was asked,
-- the claim does not count as a question.
WITH postponed AS (
    UPDATE txsvc.prepared
    SET due_at = least(
            clock_timestamp() + @pause::interval,
            CASE WHEN expires_at > coalesce(asked_at, prepared_at) THEN greatest(expires_at, clock_timestamp()) END),
        expiry_rule = CASE WHEN @has_committed THEN 'never' ELSE expiry_rule END,
        answer = @answer,
        asked = CASE WHEN @was_asked THEN asked ELSE greatest(asked - 1, 0) END
    WHERE id = @id
    RETURNING id, asked > 0 AND @was_asked AS is_question
)
INSERT INTO txsvc.history (transaction_id, event, by, detail)
SELECT id, 'asked', NULL, @answer FROM postponed WHERE is_question;


-- name: askSoon
-- Makes a transaction due if its participant was last asked over @min_interval
-- ago. The first question keeps its time, because the participant may need that
-- time, however early a broker sends a check-back.
UPDATE txsvc.prepared SET due_at = clock_timestamp()
WHERE id = @id AND due_at > clock_timestamp() AND asked_at < clock_timestamp() - @min_interval::interval;


-- name: countPrepared
-- A transaction expires soon if less than @soon and less than a fifth of its
-- lifetime are left. One without an expiry is overdue after @patience.
SELECT kind, count(*),
    count(*) FILTER (WHERE expires_at < clock_timestamp() + least(@soon::interval, (expires_at - prepared_at) / 5)),
    count(*) FILTER (WHERE expiry_rule = 'never'
        OR coalesce(expires_at, prepared_at + @patience::interval) <= clock_timestamp()),
    clock_timestamp() - min(prepared_at)
FROM txsvc.prepared
GROUP BY kind;
