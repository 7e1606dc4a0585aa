-- +goose NO TRANSACTION
-- CREATE INDEX CONCURRENTLY does not block writers, but PostgreSQL runs it only outside of transactions. So a failed
-- migration leaves some changes behind, and each statement can be run again.
-- +goose Up
-- A hash of the topic and the shard key. Until this transaction is decided, nobody else may prepare one with the same number
-- (hold_key). NULL: the key is not held.
ALTER TABLE txsvc.prepared ADD COLUMN IF NOT EXISTS holds bigint;
SET lock_timeout = '10min';
DROP INDEX CONCURRENTLY IF EXISTS txsvc.prepared_holds;
CREATE UNIQUE INDEX CONCURRENTLY prepared_holds ON txsvc.prepared (holds) WHERE holds IS NOT NULL;
RESET lock_timeout;
