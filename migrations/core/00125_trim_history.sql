-- +goose Up
-- A transaction keeps its newest 100 events, whichever statement adds one. The
-- settings keep a plan that was made for an empty table on the primary key.
-- +goose StatementBegin
CREATE FUNCTION txsvc.trim_history() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
BEGIN
    DELETE FROM txsvc.history h
        WHERE h.transaction_id = NEW.transaction_id AND h.n <= (
            SELECT o.n FROM txsvc.history o WHERE o.transaction_id = NEW.transaction_id
            ORDER BY o.n DESC OFFSET 100 LIMIT 1);
    RETURN NULL;
END $$;
-- +goose StatementEnd

CREATE TRIGGER trim_history AFTER INSERT ON txsvc.history
    FOR EACH ROW EXECUTE FUNCTION txsvc.trim_history();
