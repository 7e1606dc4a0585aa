-- +goose Up
-- A kind's check calls this if its query returns no row. The COMMIT has already been sent, and the error prevents it. The
-- service recognizes the error by its SQLSTATE, and the check by its number.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION txsvc.refuse_check(number integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION '%', number USING ERRCODE = 'TX014';
END $$;
-- +goose StatementEnd
