-- macro: shown_delivery(row)
-- Clients never see 'tracked'.
CASE WHEN {row}.delivery <> 'tracked' THEN {row}.delivery
    WHEN {watermark_confirms({row})} THEN 'delivered'
    ELSE 'pending' END

-- macro: row_columns(further)
-- The first columns for scanRow, from the row t. The long columns follow in each
-- statement, because a list leaves them out or shortens them. A list also reads the
-- further messages apart; see addFurther.
t.id, coalesce(t.tenant, ''), t.kind, t.state, {shown_delivery(t)},
-- The entry of txsvc.visible that says when a tracked message became visible; see
-- watermarks.VisibleAt. A former exception has an entry of its own, with a "+".
CASE WHEN t.delivery = 'tracked' THEN coalesce(
    (SELECT v.times FROM txsvc.visible v
        WHERE v.producer = {producer_of(t)} || '+' AND v.before = t.created_at),
    (SELECT v.times FROM txsvc.visible v
        WHERE v.producer = {producer_of(t)} AND v.before > t.created_at
        ORDER BY v.before LIMIT 1)) END,
t.abandoned, t.shard_key, t.topic, t.tag,
t.broker, t.queue_id, t.selector, t.reason, t.uniq_key,
t.created_at, t.decided_at, t.delivered_at, t.expires_at, t.ordered,
coalesce(t.lease_until = {parked_lease}, false),
coalesce(t.fingerprint, t.request_hash), {further}, coalesce(t.requested_at, t.deliver_at)

-- macro: has_child_in(table)
-- A row of the table names the row t as its parent. The column id has the collation
-- "C", which the indexes on parent cannot search for.
(SELECT true FROM {table} WHERE parent = t.id COLLATE "default" AND {index_scan_only} LIMIT 1)

-- macro: published_at(seq)
-- The messages p with a sequence number. txsvc.published has no index on ids, so a
-- message is found by the sequence number in its id; see seqOf. With a plain join,
-- PostgreSQL may read the whole backlog.
txsvc.topics t, LATERAL (SELECT * FROM txsvc.published WHERE topic = t.name AND seq = {seq} LIMIT 1) AS p

-- macro: published_id
coalesce(p.id, p.uniq_key)

-- macro: waiting_columns
-- The columns for scanWaiting, from the message p.
{published_id}, coalesce(p.tenant, ''), p.shard_key, p.topic, coalesce(p.tag, ''),
p.keys, p.properties, p.uniq_key, p.created_at, p.ordered


-- name: selectRow
-- Of a result above @max_result bytes, the statement returns only the size, because
-- reading such a result would take several times its size in memory.
-- The two searches for a further message cost less than a call that finds nothing.
SELECT {row_columns(CASE WHEN {has_child_in(txsvc.transactions)} OR {has_child_in(txsvc.published)}
        THEN txsvc.further_of(t.id) END)},
    keys,
    properties,
    CASE WHEN octet_length(result::text) <= @max_result THEN result END AS result,
    CASE WHEN octet_length(result::text) > @max_result THEN octet_length(result::text) ELSE 0 END AS oversize,
    rejection,
    coalesce(last_error, '') AS pending_reason,
    txsvc.may_be_lost(),
    -- The row never had a body of its own, so its message has the result.
    state = 'committed' AND outbox AND result IS NOT NULL AND body IS NULL AND drops_body IS NULL AS result_is_body
FROM txsvc.transactions t WHERE id = @id AND {index_scan_only};


-- name: selectOrigin
-- Returns the fields of txn.Origin. Only a prepared row gets the event 'decided'.
SELECT coalesce(path, ''), path IS NULL,
    EXISTS (SELECT FROM txsvc.history WHERE transaction_id = @id AND event = 'decided')
FROM txsvc.transactions WHERE id = @id AND NOT abandoned;


-- name: findWaiting
SELECT {waiting_columns} FROM {published_at(@seq)} WHERE {published_id} = @id;


-- name: selectBody
-- Returns the body from the id's row, or else from a published message that waits.
WITH wanted AS (
    -- This step has one row, also if txsvc.transactions has none. If a row reserves
    -- the id, its UNIQ_KEY has the message's sequence number; this is seqOf in SQL.
    SELECT r.body,
        CASE WHEN r.uniq_key ~ '^[0-9A-F]{32}$'
            THEN ('x' || substr(r.uniq_key, 13, 8) || right(r.uniq_key, 4))::bit(48)::bigint
            ELSE @seq END AS seq
    FROM (SELECT) AS one LEFT JOIN txsvc.transactions r ON r.id = @id)
SELECT coalesce(wanted.body, (SELECT p.body FROM {published_at(wanted.seq)} WHERE {published_id} = @id))
FROM wanted;


-- name: selectKnown
-- Returns the @ids that Find would find. @seqs has the sequence number that each id would
-- have in txsvc.published, or null. One statement reads both tables, so it cannot
-- miss a message that moves between them.
SELECT r.id FROM unnest(@ids::text[], @seqs::bigint[]) AS r (id, seq)
WHERE (SELECT true FROM txsvc.transactions t WHERE t.id = r.id LIMIT 1)
    OR r.seq IS NOT NULL AND (SELECT true FROM {published_at(r.seq)} WHERE {published_id} = r.id LIMIT 1);
