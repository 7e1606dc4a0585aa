-- Fails as an insert of the id would, if a transaction or message has the id. The
-- service calls it first in a round trip, so PostgreSQL skips the other
-- statements of a repeated request. seq is NULL unless txsvc.publish may have made
-- the id. For other ids, rows.RequireNewID has a cheaper query.
--
-- A message moves from published to transactions, so the tables are read in that
-- order. Without the setting, a session could keep a plan that was made for a
-- nearly empty table.
CREATE FUNCTION txsvc.require_new_id(wanted text, seq bigint) RETURNS void
LANGUAGE plpgsql
SET enable_seqscan = off
AS $$
BEGIN
    IF seq IS NOT NULL THEN
        PERFORM txsvc.refuse_repeat(p.ctid) FROM txsvc.published p
        WHERE p.topic = ANY (ARRAY(SELECT t.name FROM txsvc.topics t ORDER BY t.name)) AND p.seq = require_new_id.seq
            AND coalesce(p.id, p.uniq_key) = wanted;
    END IF;

    PERFORM txsvc.refuse_repeat(t.ctid) FROM txsvc.transactions t WHERE t.id = wanted AND NOT t.abandoned;
END $$;
