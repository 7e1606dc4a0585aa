-- The last statement of a kind with body: result calls this function if it has
-- returned no row. Like txsvc.refuse_result, it prevents a COMMIT that has
-- already been sent.
CREATE FUNCTION txsvc.refuse_missing_result() RETURNS json
LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION 'the local transaction has no result, which the message needs (body: result)'
        USING ERRCODE = 'TX013';
END $$;
