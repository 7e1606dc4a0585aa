-- +goose Up
-- The last statement of a kind calls this if its result exceeds the kind's limit. The COMMIT has already been sent, and the
-- error prevents it. The service recognizes the error by its SQLSTATE.
-- +goose StatementBegin
CREATE FUNCTION txsvc.refuse_result(bytes integer, most integer) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION 'the result has % bytes, at most % are allowed (result_limit)', bytes, most USING ERRCODE = 'TX013';
END $$;
-- +goose StatementEnd
