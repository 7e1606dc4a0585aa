-- +goose Up
-- The highest offsets that a proxy's receipts have named. A lower offset proves
-- that the broker has lost messages. A log gets a row for every ten seconds in
-- which it grows, so the rows also tell when the lost messages were sent.
CREATE TABLE txsvc.receipts (
    broker text COLLATE "C" NOT NULL,
    run    text COLLATE "C" NOT NULL, -- as in txsvc.brokers
    period timestamptz NOT NULL,      -- the start of the ten seconds in which the row was written
    log    text COLLATE "C" NOT NULL, -- a queue, the queue of half messages, or a NORMAL topic
    rank   integer NOT NULL,          -- in a NORMAL topic, rank + 1 queues have reached the offset
    high   bigint NOT NULL,
    since  timestamptz NOT NULL,      -- when the first of the row's receipts came
    PRIMARY KEY (broker, run, period, log, rank)
);

-- The key finds the recent rows of all logs, and this index the old rows of one.
CREATE INDEX receipts_by_log ON txsvc.receipts (log, rank, broker, run, period);

-- A role that got its rights by hand has no default privileges. The service has to
-- write the table, and pg_dump fails unless its role can read it.
-- +goose StatementBegin
DO $$
DECLARE
    grantee text;
    rights text;
BEGIN
    FOR grantee, rights IN SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                CASE a.privilege_type WHEN 'UPDATE' THEN 'SELECT, INSERT, UPDATE, DELETE' ELSE 'SELECT' END
            FROM pg_class c, aclexplode(c.relacl) AS a
            WHERE c.oid = 'txsvc.brokers'::regclass AND a.privilege_type IN ('SELECT', 'UPDATE') AND a.grantee <> c.relowner LOOP
        EXECUTE format('GRANT %s ON txsvc.receipts TO %s', rights, grantee);
    END LOOP;
END $$;
-- +goose StatementEnd
