-- The statements about the topics to which messages can be published.


-- name: selectDeclared
-- Returns the fields of txn.DeclaredTopic.
WITH batch_leases AS (
    SELECT pg_relation_size('txsvc.sending') / current_setting('block_size')::int
        < cardinality(@names::text[]) AS is_compact
),
with_batch_lease AS (
    -- One scan costs less than a lookup for each topic, unless an old snapshot
    -- has bloated the table.
    SELECT topic FROM txsvc.sending WHERE (SELECT is_compact FROM batch_leases)
    UNION ALL
    SELECT topic FROM txsvc.sending_topics() WHERE NOT (SELECT is_compact FROM batch_leases)
)
SELECT name, ordered, selector, proxied, no_rewind, result_kinds, only_own_keys
FROM txsvc.topics
-- IS TRUE makes PostgreSQL hash the names. With wrong statistics, a join could
-- compare each name with each topic.
WHERE (name IN (SELECT unnest(@names) INTERSECT SELECT topic FROM with_batch_lease)) IS TRUE
ORDER BY name;


-- name: declare
-- Adds a topic, or updates its row if a setting differs. A NULL @no_rewind keeps
-- the stored value. result_kinds only grows, because other services have their
-- own kinds.
INSERT INTO txsvc.topics AS t (name, ordered, selector, proxied, no_rewind, result_kinds, only_own_keys)
VALUES (@name, @ordered, @selector, @proxied, coalesce(@no_rewind, false), @result_kinds, @only_own_keys)
ON CONFLICT (name) DO UPDATE
SET ordered = @ordered, selector = @selector, proxied = @proxied, only_own_keys = @only_own_keys,
    no_rewind = coalesce(@no_rewind, t.no_rewind),
    result_kinds = (SELECT array_agg(DISTINCT kind) FROM unnest(t.result_kinds || @result_kinds) AS kind),
    declared_at = excluded.declared_at
WHERE (t.ordered, t.selector, t.proxied, t.only_own_keys) <> (@ordered, @selector, @proxied, @only_own_keys)
    OR t.no_rewind <> coalesce(@no_rewind, t.no_rewind)
    OR NOT coalesce(t.result_kinds, '{}') @> @result_kinds;


-- name: addBatchLeases
-- Gives each of the topics its row in txsvc.sending. That table's key changes with
-- each batch, so it cannot prevent a second row. Instead, a writer first locks or
-- inserts the row of txsvc.topics, as declare does even if it changes nothing.
INSERT INTO txsvc.sending (topic)
SELECT DISTINCT t.name FROM unnest(@names::text[]) AS t (name)
WHERE (SELECT batch FROM {batch_lease_of(t.name)}) IS NULL;


-- name: declareMissing
-- Returns a row if the topic was missing. See addBatchLeases.
WITH declared AS (
    INSERT INTO txsvc.topics (name, ordered, selector, proxied, only_own_keys)
    VALUES (@name, @ordered, @selector, @proxied, @only_own_keys)
    ON CONFLICT (name) DO NOTHING
    RETURNING name
),
batch_lease AS (
    INSERT INTO txsvc.sending (topic)
    SELECT name FROM declared WHERE (SELECT batch FROM {batch_lease_of(declared.name)}) IS NULL
)
SELECT FROM declared;


-- macro: is_listed
-- A service usually has most topics, so one scan costs less than a lookup for each.
{unindexed(name)} = ANY (@topics::text[])

-- name: notifyOn
-- Turns notifications on for the topics. It returns false if txsvc.publish would
-- send none for some topic; see txsvc.may_notify.
WITH switched AS (
    UPDATE txsvc.topics SET asleep = true
    WHERE NOT asleep AND {is_listed} AND (SELECT txsvc.may_notify())
    RETURNING name
),
notifying AS (
    SELECT name FROM switched
    UNION SELECT name FROM txsvc.topics WHERE asleep AND {is_listed}
)
SELECT count(*) = cardinality(@topics) AND txsvc.may_notify() FROM notifying;


-- name: notifyOff
UPDATE txsvc.topics SET asleep = false WHERE asleep AND {is_listed};


-- name: selectOverdue
-- Returns the topics whose first published or due message is over a minute old.
WITH topics AS (
    -- A retired topic keeps only its batch lease.
    SELECT name FROM txsvc.topics
    UNION SELECT topic FROM txsvc.sending_topics()
)
SELECT array_agg(name ORDER BY name)
FROM topics AS t
WHERE now() - interval '1 minute' > least(
    (SELECT created_at FROM txsvc.published WHERE topic = t.name ORDER BY seq LIMIT 1),
    (SELECT min(deliver_at) FROM txsvc.transactions WHERE delivery = 'scheduled' AND topic = t.name));
