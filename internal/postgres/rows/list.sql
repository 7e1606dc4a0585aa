-- A list is a walk down the index on created_at, newest first, which tests each
-- row against the filter. A rare filter could read millions of rows, so the walk
-- ends after @rows rows, or after the time @within. It returns the row where it
-- ended, even if that row does not match. The walk reads only the rows that the
-- page needs, because each step passes its rows on one by one.
--
-- filterArgs returns the parameters of a filter. NULL matches all rows.

-- macro: allows(wanted, column)
({wanted}::text IS NULL OR {column} = {wanted})

-- macro: allows_any(wanted, column)
({wanted}::text[] IS NULL OR {column} = ANY ({wanted}))

-- macro: page_of(source)
-- Walks through the rows of a query, from the position (@at, @id) on. It returns
-- the columns for scanRow, whether the row matches, whether it has further
-- messages, and whether the page ends early. Long columns are left out or
-- shortened, to bound the size of a page.
WITH walk AS (
    SELECT t.id, t.created_at, row_number() OVER (ORDER BY t.created_at DESC, t.id DESC) AS n,
        {allows(@kind, t.kind)} AND {allows(@topic, t.topic)}
            AND {allows(@shard_key, t.shard_key)} AND {allows(@state, t.state)}
            -- A fence has no tenant, because the broker knows only the full id. So
            -- the id's prefix is compared instead.
            AND (@tenant::text IS NULL OR CASE
                WHEN t.tenant IS NOT NULL OR NOT t.abandoned THEN coalesce(t.tenant, '') = @tenant
                WHEN @tenant = '' THEN strpos(t.id, '/') = 0
                ELSE starts_with(t.id, @tenant || '/') END)
            AND (@key::text IS NULL OR (@key = ANY (t.keys)) IS TRUE)
            AND {allows_any(@kinds, t.kind)} AND {allows_any(@topics, t.topic)}
            AND (@parked::bool IS NULL OR {is_parked(t)} IS TRUE = @parked)
            AND (@scheduled::bool IS NULL OR (t.delivery = 'scheduled') = @scheduled)
            -- This process knows that the messages @visible are visible, although
            -- their rows do not say so yet.
            AND (@delivery::text IS NULL OR CASE
                WHEN t.delivery IN ('pending', 'tracked') AND t.id = ANY (@visible) THEN 'delivered'
                ELSE {shown_delivery(t)} END = @delivery) AS matches
    FROM ({source}) AS t
    WHERE t.created_at > @after AND t.created_at < @before
        AND (@id::text IS NULL OR t.created_at <= @at AND (t.created_at, t.id) < (@at, @id))
    ORDER BY t.created_at DESC, t.id DESC LIMIT @rows),

-- The matches and the end of the walk, with their numbers of further messages.
found AS MATERIALIZED (
    SELECT id, created_at, matches, n = @rows AS ends_walk,
        (SELECT count(*) FROM txsvc.transactions WHERE parent = walk.id COLLATE "default")
            + (SELECT count(*) FROM txsvc.published WHERE parent = walk.id COLLATE "default") AS messages
    FROM walk
    WHERE matches OR n = @rows OR clock_timestamp() > statement_timestamp() + @within::interval
    LIMIT @limit),

page AS (
    SELECT *, sum(messages) OVER (ORDER BY created_at DESC, id DESC) AS messages_so_far FROM found)

SELECT {row_columns(NULL::json)},
    NULL::text[] AS keys,
    NULL::jsonb AS properties,
    NULL::json AS result,
    0 AS oversize,
    CASE WHEN octet_length(t.rejection::text) <= 4000 THEN t.rejection::jsonb
        ELSE jsonb_set(t.rejection::jsonb, '{message}', to_jsonb(left(t.rejection->>'message', 1000) || '…'))
        END AS rejection,
    left(coalesce(CASE t.state
        WHEN 'prepared' THEN (SELECT a.answer FROM txsvc.prepared a WHERE a.id = t.id)
        ELSE t.last_error END, ''), 1000) AS pending_reason,
    (SELECT txsvc.may_be_lost()),
    page.matches, page.messages > 0, page.ends_walk OR page.messages_so_far >= @messages
FROM page JOIN txsvc.transactions t ON t.id = page.id
WHERE page.messages_so_far - page.messages < @messages
ORDER BY page.created_at DESC, page.id DESC

-- macro: filtered_columns
t.id, t.kind, t.state, t.delivery, t.shard_key, t.topic, t.uniq_key, t.created_at,
t.tenant, t.abandoned, t.lease_until, t.keys


-- name: listAll
{page_of(SELECT * FROM txsvc.transactions)};

-- name: listUncommitted
-- Uses the index transactions_uncommitted.
{page_of(SELECT * FROM txsvc.transactions WHERE state <> 'committed')};

-- name: listScheduled
-- Uses the index transactions_withheld.
{page_of(SELECT * FROM txsvc.transactions WHERE delivery = 'scheduled' AND state = 'committed')};

-- name: listWithoutMessage
-- Merges the uncommitted rows and the cancelled rows from their two indexes.
{page_of(SELECT * FROM (
    (SELECT * FROM txsvc.transactions WHERE state <> 'committed' ORDER BY created_at DESC)
    UNION ALL
    (SELECT * FROM txsvc.transactions WHERE delivery = 'none' AND state = 'committed' ORDER BY created_at DESC)
) AS t)};

-- name: listPending
-- Sorts all rows that may be pending. There are usually few.
{page_of(SELECT {filtered_columns} FROM txsvc.transactions t WHERE t.delivery = 'pending'
    UNION ALL
    {unconfirmed_rows({filtered_columns})})};

-- name: listParked
{page_of(SELECT {filtered_columns} FROM txsvc.transactions t
    WHERE {is_parked(t)} AND {in_due_index(t)} {planned_alone})};


-- name: listWaiting
-- Lists the published messages that have no row yet.
SELECT {waiting_columns}
FROM txsvc.published p
WHERE NOT p.reserved AND {allows(@topic, p.topic)} AND {allows(@shard_key, p.shard_key)}
    AND (@key::text IS NULL OR @key = ANY (p.keys))
    AND {allows(@tenant, coalesce(p.tenant, ''))} AND {allows_any(@topics, p.topic)}
    AND p.created_at > @after AND p.created_at < @before
    AND (@id::text IS NULL OR (p.created_at, {published_id}) < (@at, @id))
ORDER BY p.created_at DESC, {published_id} DESC LIMIT @limit;


-- name: listByDueTime
-- Walks through the first @rows scheduled messages after a position, whose @id is
-- the column seq. It returns the first matches, and the row at which a full walk
-- has ended.
WITH walk AS MATERIALIZED (
    SELECT t.*, row_number() OVER (ORDER BY t.deliver_at, t.seq) AS n
    -- txsvc.sending also has the topics that were retired.
    FROM txsvc.sending_topics() AS s, LATERAL (
        SELECT id, tenant, shard_key, topic, tag, created_at, requested_at, deliver_at, seq,
            {allows(@shard_key, shard_key)} AND (@key::text IS NULL OR (@key = ANY (keys)) IS TRUE)
                AND {allows(@tenant, coalesce(tenant, ''))}
                AND created_at > @after AND created_at < @before AS matches
        FROM txsvc.transactions
        WHERE delivery = 'scheduled' AND topic = s.topic COLLATE "C"
            AND (deliver_at, seq) > (coalesce(@at::timestamptz, '-infinity'), coalesce(@id::text::bigint, 0))
        ORDER BY deliver_at, seq LIMIT @rows) AS t
    WHERE {allows(@topic, s.topic)} AND {allows_any(@topics, s.topic)}
    ORDER BY t.deliver_at, t.seq LIMIT @rows)
SELECT id, coalesce(tenant, ''), shard_key, topic, tag, created_at, coalesce(requested_at, deliver_at),
    deliver_at, seq, matches,
    (SELECT count(*) FROM walk WHERE matches) AS remaining,
    (SELECT count(*) < @rows FROM walk) AS is_exact
FROM walk WHERE matches OR n = @rows
ORDER BY n LIMIT @limit;


-- name: sampleQueues
SELECT t.broker, t.queue_id, count(*), count(DISTINCT t.shard_key), min(t.created_at)
FROM (SELECT kind, state, tenant, topic, shard_key, broker, queue_id, created_at
    FROM txsvc.transactions ORDER BY created_at DESC LIMIT @rows) AS t
WHERE t.topic = @topic AND t.state = 'committed' AND t.broker <> {no_broker}
    AND {allows(@tenant, coalesce(t.tenant, ''))} AND {allows_any(@kinds, t.kind)}
GROUP BY t.broker, t.queue_id;
