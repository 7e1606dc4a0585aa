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

-- pg_dump fails unless its role can read every table.
-- +goose StatementBegin
DO $$
DECLARE
    reader text;
BEGIN
    FOR reader IN SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
            FROM pg_class c, aclexplode(c.relacl) AS a
            WHERE c.oid = 'txsvc.brokers'::regclass AND a.privilege_type = 'SELECT' AND a.grantee <> c.relowner LOOP
        EXECUTE format('GRANT SELECT ON txsvc.receipts TO %s', reader);
    END LOOP;
END $$;
-- +goose StatementEnd

-- +goose Down
DROP TABLE txsvc.receipts;
