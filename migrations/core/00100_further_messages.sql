-- +goose NO TRANSACTION
-- CREATE INDEX CONCURRENTLY does not block writers, but PostgreSQL runs it only outside of transactions. So a failed
-- migration leaves some changes behind, and each statement can be run again.
-- +goose Up
-- The service finds the further messages of a transaction with these indexes. They are small, because few rows have a parent.
SET lock_timeout = '10min';
DROP INDEX CONCURRENTLY IF EXISTS txsvc.transactions_parent;
CREATE INDEX CONCURRENTLY transactions_parent ON txsvc.transactions (parent) WHERE parent IS NOT NULL;
DROP INDEX CONCURRENTLY IF EXISTS txsvc.published_parent;
CREATE INDEX CONCURRENTLY published_parent ON txsvc.published (parent) WHERE parent IS NOT NULL;
RESET lock_timeout;
