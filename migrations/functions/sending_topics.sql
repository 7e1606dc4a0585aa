-- Returns each topic, and the end of its lease if a batch is being sent.
--
-- While a snapshot is open, all old versions of a topic's row stay. Each batch
-- gives the row a higher key, so a backward scan finds the live version first.
-- The query jumps from one topic's newest version to the next topic's.
CREATE FUNCTION txsvc.sending_topics() RETURNS TABLE(topic text, until timestamptz)
LANGUAGE plpgsql STABLE ROWS 10
SET search_path = pg_catalog, pg_temp
SET enable_sort = off
SET jit = off
AS $$
BEGIN
    RETURN QUERY WITH RECURSIVE newest AS (
            (SELECT s.topic, s.until, s.seqs IS NOT NULL AS busy FROM txsvc.sending s
                ORDER BY s.topic DESC, s.batch DESC LIMIT 1)
        UNION ALL
            SELECT next.* FROM newest n, LATERAL (
                SELECT s.topic, s.until, s.seqs IS NOT NULL FROM txsvc.sending s WHERE s.topic < n.topic
                ORDER BY s.topic DESC, s.batch DESC LIMIT 1) AS next)
        SELECT n.topic, CASE WHEN n.busy THEN n.until END FROM newest n;
END $$;
