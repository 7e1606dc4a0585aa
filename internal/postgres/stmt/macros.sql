-- The macros that all statements may use. The argument "row" is the alias of a
-- table. docs/internals/storage.md describes the states of a row.


-- SPECIAL VALUES OF txsvc.transactions

-- macro: parked_lease
-- The lease_until of a parked row. The lease never ends, so no claim takes the
-- row until an operator asks for it.
'infinity'

-- macro: is_parked(row)
-- It is NULL for a reservation.
({row}.delivery = 'pending' AND {row}.lease_until = {parked_lease})

-- macro: is_retried(row)
-- The row is pending, and neither parked nor a reservation.
({row}.delivery = 'pending' AND {row}.lease_until < {parked_lease})

-- macro: publish_kind
-- The kind of published, scheduled and further messages; txn.PublishKind.
'txsvc.publish'

-- macro: no_broker
-- The broker of a published or scheduled message that has no queue yet.
''

-- macro: has_no_queue(row)
({row}.kind = {publish_kind} AND {row}.broker = {no_broker})

-- macro: no_half
-- The commit_log_offset and queue_offset of a row without a half message;
-- txn.NoHalf.
(-1)

-- macro: to_outbox
-- The assignments that make a row a pending outbox row without attempts. Such a
-- row says that its message was never sent, so its next holder looks for nothing.
delivery = 'pending', outbox = true, commit_log_offset = {no_half}, queue_offset = {no_half}, attempts = 0


-- WATERMARKS

-- macro: producer_of(row)
-- The prefix of the process that wrote a tracked row, as in txsvc.producers.
left({row}.uniq_key, 20)

-- macro: is_unconfirmed(row, producer)
-- The watermark of the row's producer does not vouch for a tracked row: it has
-- not passed the row yet, or lists the row as an exception. The comparison with
-- visible_before lets an index find the rows.
({row}.created_at >= {producer}.visible_before
    AND ({row}.created_at >= {producer}.passed_before OR {row}.created_at = ANY ({producer}.exceptions)))

-- macro: watermark_confirms(row)
-- The message of a tracked row is visible. An unknown process has left no
-- invisible messages.
NOT EXISTS (SELECT FROM txsvc.producers p WHERE p.prefix = {producer_of({row})} AND {is_unconfirmed({row}, p)})

-- macro: awaits_watermark(row, producer)
-- The opposite, from the producer's side: the index on created_at finds these rows
-- between the producer's watermark and its ceiling.
({is_unconfirmed({row}, {producer})} AND {row}.created_at < {producer}.ceiling
    AND {producer_of({row})} = {producer}.prefix AND {row}.delivery = 'tracked')


-- TOPICS

-- macro: batch_lease_of(topic)
-- Follows FROM, and ends the query: the topic's row in txsvc.sending. Each batch
-- raises the row's key, so this scan finds the live version before any dead one.
txsvc.sending WHERE topic = {topic} ORDER BY batch DESC LIMIT 1

-- macro: is_idle
-- For a row of txsvc.sending: no process is sending messages of the topic.
(seqs IS NULL)

-- macro: topics_in(table, column, condition)
-- A subquery with the topics that have rows, each with the highest value of the
-- column. It jumps from one topic to the next in an index, so neither a backlog nor
-- an idle topic costs anything. It goes backwards, because a topic's dead rows are
-- at its front.
(WITH RECURSIVE found AS (
    (SELECT topic, {column} FROM {table} WHERE {condition}
        ORDER BY topic DESC, {column} DESC LIMIT 1)
    UNION ALL
    SELECT next.* FROM found, LATERAL (
        SELECT topic, {column} FROM {table} WHERE {condition} AND topic < found.topic
        ORDER BY topic DESC, {column} DESC LIMIT 1) AS next)
SELECT * FROM found)

-- macro: published_topics(floor)
-- The topics that have a published message above a sequence number; see postgres.Floors.
{topics_in(txsvc.published, seq, seq > {floor})}

-- macro: scheduled_topics
{topics_in(txsvc.transactions, deliver_at, delivery = 'scheduled')}

-- macro: batches(scans)
-- Like txsvc.sending_topics(). With postgres.Floors.ScansFromFront as its argument,
-- it leaves out the topics without messages.
(SELECT topic, until FROM txsvc.sending_topics() WHERE NOT {scans}::boolean
UNION ALL
SELECT t.topic, (SELECT CASE WHEN NOT {is_idle} THEN until END FROM {batch_lease_of(t.topic)})
FROM {published_topics(0)} AS t WHERE {scans})


-- FLOORS

-- macro: floors_origin
-- Changes when the server restarts, or when the sequence txsvc.seq starts over.
-- Sequence numbers may then be given out again; see postgres.Floors.
concat(pg_postmaster_start_time(), pg_relation_filenode('txsvc.seq'))

-- macro: row_floors_hold(revision)
-- No row of txsvc.transactions was put below the floors since they were found;
-- see postgres.RowFloors. As a subquery, it runs once for each statement.
(SELECT {revision}::text <> '' AND txsvc.revision() = {revision})


-- TRICKS FOR THE PLANNER
--
-- A queue's table is empty in one hour and huge in the next, so its statistics
-- are usually wrong. These macros change no result. Each takes a bad plan away
-- from PostgreSQL. The settings that force plans are in ../plans.go.

-- macro: unindexed(column)
-- A text column, in a form that no index has. A lookup by id uses it for its
-- condition on delivery. After a quiet hour, the partial indexes on pending rows
-- look empty, and PostgreSQL would read a whole backlog from one of them
-- instead of using the primary key.
({column} || '')

-- macro: unindexed_time(column)
-- Like unindexed, for a time. In ORDER BY, it makes PostgreSQL sort the few
-- matching rows, instead of walking the whole table in the order of an index.
({column} + interval '0')

-- macro: equals_keeping_order(column, value)
-- column = value, for a scan with "ORDER BY column, …". With "=", PostgreSQL
-- drops the column from the order, and another index can then give that order
-- too, by reading the rows of all other values.
({column} BETWEEN {value} AND {value})

-- macro: equals_by_index(column, value)
-- column = value, in a form that only an index lookup can use: PostgreSQL cannot
-- make a hash join or a merge join of it, which would read a whole backlog. It
-- keeps the order like equals_keeping_order, and also lets the index use its
-- later columns.
({column} = ANY (ARRAY[{value}]))

-- macro: in_due_index(row)
-- Always true. The index transactions_due begins with ordered and outbox, so a
-- search by lease_until can use the index only if it lists their values.
({row}.ordered = ANY ('{f,t}') AND {row}.outbox = ANY ('{f,t}'))

-- macro: index_scan_only
-- Always true. In a query on one table, it rules out a sequential scan without a
-- setting, even while the table is empty. PostgreSQL charges a condition without
-- columns to a sequential scan, but not to an index scan.
(current_timestamp IS NOT NULL OR txsvc.costly())

-- macro: unknown_to_planner(value)
-- A constant that PostgreSQL learns only after planning. A partial index that
-- needs this constant is then out of the question.
(SELECT {value})

-- macro: planned_alone
-- Ends a subquery that PostgreSQL must not merge into the outer query. The
-- subquery then uses the index for its own conditions, and a LATERAL one runs
-- once for each outer row.
OFFSET 0
