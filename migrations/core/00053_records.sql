-- +goose NO TRANSACTION
-- CREATE INDEX CONCURRENTLY does not block writers, but PostgreSQL runs it only outside of transactions. So a failed
-- migration leaves some changes behind, and each statement can be run again.
-- +goose Up
-- Unusual events in the life of a transaction. Most transactions have none. The events are deleted together with their
-- transaction.
CREATE TABLE IF NOT EXISTS txsvc.history (
    transaction_id text COLLATE "C" NOT NULL,
    n              bigint GENERATED ALWAYS AS IDENTITY,
    at             timestamptz NOT NULL DEFAULT clock_timestamp(),
    event          text NOT NULL,
    by             text, -- the part of the service, or the principal who has asked for it
    detail         text, -- must not contain payloads or secrets
    PRIMARY KEY (transaction_id, n)
);

-- The key that signs the cursors of lists. All replicas share it, so each accepts the cursors of the others.
CREATE TABLE IF NOT EXISTS txsvc.cursor_key (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    key      bytea NOT NULL
);
INSERT INTO txsvc.cursor_key (key) VALUES (sha256(convert_to(gen_random_uuid()::text || gen_random_uuid()::text, 'UTF8'))) ON CONFLICT DO NOTHING;

SET lock_timeout = '10min';
-- Few rows are not committed. This index lists them without reading all the others.
DROP INDEX CONCURRENTLY IF EXISTS txsvc.transactions_uncommitted;
CREATE INDEX CONCURRENTLY transactions_uncommitted ON txsvc.transactions (created_at) WHERE state <> 'committed';
RESET lock_timeout;
