-- +goose Up
-- A transaction holds each of its lines until it ends, so that places are in the order of the commits. Advisory locks do that for its
-- first 64 lines. They share a table of fixed size with all locks of the server, so a transaction holds further lines by uncommitted
-- rows of this table: a second insert of a line waits for the transaction of the first.
CREATE TABLE txsvc.held_lines (
    line   bigint PRIMARY KEY,
    holder xid8 NOT NULL
);

-- Deletes a row when its transaction commits.
-- +goose StatementBegin
CREATE FUNCTION txsvc.delete_held_line() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
BEGIN
    DELETE FROM txsvc.held_lines WHERE line = NEW.line;
    RETURN NULL;
END $$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.delete_held_line FROM PUBLIC;
CREATE CONSTRAINT TRIGGER delete_held_line AFTER INSERT OR UPDATE ON txsvc.held_lines INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION txsvc.delete_held_line();

-- Waits until no other transaction has the row of the line, and inserts it. It returns false if this transaction has the row already.
-- A session that turns triggers off leaves its rows behind, and the next holder takes them over.
-- +goose StatementBegin
CREATE FUNCTION txsvc.insert_held_line(wanted bigint) RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO txsvc.held_lines AS h VALUES (wanted, pg_current_xact_id())
        ON CONFLICT (line) DO UPDATE SET holder = excluded.holder WHERE h.holder <> excluded.holder;
    RETURN FOUND;
END $$;
-- +goose StatementEnd

-- Holds a line by its row alone. It returns false, and holds nothing, if another transaction has the line's advisory lock: that
-- transaction may be waiting for the row, so waiting for it with the row would be a deadlock.
-- +goose StatementBegin
CREATE FUNCTION txsvc.hold_line_by_row(line bigint) RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(7819002, 0); -- tells txsvc.take_line in other sessions to look for rows
    IF txsvc.insert_held_line(line) THEN
        -- One expression takes and releases the lock, so that no cancellation can come in between.
        IF (CASE WHEN pg_try_advisory_lock(line) THEN NOT pg_advisory_unlock(line) ELSE true END) THEN
            RAISE SQLSTATE 'TX015';
        END IF;
    END IF;
    RETURN true;
EXCEPTION WHEN SQLSTATE 'TX015' THEN
    RETURN false;
END $$;
-- +goose StatementEnd

-- Waits for a line, and holds it until the transaction ends. The setting txsvc.locked_lines lists the lines whose advisory locks the
-- transaction has, with 17 characters each. After 64 of them, it takes an advisory lock only for a line for which it has to wait.
-- Each ordered message calls this function, so it qualifies its names and saves the cost of a SET clause.
-- +goose StatementBegin
CREATE FUNCTION txsvc.take_line(line bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    locked text := coalesce(pg_catalog.current_setting('txsvc.locked_lines', true), '');
    entry  text := pg_catalog.lpad(pg_catalog.to_hex(line), 17);
    unused text; -- an assignment costs less than PERFORM
BEGIN
    IF pg_catalog.strpos(locked, entry) = 0 THEN
        IF pg_catalog.octet_length(locked) < 64 * 17 THEN
            unused := pg_catalog.set_config('txsvc.locked_lines', locked || entry, true);
        ELSIF txsvc.hold_line_by_row(line) THEN
            RETURN;
        END IF;
    END IF;
    unused := pg_catalog.pg_advisory_xact_lock(line);
    IF (CASE WHEN pg_catalog.pg_try_advisory_lock(7819002, 0) THEN NOT pg_catalog.pg_advisory_unlock(7819002, 0) ELSE true END) THEN
        PERFORM txsvc.insert_held_line(line);
    END IF;
END $$;
-- +goose StatementEnd
