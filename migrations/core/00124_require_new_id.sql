-- +goose Up
-- Fails like an insert of the id would, if a transaction or message has the id. The service calls
-- it first in a round trip, so PostgreSQL skips a repeated request's other statements. place is
-- null unless txsvc.publish may have made the id.
--
-- A message moves from published to transactions, so the tables are read in that order. Without
-- the setting, a session could keep a plan that was made for a nearly empty table.
-- +goose StatementBegin
CREATE FUNCTION txsvc.require_new_id(wanted text, place bigint) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    IF place IS NOT NULL THEN
        PERFORM FROM txsvc.published p
        WHERE p.topic = ANY (ARRAY(SELECT t.name FROM txsvc.topics t ORDER BY t.name)) AND p.n = place
            AND coalesce(p.id, p.uniq_key) = wanted;
    END IF;
    IF NOT FOUND THEN
        PERFORM FROM txsvc.transactions t WHERE t.id = wanted AND NOT t.abandoned;
    END IF;

    IF FOUND THEN
        RAISE EXCEPTION 'txsvc: a request is repeated, and gets its stored answer'
            USING ERRCODE = 'unique_violation', SCHEMA = 'txsvc', TABLE = 'transactions';
    END IF;
END $$;
-- +goose StatementEnd
