-- macro: list_columns
-- The columns for scanList.
topic, queues, version, accepted_at, previous, in_use_from - clock_timestamp(),
coalesce(selector, ''), coalesce(previous_selector, '')


-- name: selectLists
SELECT {list_columns} FROM txsvc.topic_queues WHERE topic = ANY (@topics);


-- name: selectListsWithBroker
-- A queue is written as "broker:id".
SELECT {list_columns} FROM txsvc.topic_queues
WHERE EXISTS (SELECT FROM unnest(queues) AS q WHERE left(q, length(@broker) + 1) = @broker || ':');


-- name: acceptFirst
-- Inserts a topic's first list. If the topic has a list already, it only fills in a
-- missing selector.
INSERT INTO txsvc.topic_queues AS t (topic, queues, selector) VALUES (@topic, @queues, nullif(@selector, ''))
ON CONFLICT (topic) DO UPDATE
SET selector = excluded.selector
WHERE t.selector IS NULL AND excluded.selector IS NOT NULL;


-- name: accept
-- Replaces the list that has this @version. The list in use becomes the previous
-- list; during the pause of an earlier change, that is still the list before it.
INSERT INTO txsvc.topic_queues AS t (topic, queues, selector) VALUES (@topic, @queues, nullif(@selector, ''))
ON CONFLICT (topic) DO UPDATE
SET queues = excluded.queues,
    selector = coalesce(excluded.selector, t.selector),
    previous = CASE WHEN t.in_use_from > clock_timestamp() THEN t.previous ELSE t.queues END,
    previous_selector = CASE WHEN t.in_use_from > clock_timestamp() THEN t.previous_selector ELSE t.selector END,
    version = t.version + 1,
    accepted_at = clock_timestamp(),
    in_use_from = clock_timestamp() + @pause::interval
WHERE t.version = @version
RETURNING {list_columns};


-- name: countWaiting
-- Returns the fields of txn.Stranded for a broker.
SELECT count(*) AS messages,
    count(*) FILTER (WHERE NOT (outbox AND attempts = 0)) AS maybe_visible, -- see txn.Claim.IsInDoubt
    (SELECT count(*) FROM txsvc.prepared p JOIN txsvc.transactions t ON t.id = p.id
        WHERE t.broker = @broker) AS prepared
FROM txsvc.transactions t WHERE {is_retried(t)} AND broker = @broker;
