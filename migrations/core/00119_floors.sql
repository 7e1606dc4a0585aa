-- +goose Up
-- Beside an old snapshot, searches for waiting rows begin at floors; see package
-- floors. Few changes can put a row below a floor: a delivered message becomes
-- pending again at its old place, or a row gets a time that has long passed. The
-- trigger counts them, whichever release or person makes them. The counter is a
-- sequence, so nobody waits for it.
CREATE SEQUENCE txsvc.revivals;

-- A role that got its rights by hand has no default privileges.
-- +goose StatementBegin
DO $$
DECLARE
    reader regrole;
BEGIN
    FOR reader IN SELECT a.grantee FROM pg_class c, aclexplode(c.relacl) AS a
            WHERE c.oid = 'txsvc.line'::regclass AND a.privilege_type = 'SELECT' AND a.grantee NOT IN (0, c.relowner) LOOP
        EXECUTE format('GRANT SELECT ON txsvc.revivals TO %s', reader);
    END LOOP;
END $$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE FUNCTION txsvc.count_revival() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM nextval('txsvc.revivals');
    RETURN NULL;
END $$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION txsvc.count_revival FROM PUBLIC;

-- Floors hold only as long as this text stays the same.
-- +goose StatementBegin
CREATE FUNCTION txsvc.revision() RETURNS text
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN pg_catalog.concat_ws(' ', pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time())::bigint,
        pg_catalog.pg_relation_filenode('txsvc.line'), (SELECT last_value + is_called::int FROM txsvc.revivals));
END $$;
-- +goose StatementEnd

-- Returns the pending rows whose leases end from a time on. in_order lists the
-- wanted values of the column ordered. PostgreSQL inlines the function, and can
-- serve it only from transactions_due. With "outbox = ANY (...)", versions before 17
-- might read that whole index.
-- +goose StatementBegin
CREATE FUNCTION txsvc.pending_since(since timestamptz, in_order boolean[] DEFAULT '{f,t}', parked boolean DEFAULT true)
RETURNS SETOF txsvc.transactions LANGUAGE sql STABLE AS $$
    SELECT t.* FROM pg_catalog.unnest(in_order) AS o (ordered), (VALUES (false), (true)) AS b (outbox), LATERAL (
        SELECT * FROM txsvc.transactions
        WHERE delivery = 'pending' AND ordered = o.ordered AND outbox = b.outbox
            AND lease_until BETWEEN since AND CASE WHEN parked THEN timestamptz 'infinity' ELSE '9999-01-01' END
        OFFSET 0) AS t
$$;
-- +goose StatementEnd

CREATE TRIGGER count_revival AFTER UPDATE OF delivery, lease_until, deliver_at ON txsvc.transactions
    FOR EACH ROW WHEN (NEW.delivery = 'pending' AND (
            OLD.delivery <> 'pending' AND NEW.line = OLD.line OR NEW.lease_until < clock_timestamp() - interval '3 seconds')
        OR NEW.deliver_at < OLD.deliver_at)
    EXECUTE FUNCTION txsvc.count_revival();
