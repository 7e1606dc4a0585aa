-- name: selectSnapshots
-- Returns the holders of the three oldest snapshots, as the fields of Snapshot.
WITH holders (name, behind, since, writes) AS (
    -- A standby's session has no database, and autovacuum's session has no user. A
    -- writer of any database holds back all newer snapshots.
    SELECT concat(CASE WHEN datname IS NULL THEN 'the standby of ' END, 'session ', pid,
            ' (', concat_ws(', ', usename, nullif(application_name, '')), ')'),
        age(held), xact_start, writes
    FROM pg_stat_activity, LATERAL (VALUES (backend_xid, true), (backend_xmin, false)) AS h (held, writes)
    WHERE (writes OR coalesce(datname = current_database(), true))
        AND usename IS NOT NULL AND pid <> pg_backend_pid()
    UNION ALL
    SELECT 'the prepared transaction ' || gid, age(transaction), prepared, true FROM pg_prepared_xacts
    UNION ALL
    SELECT 'the replication slot ' || slot_name, age(xmin), NULL, false FROM pg_replication_slots)

-- PostgreSQL shows no time for other roles' sessions, for standbys and for slots.
-- Their age then comes from the first minute of txsvc.activity that was written
-- after their snapshot.
SELECT DISTINCT ON (behind) name, behind, greatest(interval '0', now() - coalesce(since,
    (SELECT min(minute) + interval '2 minutes' FROM txsvc.activity WHERE age(xmin) BETWEEN 0 AND behind))) AS open
FROM holders WHERE behind IS NOT NULL
-- Of several holders with the same xmin, name the writer, or else the oldest.
ORDER BY behind DESC, writes DESC, open DESC LIMIT 3;
