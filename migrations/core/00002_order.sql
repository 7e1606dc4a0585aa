-- +goose NO TRANSACTION
-- CREATE INDEX CONCURRENTLY does not block writers, but PostgreSQL runs it only outside of transactions. So a failed
-- migration leaves some changes behind, and each statement can be run again.
-- +goose Up
-- The place of an ordered transaction among those with the same topic and shard key. It is assigned under a lock on the two,
-- which ends only after others can see the COMMIT. So a line has the order of the COMMITs.
CREATE SEQUENCE IF NOT EXISTS txsvc.line;

-- No row is rewritten, because PostgreSQL does not store constant defaults in existing rows. The byte order of "C" does not
-- depend on tables of the operating system, which may change under an index.
ALTER TABLE txsvc.transactions
    ADD COLUMN IF NOT EXISTS outbox  boolean NOT NULL DEFAULT false, -- no half message (its offsets are -1): the outbox sends the body
    ADD COLUMN IF NOT EXISTS ordered boolean NOT NULL DEFAULT false, -- becomes visible after all earlier ones in its line
    ADD COLUMN IF NOT EXISTS line    bigint,                         -- only in ordered rows
    ALTER COLUMN broker TYPE text COLLATE "C",
    ALTER COLUMN topic TYPE text COLLATE "C",
    ALTER COLUMN shard_key TYPE text COLLATE "C";

-- The next statements wait for open transactions, but nobody waits for them. DROP removes an index that a failed attempt has
-- left.
SET lock_timeout = '10min';

-- All rows whose message may not be visible yet. The resolver searches for (false, false, lease_until <= now()). Replicas of
-- the previous version do not know the first two columns, and read the whole index, like the one that it replaces.
DROP INDEX CONCURRENTLY IF EXISTS txsvc.transactions_due;
CREATE INDEX CONCURRENTLY transactions_due ON txsvc.transactions (ordered, outbox, lease_until) WHERE delivery = 'pending';
-- For the outbox. It finds the brokers and topics by skipping from one to the next.
DROP INDEX CONCURRENTLY IF EXISTS txsvc.transactions_outbox;
CREATE INDEX CONCURRENTLY transactions_outbox ON txsvc.transactions (broker, topic, lease_until) WHERE delivery = 'pending' AND outbox AND NOT ordered;
-- Skipping from one line to the next finds the first row of each line. The column line finds the rows before another one.
DROP INDEX CONCURRENTLY IF EXISTS txsvc.transactions_lines;
CREATE INDEX CONCURRENTLY transactions_lines ON txsvc.transactions (topic, shard_key, line) WHERE delivery = 'pending' AND ordered;
DROP INDEX CONCURRENTLY IF EXISTS txsvc.transactions_pending;
RESET lock_timeout;
