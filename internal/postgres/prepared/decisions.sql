-- The statements run with postgres.FixedPlans, because planning them costs more
-- than running them. Each scan fits only its table's primary key.


-- name: selectPrepared
SELECT t.id, coalesce(t.tenant, ''), t.kind, t.topic, t.shard_key, t.ordered, t.body IS NULL, p.prepared_at
FROM txsvc.prepared AS p JOIN txsvc.transactions AS t ON {equals_by_index(t.id, p.id)}
WHERE p.id = ANY (@ids) AND {unindexed(t.state)} = 'prepared';


-- name: decide
-- Commits or rolls back those of the transactions that are still prepared, and
-- returns them for scanDecided. Each array has an element for each id.
WITH locked AS MATERIALIZED (
    -- With this order, two of these statements cannot deadlock.
    SELECT id FROM txsvc.transactions
    WHERE id = ANY (@ids::text[]) AND {unindexed(state)} = 'prepared'
    ORDER BY id FOR UPDATE
),
decided AS (
    UPDATE txsvc.transactions AS t
    SET state = CASE WHEN c.commits THEN 'committed' ELSE 'rolled_back' END,
        delivery = CASE WHEN c.commits THEN 'pending' ELSE 'none' END,
        decided_at = clock_timestamp(),
        expires_at = NULL,
        result = c.result::json,
        body = CASE WHEN c.commits THEN coalesce(c.body, t.body) END,
        -- The caller gets a lease to commit the half message. An outbox row is
        -- due at once.
        lease_until = CASE WHEN c.commits
            THEN clock_timestamp() + CASE WHEN t.outbox THEN interval '0' ELSE @lease::interval END END,
        seq = CASE WHEN c.commits AND t.ordered THEN nextval('txsvc.seq') END
    FROM unnest(@ids, @commits::boolean[], @results::text[], @bodies::bytea[], @deciders::text[])
        AS c (id, commits, result, body, decider)
    -- IS TRUE makes a hash table of the locked ids. A join would compare all pairs.
    WHERE (c.id IN (SELECT id FROM locked)) IS TRUE
        AND {equals_by_index(t.id, c.id)} AND {unindexed(t.state)} = 'prepared'
        AND (c.decider <> 'expiry' OR t.expires_at <= clock_timestamp())
    RETURNING t.id, t.tenant, t.kind, t.state, t.delivery, t.shard_key, t.topic, t.tag,
        t.broker, t.queue_id, t.selector, t.reason, t.uniq_key, t.commit_log_offset, t.queue_offset,
        t.result, t.created_at, t.decided_at, t.ordered, t.outbox, t.lease_epoch, c.decider
),
unlisted AS (
    -- A join could skip a row; see "Joins" in package postgres.
    DELETE FROM txsvc.prepared WHERE id = ANY (ARRAY(SELECT id FROM decided))
),
recorded AS (
    INSERT INTO txsvc.history (transaction_id, event, by, detail)
    SELECT id, 'decided', decider, CASE state WHEN 'committed' THEN 'commit' ELSE 'rollback' END
    FROM decided
)
SELECT id, coalesce(tenant, ''), kind, state, delivery, shard_key, topic, tag,
    broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
    result::text, created_at, decided_at, ordered, outbox, lease_epoch
FROM decided;
