-- A claim is two statements in one transaction and one round trip. The first
-- statement chooses and locks due rows, and ends with {list_as_due}. The second
-- is always leaseDue.
--
-- The statements run with postgres.FixedPlans, so each scan must fit only one
-- index. Each step that locks is materialized, because PostgreSQL could
-- otherwise run it more than once, and lock more rows than its limit.

-- macro: list_as_due
-- Passes the chosen rows to leaseDue, in the transaction's setting txsvc.due: by
-- id, the row's claim_order and the end of its last lease.
SELECT set_config('txsvc.due', json_object_agg(id, json_build_array(claim_order, lease_until))::text, true) IS NULL

-- macro: body_size
coalesce(octet_length(body), octet_length(result::text), 0)

-- macro: list_first_bytes(rows, first_key, second_key)
-- Sorts the rows by the two keys, and ends a claim with those that begin within
-- @bytes. So a row that is larger than @bytes is still claimed.
sized AS (
    SELECT id, lease_until, row_number() OVER earlier AS claim_order, sum(size) OVER earlier - size AS bytes_before
    FROM {rows}
    WINDOW earlier AS (ORDER BY {first_key}, {second_key}))
{list_as_due} FROM sized WHERE bytes_before < @bytes

-- macro: is_due_half
-- The row is due, has a half message, and is not ordered.
delivery = 'pending' AND NOT ordered AND NOT outbox AND lease_until BETWEEN @floor AND now()

-- macro: is_pending_in_key(row, topic, shard_key)
{row}.topic = {topic} AND {row}.shard_key = {shard_key} AND {row}.ordered AND {row}.delivery = 'pending'


-- name: leaseDue
-- Leases the listed rows, and returns the columns for scanClaim in the order of
-- claim_order.
WITH due AS MATERIALIZED (
    SELECT nullif(current_setting('txsvc.due'), '')::jsonb AS list),
claimed AS (
    UPDATE txsvc.transactions t
    SET delivery = 'pending',
        lease_until = clock_timestamp() + @lease::interval,
        lease_epoch = t.lease_epoch + 1,
        attempts = t.attempts + 1
    WHERE t.id = ANY (ARRAY(SELECT jsonb_object_keys(list) FROM due))
    RETURNING t.id, coalesce(t.parent, ''), t.kind, t.shard_key, t.topic, t.tag, t.keys, t.properties,
        coalesce(t.traceparent, ''), t.broker, t.queue_id, t.uniq_key, t.commit_log_offset, t.queue_offset,
        coalesce(t.body, convert_to(coalesce(t.result::text, 'null'), 'UTF8')) AS body,
        greatest(t.created_at, t.deliver_at) AS created_at,
        coalesce(t.decided_at, t.created_at) AS committed_at,
        t.lease_epoch, t.attempts,
        ((SELECT list FROM due) -> t.id ->> 1)::timestamptz AS due_at,
        t.outbox, t.ordered, coalesce(t.seq, 0)),
with_own_keys AS MATERIALIZED (
    SELECT name FROM txsvc.topics WHERE name = ANY (ARRAY(SELECT topic FROM claimed)) AND only_own_keys)
SELECT *, topic = ANY (ARRAY(TABLE with_own_keys)), clock_timestamp()
FROM claimed
ORDER BY ((SELECT list FROM due) -> id -> 0)::int;


-- name: claimDue
WITH locked AS MATERIALIZED (
    SELECT id, lease_until, {body_size} AS size
    FROM txsvc.transactions
    WHERE {is_due_half} AND broker = ANY (@brokers)
    ORDER BY lease_until LIMIT @limit
    FOR UPDATE SKIP LOCKED),
{list_first_bytes(locked, lease_until, id)};


-- name: claimOutbox
WITH locked AS MATERIALIZED (
    SELECT id, lease_until, {body_size} AS size
    FROM txsvc.transactions
    WHERE delivery = 'pending' AND outbox AND NOT ordered
        AND {equals_by_index(broker, @broker::text)} AND topic = @topic
        AND lease_until BETWEEN @floor AND now()
    ORDER BY broker, lease_until LIMIT @limit
    FOR UPDATE SKIP LOCKED),
{list_first_bytes(locked, lease_until, id)};


-- name: claimOne
-- Also takes a tracked row. It does not claim an ordered row behind the head of
-- its key. An old snapshot is safe, because a delivered row stays delivered: the
-- snapshot can only show too many pending rows.
WITH due AS MATERIALIZED (
    SELECT id, {lease_end} AS lease_until, 1 AS claim_order
    FROM txsvc.transactions r
    WHERE id = @id AND uniq_key = @uniq_key AND {unindexed(delivery)} IN ('pending', 'tracked')
        AND {lease_end} <= now()
        AND (ordered AND r.seq > least(
            -- The first sequence number of the key in each table.
            (SELECT p.seq FROM txsvc.published p
                WHERE p.topic = r.topic AND {equals_keeping_order(p.shard_key, r.shard_key)} AND p.ordered
                ORDER BY p.shard_key, p.seq LIMIT 1),
            (SELECT t.seq FROM txsvc.transactions t
                WHERE {is_pending_in_key(t, r.topic, r.shard_key)}
                ORDER BY t.seq LIMIT 1))) IS NOT TRUE
    FOR UPDATE SKIP LOCKED)
{list_as_due} FROM due;


-- name: claimKeys
-- Takes rows from the head of each key, up to the first gap. A gap is a row that
-- another session works on, that is not due, or that comes after a message in
-- txsvc.published. If bodies are large, the first keys get the bytes of the claim.
WITH keys AS MATERIALIZED (
    SELECT shard_key, key_number,
        CASE WHEN {row_floors_hold(@revision)} THEN (@floors::bigint[])[key_number] ELSE 0 END AS floor
    FROM unnest(@shard_keys::text[]) WITH ORDINALITY AS k (shard_key, key_number)),

-- The keys whose heads are due. A stuck key costs one row, however long it is.
movable AS MATERIALIZED (
    SELECT k.shard_key, k.key_number, k.floor,
        (SELECT p.seq FROM txsvc.published p
            WHERE p.topic = @topic AND {equals_keeping_order(p.shard_key, k.shard_key)} AND p.ordered AND p.seq > k.floor
            ORDER BY p.shard_key, p.seq LIMIT 1) AS first_published
    FROM keys AS k
    WHERE (SELECT lease_until <= now() AND broker = ANY (@brokers) FROM txsvc.transactions t
        WHERE {is_pending_in_key(t, @topic, k.shard_key)} AND seq > k.floor
        ORDER BY seq LIMIT 1)),

-- The first rows of these keys, numbered from the head.
fronts AS MATERIALIZED (
    SELECT r.id, k.key_number, row_number() OVER (PARTITION BY k.key_number ORDER BY r.seq) AS number_in_key
    FROM movable AS k, LATERAL (
        SELECT id, seq FROM txsvc.transactions t
        WHERE {is_pending_in_key(t, @topic, k.shard_key)} AND seq > k.floor
            AND seq <= coalesce(k.first_published, 9223372036854775807) -- the largest bigint
        ORDER BY seq LIMIT @limit) AS r),

locked AS MATERIALIZED (
    SELECT f.id, f.key_number, f.number_in_key, l.lease_until, l.size
    FROM fronts AS f, LATERAL (
        SELECT lease_until, {body_size} AS size
        FROM txsvc.transactions
        WHERE id = f.id AND {unindexed(delivery)} = 'pending' AND lease_until <= now() AND broker = ANY (@brokers)
        LIMIT 1 FOR UPDATE SKIP LOCKED) AS l),

-- Behind a gap, number_in_key is higher than the number among the locked rows.
before_gaps AS (
    SELECT *
    FROM (SELECT *, row_number() OVER (PARTITION BY key_number ORDER BY number_in_key) AS locked_number
        FROM locked) AS l
    WHERE number_in_key = locked_number),

{list_first_bytes(before_gaps, key_number, number_in_key)};


-- name: claimResent
-- Takes the rows in the order of @ids. It skips an ordered row if an earlier row
-- of its key is pending and is not part of this claim.
WITH locked AS MATERIALIZED (
    SELECT l.*, wanted.n
    FROM unnest((@ids::text[])[1:@limit::int]) WITH ORDINALITY AS wanted (id, n), LATERAL (
        SELECT id, lease_until, topic, shard_key, ordered, seq, {body_size} AS size
        FROM txsvc.transactions
        WHERE id = wanted.id AND {unindexed(delivery)} = 'pending' AND broker = @broker AND lease_until <= now()
        LIMIT 1 FOR UPDATE SKIP LOCKED) AS l),

-- A row's claim_order is no lower than that of the rows before it in its key.
ranked AS (
    SELECT *, row_number() OVER earlier AS number_in_key, max(n) OVER earlier AS claim_order
    FROM locked
    WINDOW earlier AS (PARTITION BY ordered, topic, shard_key ORDER BY seq, n)),

-- Pairs the locked rows of each key with the first pending rows of that key.
-- Behind a gap, the pairs differ.
fronts AS MATERIALIZED (
    SELECT unnest(ids) AS locked_id, unnest(ARRAY(
        SELECT t.id FROM txsvc.transactions t
        WHERE {is_pending_in_key(t, k.topic, k.shard_key)}
        ORDER BY t.seq LIMIT cardinality(ids))) AS pending_id
    FROM (SELECT topic, shard_key, array_agg(id ORDER BY seq) AS ids FROM locked
        WHERE ordered GROUP BY topic, shard_key) AS k),

sized AS (
    SELECT id, lease_until, claim_order, number_in_key, sum(size) OVER (ORDER BY claim_order, number_in_key) - size AS bytes_before
    FROM ranked
    WHERE NOT ordered OR id IN (SELECT locked_id FROM fronts WHERE locked_id = pending_id)),

due AS MATERIALIZED (
    SELECT id, lease_until, row_number() OVER (ORDER BY claim_order, number_in_key) AS claim_order
    FROM sized WHERE bytes_before < @bytes)

{list_as_due} FROM due;
