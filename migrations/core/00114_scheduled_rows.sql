-- +goose NO TRANSACTION
-- CREATE INDEX CONCURRENTLY does not block writers, but PostgreSQL runs it only
-- outside of transactions. So each statement can be run again after a failure.
-- +goose Up
-- A scheduled message is a committed row with the delivery 'scheduled'. The
-- column line orders messages with the same time. The row has no decided_at
-- until it is due or cancelled, so no release's retention deletes it.
ALTER TABLE txsvc.transactions ADD COLUMN IF NOT EXISTS deliver_at timestamptz;

SET lock_timeout = '10min';
DROP INDEX CONCURRENTLY IF EXISTS txsvc.transactions_scheduled;
CREATE INDEX CONCURRENTLY transactions_scheduled ON txsvc.transactions (topic, deliver_at, line)
    WHERE delivery = 'scheduled';
-- Lists find scheduled and cancelled messages without reading all other rows.
DROP INDEX CONCURRENTLY IF EXISTS txsvc.transactions_withheld;
CREATE INDEX CONCURRENTLY transactions_withheld ON txsvc.transactions (delivery, created_at)
    WHERE delivery IN ('scheduled', 'none') AND state = 'committed';
RESET lock_timeout;
