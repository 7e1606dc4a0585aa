-- The statements that move taken messages from txsvc.published to
-- txsvc.transactions. archive and moveToPending have the same steps:
--
--  1. "removed" deletes the messages, and finds the number of each one's route.
--  2. "outcomes" adds the columns that say what has become of each message.
--  3. store_outcomes writes the rows.
--
-- routes.go describes the arrays @seqs, @routes, @brokers, @queues, @selectors
-- and @reasons.


-- name: archive
-- Stores that messages are visible, so that GET and lists can show them.
WITH spans AS MATERIALIZED (
    -- One row for each topic; see the type spans.
    SELECT name, low, high, shift,
        CASE WHEN name <> ALL (coalesce(@kept_topics::text[], '{}')) THEN true END AS drops_body,
        -- A comparison with a broker that was asked for after the batch was
        -- taken has not seen these messages.
        ARRAY(
            SELECT b.broker FROM txsvc.brokers AS b
            WHERE b.noticed_at > (SELECT until - @lease::interval FROM {batch_lease_of(name)})
        ) AS doubted_brokers
    FROM unnest(@topics::text[], @lows::bigint[], @highs::bigint[], @shifts::bigint[]) AS t (name, low, high, shift)
),
removed AS (
    DELETE FROM txsvc.published USING spans AS s
    WHERE {equals_by_index(topic, s.name)} AND seq BETWEEN s.low AND s.high
        AND {is_among(seq + s.shift, @seqs)}
    RETURNING {message_columns}, s.drops_body, {route_of(seq + s.shift)} AS route,
        s.doubted_brokers <> '{}'
            AND (@brokers::text[])[{route_of(seq + s.shift)}] = ANY (s.doubted_brokers) AS in_doubt
),
outcomes AS NOT MATERIALIZED (
    -- A message in doubt becomes pending, and its next holder looks for it.
    SELECT removed.*,
        CASE WHEN in_doubt THEN 'pending' ELSE 'delivered' END AS delivery,
        CASE WHEN NOT in_doubt THEN @delivered_at::timestamptz END AS delivered_at,
        CASE WHEN in_doubt THEN now() END AS lease_until,
        NULL::jsonb AS selector_arg,
        NULL::text AS last_error
    FROM removed
),
{store_outcomes}
SELECT;


-- name: moveToPending
-- Makes messages of one topic pending or parked, and returns their number.
-- @in_doubt, @parked and @errors have an element for each of the @seqs.
WITH removed AS (
    DELETE FROM txsvc.published
    WHERE topic = @topic AND seq = ANY (@seqs::bigint[]) AND {is_in_range(seq, @seqs)}
        -- With another token, another process may be sending the messages.
        AND EXISTS (SELECT FROM txsvc.sending WHERE {is_batch_lease_of(@topic)} AND sender = @token FOR NO KEY UPDATE)
    RETURNING {message_columns}, selector_arg, {route_of(seq)} AS route,
        (@in_doubt::boolean[])[{index_in(seq, @seqs)}] AS in_doubt,
        (@parked::boolean[])[{index_in(seq, @seqs)}] AS parked,
        (@errors::text[])[{index_in(seq, @seqs)}] AS error
),
outcomes AS (
    -- A message in doubt keeps the lease of its batch, because a broker may
    -- execute the request until then.
    SELECT removed.*,
        'pending' AS delivery,
        NULL::timestamptz AS delivered_at,
        CASE WHEN parked THEN {parked_lease}
            WHEN in_doubt THEN (SELECT until FROM {batch_lease_of(@topic)})
            ELSE clock_timestamp() END AS lease_until,
        NULL::boolean AS drops_body,
        nullif(error, '') AS last_error
    FROM removed
),
{store_outcomes}
SELECT count(*) FROM removed;


-- macro: message_columns
topic, seq, uniq_key, id, reserved, ordered, parent, tenant, shard_key,
tag, keys, properties, traceparent, created_at, body

-- macro: route_of(seq)
(@routes::int[])[{index_in({seq}, @seqs)}]

-- macro: store_outcomes
-- A message with a chosen id has its row already, which gets the missing columns.
-- The other messages must not replace a row, so their INSERT fails if an id is
-- taken; see renameTakenIDs.
completed AS (
    {insert_outcomes} WHERE reserved
    ON CONFLICT (id) DO UPDATE
    SET broker = excluded.broker, queue_id = excluded.queue_id,
        selector = excluded.selector, reason = excluded.reason,
        ordered = excluded.ordered, seq = excluded.seq,
        parent = excluded.parent, traceparent = excluded.traceparent,
        body = excluded.body, drops_body = excluded.drops_body,
        selector_arg = coalesce(excluded.selector_arg, t.selector_arg),
        delivery = excluded.delivery, delivered_at = excluded.delivered_at,
        attempts = excluded.attempts, lease_until = excluded.lease_until, last_error = excluded.last_error
),
inserted AS (
    {insert_outcomes} WHERE NOT reserved
)

-- macro: insert_outcomes
-- The lines of the two lists correspond. A message in doubt counts as claimed once.
INSERT INTO txsvc.transactions AS t (
    id, kind, state, outbox,
    tenant, parent, topic, shard_key, uniq_key,
    tag, keys, properties, traceparent,
    body, drops_body, selector_arg,
    broker, queue_id,
    selector, reason,
    commit_log_offset, queue_offset,
    ordered, seq,
    created_at, decided_at,
    delivery, delivered_at, attempts, lease_until, last_error)
SELECT
    coalesce(id, uniq_key), {publish_kind}, 'committed', true,
    tenant, parent, topic, shard_key, uniq_key,
    coalesce(tag, ''), keys, properties, traceparent,
    body, drops_body, selector_arg,
    (@brokers::text[])[route], (@queues::int[])[route],
    (@selectors::text[])[route], (@reasons::text[])[route],
    {no_half}, {no_half},
    ordered, CASE WHEN ordered THEN seq END,
    created_at, created_at,
    delivery, delivered_at, in_doubt::int, lease_until, last_error
FROM outcomes


-- name: renameTakenIDs
-- Gives the messages of the topic's batch another id if a transaction has taken
-- the generated one. That happens when a consumer posts a message's TX_ID as an
-- id before the message is archived.
UPDATE txsvc.published AS p
SET id = coalesce(p.id, p.uniq_key) || '~' || gen_random_uuid()
WHERE topic = @topic AND NOT reserved
    AND seq = ANY ((SELECT seqs FROM txsvc.sending WHERE topic = @topic)::bigint[])
    AND (SELECT true FROM txsvc.transactions AS t WHERE t.id = coalesce(p.id, p.uniq_key));
