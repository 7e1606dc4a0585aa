-- The statements that read the state of the server.


-- name: selectCounters
-- Returns the fields of a reading.
--
-- The column last_value is 32 sequence numbers ahead while a nextval writes to the
-- write-ahead log. pg_sequence_last_value waits for that, but is NULL for an unused
-- sequence.
SELECT {floors_origin},
    coalesce(pg_catalog.pg_sequence_last_value('txsvc.seq'), last_value - 1),
    CASE WHEN @with_rows THEN txsvc.revision() ELSE '' END,
    clock_timestamp()
FROM txsvc.seq;


-- name: selectWriters
-- Returns the running transactions that have taken sequence numbers, and whether any of
-- them is prepared, and so has no process. @with_rows adds the transactions that
-- may have given a row a time.
SELECT array_agg(virtualtransaction), count(*) > count(pid)
FROM pg_catalog.pg_locks
WHERE locktype = 'relation' AND mode = 'RowExclusiveLock'
    AND database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())
    AND (relation = 'txsvc.seq'::regclass
        OR @with_rows AND relation IN ('txsvc.transactions'::regclass, 'txsvc.prepared'::regclass));


-- name: selectOldestSnapshot
-- Returns the next transaction id, the age of the oldest snapshot in transactions,
-- and the numbers of dead rows, dead published messages and dead watermarks.
WITH snapshots AS (
    SELECT max(age(xmin)) AS age FROM pg_catalog.pg_replication_slots
    UNION ALL
    -- A standby's session has no database, and that of autovacuum has no user.
    -- Writers in other databases show in this statement's own snapshot.
    SELECT max(age(backend_xmin)) FROM pg_catalog.pg_stat_activity
    WHERE coalesce(datname = current_database(), true) AND usename IS NOT NULL
)
SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint,
    greatest(0, (SELECT max(age) FROM snapshots)),
    pg_stat_get_dead_tuples('txsvc.transactions'::regclass),
    pg_stat_get_dead_tuples('txsvc.published'::regclass),
    pg_stat_get_dead_tuples('txsvc.producers'::regclass);
