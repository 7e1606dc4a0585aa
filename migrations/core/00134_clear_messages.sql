-- +goose Up

-- Tests that commit need a way to remove their messages and to free their ids. The function
-- refuses once a service has seen a broker, so a test that is pointed at a real database cannot
-- delete its messages. Until then, messages and ids exist only in these two tables.
-- +goose StatementBegin
CREATE FUNCTION txsvc.clear_messages() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM txsvc.known_queues) OR EXISTS (SELECT FROM txsvc.brokers) THEN
        RAISE EXCEPTION 'txsvc.clear_messages: a service has used this database, so its messages may be real'
            USING ERRCODE = 'object_not_in_prerequisite_state',
                HINT = 'Give the tests a database of their own, or let them use new ids.';
    END IF;

    DELETE FROM txsvc.published WHERE true;
    DELETE FROM txsvc.transactions WHERE true;
END $$;
-- +goose StatementEnd

REVOKE ALL ON FUNCTION txsvc.clear_messages() FROM PUBLIC;
