-- +goose Up
-- A topic's row in txsvc.senders changes twice for each batch. While a snapshot
-- is open, all its versions stay, and a lookup by the topic walks through them.
-- In txsvc.sending, each batch gives the row a higher key, so a backward scan
-- finds the live version first. Each topic still has only one row.
--
-- Releases up to schema 116 need the key of txsvc.senders, and reach the new table
-- through it. A replica moves the rows when it starts. The migration leaves them,
-- because a logical subscriber gets them from its publisher.
CREATE TABLE txsvc.sending (
    batch bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (topic, batch)
) INHERITS (txsvc.senders)
WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

-- Returns each topic, and the end of its lease if a batch is being sent. It jumps
-- from one topic's newest version to the next.
-- +goose StatementBegin
CREATE FUNCTION txsvc.sending_topics() RETURNS TABLE (topic text, until timestamptz)
LANGUAGE plpgsql STABLE ROWS 10 SET search_path = pg_catalog, pg_temp SET enable_sort = off SET jit = off AS $$
BEGIN
    RETURN QUERY WITH RECURSIVE newest AS (
            (SELECT s.topic, s.until, s.places IS NOT NULL AS busy FROM txsvc.sending s
                ORDER BY s.topic DESC, s.batch DESC LIMIT 1)
        UNION ALL
            SELECT next.* FROM newest n, LATERAL (
                SELECT s.topic, s.until, s.places IS NOT NULL FROM txsvc.sending s WHERE s.topic < n.topic
                ORDER BY s.topic DESC, s.batch DESC LIMIT 1) AS next)
        SELECT n.topic, CASE WHEN n.busy THEN n.until END FROM newest n;
END $$;
-- +goose StatementEnd

-- Keeps a topic whose row has moved from getting a second one.
-- +goose StatementBegin
CREATE FUNCTION txsvc.skip_known_sender() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM txsvc.senders WHERE topic = NEW.topic) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
-- +goose StatementEnd
CREATE TRIGGER skip_known_sender BEFORE INSERT ON txsvc.senders
    FOR EACH ROW EXECUTE FUNCTION txsvc.skip_known_sender();

-- A role that got its rights by hand has no default privileges.
-- +goose StatementBegin
DO $$
DECLARE
    writer regrole;
BEGIN
    FOR writer IN SELECT a.grantee FROM pg_class c, aclexplode(c.relacl) AS a
            WHERE c.oid = 'txsvc.senders'::regclass AND a.privilege_type = 'UPDATE' AND a.grantee NOT IN (0, c.relowner) LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON txsvc.sending TO %s', writer);
    END LOOP;
END $$;
-- +goose StatementEnd
