-- The trigger on txsvc.transactions that counts the changes that can put a row
-- below a floor; see package floors. A delivered message becomes pending again at
-- its old sequence number, or a row gets a time that has long passed.
--
-- A trigger sees those changes whichever release or person makes them. The
-- counter is a sequence, so nobody waits for it. txsvc.revision reads it.
CREATE FUNCTION txsvc.count_revival() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM nextval('txsvc.revivals');
    RETURN NULL;
END $$;

REVOKE ALL ON FUNCTION txsvc.count_revival FROM PUBLIC;
