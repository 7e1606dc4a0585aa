-- Writes to the write-ahead log, so that the COMMIT of this transaction waits for
-- the disk and the standbys.
--
-- Some servers refuse the functions of the log: Amazon Aurora does unless
-- wal_level is logical. The fallback is an ordinary write. Each caller has its
-- own row and does not scan the table, so callers neither wait for each other nor
-- fail to serialize.
CREATE FUNCTION txsvc.flush() RETURNS boolean
LANGUAGE plpgsql
SET enable_seqscan = off
AS $$
DECLARE
    address tid;
BEGIN
    PERFORM pg_logical_emit_message(true, 'txsvc', '');
    RETURN true;
EXCEPTION WHEN OTHERS THEN
    INSERT INTO txsvc.flushes DEFAULT VALUES RETURNING ctid INTO address;
    DELETE FROM txsvc.flushes WHERE ctid = address;
    RETURN true;
END $$;
