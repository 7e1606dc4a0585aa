-- Fails as the insert of an id that is in use would. A query calls it with the ctid
-- of the row that has the id. The function ignores its argument, but a scan that
-- returns a system column does not prepare all other columns, which costs less.
CREATE FUNCTION txsvc.refuse_repeat(found_at tid) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION 'txsvc: a request is repeated, and gets its stored answer'
        USING ERRCODE = 'unique_violation', SCHEMA = 'txsvc', TABLE = 'transactions';
END $$;
