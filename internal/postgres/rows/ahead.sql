-- macro: key_front(floor)
-- Reads the first rows of a key: the sequence number and id of each pending row, and whether a
-- short wait for the row is worthwhile. Each ordered request runs this query, so it
-- has only two index scans, and leaves the comparison of sequence numbers to ReadAhead.
-- Only one index gives the order of each scan, as postgres.OrderPlans requires.
SELECT * FROM (
    SELECT seq, id,
        last_error IS NULL AND CASE
            WHEN outbox THEN decided_at > clock_timestamp() - interval '1 second' -- txn.BacklogAge
            ELSE attempts = 0 AND lease_until > clock_timestamp() END             -- its request works on it
    FROM txsvc.transactions
    WHERE topic = @topic AND shard_key = @shard_key AND ordered AND delivery = 'pending' AND seq > {floor}
    ORDER BY seq LIMIT 8) AS pending -- aheadLimit
UNION ALL
-- An empty id stands for the key's first message in txsvc.published.
(SELECT seq, '', true FROM txsvc.published
    WHERE topic = @topic AND {equals_keeping_order(shard_key, @shard_key)} AND ordered AND seq > {floor}
    ORDER BY shard_key, seq LIMIT 1)


-- name: ahead
{key_front(0)};

-- name: aheadAboveFloor
{key_front(CASE WHEN txsvc.revision() = @revision THEN @floor::bigint ELSE 0 END)};


-- name: blockers
-- Takes pending messages. For each ordered one, it returns its number, from 1, and
-- the head of its key, if that is another message. A key's rows lie in both tables.
WITH asked AS (
    -- The sequence number is NULL if the message is not ordered.
    SELECT r.*, coalesce(
        (SELECT t.seq FROM txsvc.transactions t WHERE t.id = r.id AND t.ordered),
        (SELECT CASE WHEN p.ordered THEN p.seq END FROM txsvc.published p
            WHERE p.topic = r.topic AND p.seq = r.published_seq)) AS seq
    FROM unnest(@topics::text[], @shard_keys::text[], @ids::text[], @seqs::bigint[], @floors::bigint[])
        WITH ORDINALITY AS r (topic, shard_key, id, published_seq, floor, n)
    {planned_alone})
SELECT r.n::int, coalesce(head.id, ''), coalesce(head.tenant, ''), coalesce(head.kind, ''),
    coalesce(head.broker, ''), coalesce(head.parked, false), left(coalesce(head.last_error, ''), 1000)
FROM asked AS r
LEFT JOIN LATERAL (
    (SELECT t.seq, t.id, t.tenant, t.kind, t.broker, t.lease_until = {parked_lease} AS parked, t.last_error
        FROM txsvc.transactions t
        WHERE t.topic = r.topic AND t.shard_key = r.shard_key AND t.ordered AND t.delivery = 'pending'
            AND t.seq > r.floor AND t.seq < r.seq
        ORDER BY t.seq LIMIT 1)
    UNION ALL
    SELECT * FROM (
        SELECT p.seq, {published_id}, p.tenant, {publish_kind} AS kind, {no_broker} AS broker, false, NULL
        FROM txsvc.published p
        WHERE p.topic = r.topic AND {equals_keeping_order(p.shard_key, r.shard_key)} AND p.ordered AND p.seq > r.floor
        ORDER BY p.shard_key, p.seq LIMIT 1) AS p
    WHERE p.seq < r.seq
    ORDER BY seq LIMIT 1) AS head ON true
WHERE r.seq IS NOT NULL;
