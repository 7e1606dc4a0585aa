-- +goose Up
-- Some servers refuse the functions of the write-ahead log: Amazon Aurora does unless wal_level is logical. The service calls them
-- only through these two functions, which fall back to ordinary writes.

-- Returns whether rows that this session can see may still be lost: COMMIT waits for standbys, or a part of the log is not on the
-- disk. If the server does not say, they may.
-- +goose StatementBegin
CREATE FUNCTION txsvc.may_be_lost() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN current_setting('synchronous_standby_names') <> '' AND current_setting('synchronous_commit') NOT IN ('off', 'local')
        OR coalesce(pg_current_wal_flush_lsn() < pg_current_wal_insert_lsn(), true);
EXCEPTION WHEN OTHERS THEN
    RETURN true;
END $$;
-- +goose StatementEnd

-- It is always empty. Without a replica identity, a publication of all tables would forbid deletes.
CREATE TABLE txsvc.flushes (at timestamptz NOT NULL DEFAULT now());
ALTER TABLE txsvc.flushes REPLICA IDENTITY FULL;

-- Writes to the log, so that the COMMIT of this transaction waits for the disk and the standbys. Each caller has its own row, and
-- does not scan the table, so callers neither wait for each other nor fail to serialize.
-- +goose StatementBegin
CREATE FUNCTION txsvc.flush() RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    place tid;
BEGIN
    PERFORM pg_logical_emit_message(true, 'txsvc', '');
    RETURN true;
EXCEPTION WHEN OTHERS THEN
    INSERT INTO txsvc.flushes DEFAULT VALUES RETURNING ctid INTO place;
    DELETE FROM txsvc.flushes WHERE ctid = place;
    RETURN true;
END $$;
-- +goose StatementEnd
